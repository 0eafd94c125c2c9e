//! The topic configs that follow the source, and the time at which a compacted topic was last complete.

use std::collections::BTreeMap;

use ottla_metadata::configs;
use ottla_metadata::mirrors::{CAUGHT_UP_TIMESTAMP, MirrorState};

use super::{Planner, TopicChange};
use crate::snapshot::{LocalTopic, Reading, SourceTopic, TopicConfigs};
use crate::status::Finding;

/// The configs whose effective values are copied, because the two clusters' defaults can differ.
const EFFECTIVE: [&str; 13] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The configs that are copied only while the source's topic sets them itself.
const OVERRIDES: [&str; 13] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "max.decompressed.message.bytes",
    "preallocate",
    "segment.index.bytes",
    "segment.jitter.ms",
];

/// The least `segment.bytes` since Apache Kafka 4.0.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
const DELETE_RETENTION_MS_DEFAULT: i64 = 24 * 60 * 60 * 1000;

pub fn is_compacted(policy: Option<&str>) -> bool {
    policy.is_some_and(|policy| policy.split(',').any(|item| item.trim() == "compact"))
}

/// Returns the value that has the same effect here as the source's config has there.
fn effective(source: &TopicConfigs, name: &str) -> Option<String> {
    let get = |name: &str| Some(source.get(name)?.0.trim());
    let number = get(name).and_then(|value| value.parse::<i64>().ok());
    match name {
        "segment.bytes" if number.is_some_and(|it| it < SEGMENT_BYTES_MIN) => {
            Some(SEGMENT_BYTES_MIN.to_string())
        }
        "retention.ms" if number.is_some_and(|it| it < 0) => Some("-1".to_owned()),
        // Before Apache Kafka 4.0, one config sets both limits.
        "message.timestamp.after.max.ms" | "message.timestamp.before.max.ms"
            if number.is_none_or(|it| it == i64::MAX) =>
        {
            get("message.timestamp.difference.max.ms").or(get(name)).map(str::to_owned)
        }
        _ => get(name).map(str::to_owned),
    }
}

impl Planner<'_> {
    /// Returns the edits that make the configs `local` follow those of the source's topic.
    pub(super) fn copy_configs(
        &mut self,
        topic: &str,
        remote: &SourceTopic,
        local: &BTreeMap<String, String>,
    ) -> BTreeMap<String, Option<String>> {
        let mut edits = BTreeMap::new();
        let Reading::Known(source) = &remote.configs else {
            if remote.configs == Reading::Denied {
                self.find(Finding::ConfigsDenied, topic);
            }
            return edits;
        };
        let effective = EFFECTIVE.into_iter().filter_map(|name| Some((name, Some(effective(source, name)?))));
        let overrides = OVERRIDES.into_iter().filter_map(|name| {
            let (value, is_own) = source.get(name)?;
            Some((name, is_own.then(|| value.trim().to_owned())))
        });
        for (name, value) in effective.chain(overrides) {
            let is_invalid =
                |value: &&String| configs::topic(name).is_none_or(|def| def.parse(value).is_err());
            if self.selection.excludes_config(name) || local.get(name) == value.as_ref() {
                continue;
            } else if let Some(value) = value.as_ref().filter(is_invalid) {
                self.find(Finding::ConfigsInvalid, format!("{name}={value} of {topic}"));
            } else {
                edits.insert(name.to_owned(), value);
            }
        }
        edits
    }

    /// Adds `mirror.caught.up.timestamp` to a change, four times per `delete.retention.ms`. With it, a leader knows
    /// whether the source may have dropped tombstones and markers that the copy lacks.
    pub(super) fn stamp(&mut self, local: &LocalTopic, change: &mut TopicChange) {
        let get = |name: &str| change.configs.get(name).map_or(local.get(name), Option::as_deref);
        let number = |name| get(name).and_then(|value| value.parse::<i64>().ok());
        let stored = number(CAUGHT_UP_TIMESTAMP);
        let interval_ms = number("delete.retention.ms").unwrap_or(DELETE_RETENTION_MS_DEFAULT) / 4;
        let lags = local.partitions.iter().map(|it| it.as_ref().filter(|it| !it.is_failed && it.lag_ms >= 0));
        let lag_ms =
            lags.map(|it| Some(it?.lag_ms)).collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
        let next = match (change.from, change.to) {
            _ if !is_compacted(get("cleanup.policy")) => None,
            (_, Some(MirrorState::Stopped)) => None,
            (MirrorState::LogAlignment, Some(MirrorState::Mirroring)) => Some(self.now.0),
            (MirrorState::Mirroring, None) => {
                self.plan.timestamp_interval_ms =
                    Some(self.plan.timestamp_interval_ms.map_or(interval_ms, |known| known.min(interval_ms)));
                let is_due = |at: &i64| stored.is_none_or(|it| *at > it && self.now.0 - it >= interval_ms);
                lag_ms.map(|lag_ms| (self.now.0 - lag_ms).max(0)).filter(is_due).or(stored)
            }
            _ => stored,
        };
        if next != stored {
            change.configs.insert(CAUGHT_UP_TIMESTAMP.to_owned(), next.map(|at| at.to_string()));
        }
    }
}
