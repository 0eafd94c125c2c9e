//! A topic's configs in a plan, and the time at which a compacted topic was last complete.

use std::collections::BTreeMap;

use ottla_metadata::configs::mirrors::{CAUGHT_UP_TIMESTAMP, MirrorState};

use super::{Planner, TopicChange};
use crate::configs::{Followed, follow, is_compacted};
use crate::snapshot::{LocalTopic, Reading, SourceTopic};
use crate::status::Finding;

const DURABILITY: &str = "acks.durability";
const DELETE_RETENTION_MS_DEFAULT: i64 = 24 * 60 * 60 * 1000;

impl Planner<'_> {
    /// Returns how the configs `local` follow those of the source's topic, or `None` if those may be known later.
    pub(super) fn copy_configs(
        &mut self,
        topic: &str,
        remote: &SourceTopic,
        local: &BTreeMap<String, String>,
    ) -> Option<Followed> {
        let source = match &remote.configs {
            Reading::Known(configs) => Some(configs),
            Reading::Denied => {
                self.find(Finding::ConfigsDenied, topic);
                None
            }
            Reading::Unknown => return None,
        };
        let followed = follow(&self.scope.selection, source, local);
        for config in &followed.unusable {
            self.find(Finding::ConfigsInvalid, format!("{config} of {topic}"));
        }
        // A value on the local topic is the operator's choice.
        if source.and_then(|it| it.get(DURABILITY)).is_some_and(|(value, _)| value.trim() == "fsync")
            && !self.destination.is_fsync_default
            && !local.contains_key(DURABILITY)
            && !self.scope.selection.excludes_config(DURABILITY)
        {
            self.find(Finding::ConfigsDurability, topic);
        }
        Some(followed)
    }

    /// Adds `mirror.caught.up.timestamp` to a change, four times per `delete.retention.ms`. With it, a leader knows
    /// whether the source may have dropped tombstones and markers that the copy lacks. `may_be_compacted` is
    /// `None` if the round has not read the source's configs.
    pub(super) fn stamp(
        &mut self,
        local: &LocalTopic,
        may_be_compacted: Option<bool>,
        change: &mut TopicChange,
    ) {
        let get = |name: &str| change.configs.get(name).map_or(local.get(name), Option::as_deref);
        let number = |name| get(name).and_then(|value| value.parse::<i64>().ok());
        let stored = number(CAUGHT_UP_TIMESTAMP);
        let interval_ms = number("delete.retention.ms").unwrap_or(DELETE_RETENTION_MS_DEFAULT) / 4;
        let lags = local.partitions.iter().map(|it| it.as_ref().filter(|it| !it.is_failed && it.lag_ms >= 0));
        let lag_ms =
            lags.map(|it| Some(it?.lag_ms)).collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
        let next = match (change.from, change.to) {
            _ if !is_compacted(get("cleanup.policy")) && !may_be_compacted.unwrap_or(stored.is_some()) => {
                None
            }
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
