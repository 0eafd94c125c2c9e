//! Predicts what the retention of one new broker deletes of the restored records. Performs no I/O.
//!
//! The defaults for topics are in a file that is lost with the disks. They cannot be pinned on the topics without
//! changing what a later change of a default does, so a broker whose defaults are stricter is not restored.

use std::collections::BTreeSet;

use ottla_metadata::configs::{self, ConfigMap, ConfigSource, ConfigValue, Layers};
use ottla_metadata::topic_key;
use ottla_model::{Millis, NodeId};
use ottla_tier::METADATA_TOPIC;

use crate::contents::Contents;
use crate::plan::{PartitionPlan, Plan};

const POLICY: &str = topic_key!("cleanup.policy").name();
const MS: &str = topic_key!("retention.ms").name();
const BYTES: &str = topic_key!("retention.bytes").name();
/// How long a running cluster may keep a segment that is past its retention.
const EXPIRY_DELAY_MS: i64 = 3_600_000;

/// What the configs of one broker do to the restored records.
#[derive(Debug, Default)]
pub struct RetentionReview {
    /// One line for each topic that would lose records because of a default.
    pub conflicts: Vec<String>,
    /// The lines for the broker's file that end the conflicts, other than those of restored dynamic configs.
    pub remedies: BTreeSet<String>,
    /// What is deleted without a conflict, and the defaults that cannot be compared.
    pub warnings: Vec<String>,
}

impl RetentionReview {
    /// Reviews all topics with restored records, also those of other brokers, because replicas move.
    pub fn new(contents: &Contents, plan: &Plan, broker: NodeId, file: ConfigMap, now: Millis) -> Self {
        let (layers, mut review) = (plan.image.configs.layers(broker, file), Self::default());
        for partitions in plan.partitions.chunk_by(|a, b| a.topic_id == b.topic_id) {
            let PartitionPlan { name, topic_id, .. } = &partitions[0];
            let has_segments = partitions.iter().any(|it| !it.segments.is_empty());
            let has_log = (contents.schemas.contains_key(topic_id) || &*name.topic == METADATA_TOPIC)
                && partitions.iter().any(|it| !it.batches.is_empty());
            if has_segments || has_log {
                let own = plan.image.configs.topic(&name.topic);
                review.add(&Topic { contents, layers: &layers, own, partitions, has_segments, now });
            }
        }
        review
    }

    fn add(&mut self, topic: &Topic<'_>) {
        let name = &topic.partitions[0].name.topic;
        let new = Cleanup::of(|name| topic.layers.topic(&topic.own, name));
        let old = Cleanup::of(|name| topic.former(name));
        let (deleted, stricter) = (topic.deleted(new, topic.now), topic.stricter(old, new));
        let inherited = stricter.iter().map(|name| topic.describe(name)).collect::<Vec<_>>().join(" and ");
        let hides_tier = topic.has_segments && new.compacts;
        let is_known = stricter.iter().any(|name| topic.backed_up(name).is_some());
        if hides_tier || is_known || deleted > topic.deleted(old, topic.now) {
            let effect = match deleted.describe() {
                _ if hides_tier => "makes its tiered records unreadable".to_owned(),
                Some(deleted) => format!("deletes {deleted} right after the start"),
                None => "deletes nothing yet, but will delete its restored records earlier".to_owned(),
            };
            self.conflicts.push(format!("topic {name} inherits {inherited}, which {effect}"));
            self.remedies.extend(stricter.iter().filter_map(|name| topic.remedy(name)));
            return;
        }
        // The backup has only its writer's defaults, and a leader's own file may have had a longer retention.
        let long_before = topic.contents.last_seen_at + -EXPIRY_DELAY_MS;
        if topic.is_from_file(MS)
            && let Some(kept) = topic.deleted(Cleanup { bytes: None, ..new }, long_before).describe()
        {
            self.conflicts.push(format!(
                "topic {name} inherits {MS}={}, which deletes {kept} that the old cluster had kept for longer",
                new.ms.unwrap_or(-1)
            ));
            self.remedies.insert(format!("log.{MS}=-1"));
            return;
        }
        if !stricter.is_empty() {
            self.warnings.push(format!(
                "topic {name} inherits {inherited}. The backup does not have the defaults of the old cluster, so check \
                 that it had the same: retention deletes the only copy of the restored records"
            ));
        }
        if let Some(deleted) = deleted.describe() {
            self.warnings
                .push(format!("the retention of topic {name} deletes {deleted} right after the start"));
        }
    }
}

/// A topic with restored records, on one broker.
struct Topic<'a> {
    contents: &'a Contents,
    layers: &'a Layers,
    own: ConfigMap,
    partitions: &'a [PartitionPlan],
    has_segments: bool,
    now: Millis,
}

impl Topic<'_> {
    /// Returns the value that the old cluster's topics inherited, if the backup has it.
    fn backed_up(&self, name: &str) -> Option<ConfigValue> {
        let (_, value) = self.contents.defaults.iter().find(|(known, _)| known == name)?;
        configs::topic(name)?.parse(value).ok()
    }

    fn source(&self, name: &str) -> Option<ConfigSource> {
        Some(self.layers.describe_topic(&self.own, configs::topic(name)?).source)
    }

    fn is_from_file(&self, name: &str) -> bool {
        matches!(self.source(name), Some(ConfigSource::StaticBroker | ConfigSource::Default))
    }

    /// Returns the topic's value in the old cluster. An unknown retention counts as unlimited.
    fn former(&self, name: &str) -> Option<ConfigValue> {
        match self.backed_up(name).filter(|_| self.source(name) != Some(ConfigSource::Topic)) {
            Some(value) => Some(value),
            None if self.is_from_file(name) && name != POLICY => Some(ConfigValue::Long(-1)),
            None => self.layers.topic(&self.own, name),
        }
    }

    /// Returns the configs by which `new` loses more than `old`.
    fn stricter(&self, old: Cleanup, new: Cleanup) -> Vec<&'static str> {
        let is_lower =
            |old: Option<i64>, new: Option<i64>| new.is_some_and(|new| old.is_none_or(|old| new < old));
        let starts_deleting = new.deletes && !old.deletes && new.ms.or(new.bytes).is_some();
        let all = [
            (POLICY, starts_deleting || self.has_segments && new.compacts),
            (MS, new.deletes && is_lower(old.ms, new.ms)),
            (BYTES, new.deletes && is_lower(old.bytes, new.bytes)),
        ];
        all.into_iter().filter_map(|(name, is_stricter)| is_stricter.then_some(name)).collect()
    }

    /// Describes an inherited config, such as `retention.ms=5 instead of retention.ms=-1`.
    fn describe(&self, name: &str) -> String {
        let value = self.layers.topic(&self.own, name).map(|it| it.to_string()).unwrap_or_default();
        let former = self.backed_up(name).map(|it| format!(" instead of {name}={it}")).unwrap_or_default();
        let origin = if self.is_from_file(name) { "" } else { " from a restored dynamic config" };
        format!("{name}={value}{origin}{former}")
    }

    /// Returns the line of the broker's file that gives the topic its former value, if a line can.
    fn remedy(&self, name: &str) -> Option<String> {
        let former = self.former(name).filter(|_| self.is_from_file(name))?;
        Some(match self.has_segments && has(&former, "compact") {
            true => format!("log.{name}=delete"),
            false => format!("log.{name}={former}"),
        })
    }

    /// Returns what a check of the retention at `now` deletes.
    fn deleted(&self, cleanup: Cleanup, now: Millis) -> Deleted {
        let restored_segments = self.partitions.iter().map(|it| it.segments.len()).sum();
        let mut deleted = Deleted { restored_segments, ..Deleted::default() };
        if !cleanup.deletes {
            return deleted;
        }
        let is_past = |time: Millis| cleanup.ms.is_some_and(|ms| now.0.saturating_sub(time.0) > ms);
        // A rebuilt log is one segment, whose last records have this time.
        deleted.is_whole_log = !self.has_segments && is_past(self.contents.last_seen_at);
        for partition in self.partitions {
            let mut kept_bytes: i64 = partition.segments.iter().map(|it| i64::from(it.size_bytes)).sum();
            for segment in &partition.segments {
                kept_bytes -= i64::from(segment.size_bytes);
                if !is_past(segment.max_timestamp) && cleanup.bytes.is_none_or(|limit| kept_bytes < limit) {
                    break;
                }
                deleted.segments += 1;
                deleted.bytes += u64::from(segment.size_bytes);
            }
        }
        deleted
    }
}

/// The configs of a topic that remove records. A limit of `None` is unlimited.
#[derive(Clone, Copy)]
struct Cleanup {
    compacts: bool,
    deletes: bool,
    ms: Option<i64>,
    bytes: Option<i64>,
}

impl Cleanup {
    fn of(value: impl Fn(&str) -> Option<ConfigValue>) -> Self {
        let has_policy = |policy| value(POLICY).is_some_and(|it| has(&it, policy));
        let limit = |name| value(name)?.as_i64().filter(|limit| *limit >= 0);
        Self {
            compacts: has_policy("compact"),
            deletes: has_policy("delete"),
            ms: limit(MS),
            bytes: limit(BYTES),
        }
    }
}

fn has(policies: &ConfigValue, policy: &str) -> bool {
    policies.as_list().unwrap_or_default().iter().any(|it| it == policy)
}

/// The restored records of a topic that retention deletes. The greater value is the greater loss.
#[derive(Default, PartialEq, PartialOrd)]
struct Deleted {
    is_whole_log: bool,
    segments: usize,
    bytes: u64,
    restored_segments: usize,
}

impl Deleted {
    /// Returns `None` if nothing is deleted.
    fn describe(&self) -> Option<String> {
        let Self { is_whole_log, segments, bytes, restored_segments } = self;
        match (is_whole_log, segments) {
            (true, _) => Some("all its restored records".to_owned()),
            (false, 0) => None,
            (false, _) => {
                Some(format!("{segments} of its {restored_segments} segments ({bytes} bytes) from the store"))
            }
        }
    }
}
