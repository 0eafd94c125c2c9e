//! The configs that hold the state of mirrors.
//!
//! A mirror is a set of cluster-wide broker configs, `mirrors.NAME.KEY`. A topic belongs to it through its own configs.
//! The controller, the leaders, the sync loop and the commands all read them through this module.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_model::Uuid;

use crate::configs::ConfigMap;
use crate::topic_key;

/// The start of the names of all mirrors' configs.
pub const PREFIX: &str = "mirrors.";

/// The topic config that names the topic's mirror.
pub const NAME: &str = topic_key!("mirror.name").name();
/// The topic config with the topic's [`MirrorState`].
pub const STATE: &str = topic_key!("mirror.state").name();
/// The topic config with the id of the topic in the source. Sources before Apache Kafka 2.8 have no topic ids.
pub const SOURCE_TOPIC_ID: &str = topic_key!("mirror.source.topic.id").name();
/// The topic config with a time at which all partitions of a compacted topic had every record of the source.
pub const CAUGHT_UP_TIMESTAMP: &str = topic_key!("mirror.caught.up.timestamp").name();
/// The topic config that lets a diverged topic be aligned without an operator.
pub const UNCLEAN_ELECTION: &str = topic_key!("mirror.unclean.leader.election.enable").name();

/// The start of the topic configs in which the leaders and the sync loop keep their state.
pub const TOPIC_STATUS_PREFIX: &str = "mirror.status.";
/// The topic config that lists the failed partitions with their causes.
pub const FAILED: &str = topic_key!("mirror.status.failed").name();
/// The topic config that lists how many offsets the source deleted before they were copied.
pub const SKIPPED: &str = topic_key!("mirror.status.skipped").name();
/// The topic config that lists the transactions that `STOPPING` has aborted.
pub const ABORTED: &str = topic_key!("mirror.status.aborted").name();
/// The topic config with the [`PartitionSet`] that is `STOPPED` already while the topic is `STOPPING`.
pub const WRITABLE: &str = topic_key!("mirror.status.writable").name();
/// The topic config that is set while a group's offset may be outside the log of a `STOPPED` topic.
pub const OFFSETS_PENDING: &str = topic_key!("mirror.status.offsets.pending").name();
/// The topic config that lists the configs that keep all records, because the source's values are unknown.
pub const UNKNOWN_CONFIGS: &str = topic_key!("mirror.status.unknown.configs").name();
/// The values with which a topic deletes nothing.
pub const KEEPING: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// The start of the ids of the groups in which mirrors record the offsets that they have committed.
pub const RECEIPTS_PREFIX: &str = "__mirror_receipts.";

/// The longest name of a mirror.
pub const NAME_BYTES_MAX: usize = 100;

/// The value of a topic's `mirror.state`. Every change gives each partition a new leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MirrorState {
    /// The leaders truncate their logs to the prefix that they share with the source.
    LogAlignment,
    /// The leaders fetch.
    Mirroring,
    /// Nothing is fetched or synced.
    Paused,
    /// The leaders abort the open transactions.
    Stopping,
    /// The topic accepts writes, like any other.
    Stopped,
}

impl MirrorState {
    pub const ALL: [Self; 5] =
        [Self::LogAlignment, Self::Mirroring, Self::Paused, Self::Stopping, Self::Stopped];

    /// Reads the value of the config.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == text.trim())
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::LogAlignment => "LOG_ALIGNMENT",
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
        }
    }

    /// Returns whether a topic may change from this state to `next`.
    pub fn may_become(self, next: Self) -> bool {
        match self {
            Self::LogAlignment | Self::Paused => matches!(next, Self::Mirroring | Self::Stopping),
            Self::Mirroring => matches!(next, Self::LogAlignment | Self::Paused | Self::Stopping),
            Self::Stopping => next == Self::Stopped,
            Self::Stopped => next == Self::LogAlignment,
        }
    }

    /// Returns the value for `mirror.state` that changes it to `next` only if the topic is still in this state.
    pub fn conditional_change(self, next: Self) -> String {
        format!("{self}->{next}")
    }

    /// Reads a value of [`Self::conditional_change`].
    pub fn parse_conditional_change(text: &str) -> Option<(Self, Self)> {
        let (from, to) = text.split_once("->")?;
        Self::parse(from).zip(Self::parse(to))
    }

    /// Returns whether only the mirror may change the topic's logs.
    pub fn is_read_only(self) -> bool {
        self != Self::Stopped
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Returns the status configs that a topic loses when its state changes from `old` to `new`, or is set again.
pub fn outdated_status(
    old: Option<MirrorState>,
    new: Option<MirrorState>,
) -> impl Iterator<Item = &'static str> {
    use MirrorState::{LogAlignment, Mirroring, Stopped, Stopping};
    let is_new = new.is_none() || (new == Some(LogAlignment) && old.is_none_or(|it| it == Stopped));
    let is_aligned = (old, new) == (Some(LogAlignment), Some(Mirroring));
    let outdated = [
        (FAILED, is_aligned || new == Some(Stopped)),
        (SKIPPED, false),
        (UNKNOWN_CONFIGS, new == Some(Stopped)),
        (ABORTED, !matches!(new, Some(Stopping | Stopped))),
        (WRITABLE, new != Some(Stopping)),
        (OFFSETS_PENDING, new != Some(Stopped)),
    ];
    outdated.into_iter().filter(move |(_, is_outdated)| is_new || *is_outdated).map(|(name, _)| name)
}

/// Partition numbers, written as ranges such as `0-4,7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSet(Vec<RangeInclusive<i32>>);

impl PartitionSet {
    /// Reads a set, or returns `None` unless the text has only numbers and ranges.
    pub fn parse(text: &str) -> Option<Self> {
        let range = |item: &str| {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(range).collect::<Option<_>>().map(Self)
    }

    pub fn contains(&self, partition: i32) -> bool {
        self.0.iter().any(|range| range.contains(&partition))
    }
}

/// Collects ascending numbers.
impl FromIterator<i32> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = i32>>(partitions: I) -> Self {
        let mut ranges = Vec::<RangeInclusive<i32>>::new();
        for partition in partitions {
            let before = ranges.pop_if(|last| last.end().checked_add(1) == Some(partition));
            ranges.push(before.map_or(partition, |it| *it.start())..=partition);
        }
        Self(ranges)
    }
}

impl fmt::Display for PartitionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let item = |it: &RangeInclusive<i32>| match it.start() == it.end() {
            true => it.start().to_string(),
            false => format!("{}-{}", it.start(), it.end()),
        };
        f.write_str(&self.0.iter().map(item).collect::<Vec<_>>().join(","))
    }
}

/// The configs that make a topic a mirror topic. A partition gets a new leader epoch whenever its own view of them,
/// [`Self::of_partition`], changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicMirror {
    pub name: Arc<str>,
    pub state: MirrorState,
    pub source_topic_id: Option<Uuid>,
    /// The partitions that are `STOPPED` already while the topic is `STOPPING`.
    pub writable: PartitionSet,
}

impl TopicMirror {
    /// Reads a topic's own configs. Returns `None` for an ordinary topic.
    pub fn of(configs: &ConfigMap) -> Option<Self> {
        let (name, state) = (configs.get(NAME)?.trim().into(), MirrorState::parse(configs.get(STATE)?)?);
        let id = configs.get(SOURCE_TOPIC_ID).and_then(|id| id.trim().parse::<Uuid>().ok());
        let writable = configs.get(WRITABLE).filter(|_| state == MirrorState::Stopping);
        let writable = writable.and_then(|it| PartitionSet::parse(it)).unwrap_or_default();
        Some(Self { name, state, source_topic_id: id.filter(|id| !id.is_zero()), writable })
    }

    /// Returns the configs as they apply to one partition.
    #[must_use]
    pub fn of_partition(&self, partition: i32) -> Self {
        let state = if self.writable.contains(partition) { MirrorState::Stopped } else { self.state };
        Self { name: self.name.clone(), state, writable: PartitionSet::default(), ..*self }
    }

    /// As [`Self::of`], but also returns `None` for a stopped topic.
    pub fn unless_stopped(configs: &ConfigMap) -> Option<Self> {
        Self::of(configs).filter(|mirror| mirror.state.is_read_only())
    }
}

/// The configs of one mirror, by key. `Debug` prints only the keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MirrorConfigs(pub BTreeMap<String, String>);

impl MirrorConfigs {
    /// Finds all mirrors in the cluster-wide broker configs, and returns them by name.
    pub fn all<'a>(configs: impl IntoIterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, Self> {
        let mut mirrors = BTreeMap::<String, Self>::new();
        for (name, value) in configs {
            if let Some((mirror, key)) = split_config_name(name) {
                mirrors.entry(mirror.to_owned()).or_default().0.insert(key.to_owned(), value.to_owned());
            }
        }
        mirrors
    }

    /// As [`Self::all`], for the configs of a metadata image.
    pub fn all_in(cluster_wide: &ConfigMap) -> BTreeMap<String, Self> {
        Self::all(cluster_wide.iter().map(|(name, value)| (&**name, &**value)))
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

impl fmt::Debug for MirrorConfigs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Returns the name of the broker config that holds a mirror's key.
pub fn config_name(mirror: &str, key: &str) -> String {
    format!("{PREFIX}{mirror}.{key}")
}

/// Splits `mirrors.NAME.KEY` into the mirror's name and the key.
pub fn split_config_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PREFIX)?.split_once('.')
}

/// Returns whether a mirror may have this name. It has no dot, because a dot ends it in the names of its configs.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}

/// The keys whose values are regular expressions. Each is a list, and an expression matches a whole name.
pub const PATTERN_KEYS: [&str; 7] = [
    "acls.exclude",
    "acls.include",
    "groups.exclude",
    "groups.include",
    "topic.properties.exclude",
    "topics.exclude",
    "topics.include",
];

/// The start of the keys in which the sync loop publishes what it has found.
pub const STATUS_PREFIX: &str = "status.";

/// The start of a mirror's key for each stopped topic that has been deleted, or has left the mirror in another way. The
/// controller sets it, and does not let the mirror create the topic again.
pub const STOPPED_PREFIX: &str = "status.stopped.";

/// Returns whether a change of this config is routine work of a mirror, which events and the audit log omit.
pub fn is_routine(name: &str) -> bool {
    is_status(name) || name == CAUGHT_UP_TIMESTAMP
}

/// Returns whether a config of a topic or of all brokers is the state of a mirror, and no option.
pub fn is_status(name: &str) -> bool {
    name.starts_with(TOPIC_STATUS_PREFIX)
        || split_config_name(name).is_some_and(|(_, key)| key.starts_with(STATUS_PREFIX))
}

/// Returns whether the value of a mirror's key may be shown. Any other value may contain a credential.
pub fn is_public(key: &str) -> bool {
    const PUBLIC: [&str; 5] =
        ["bootstrap.servers", "fetch.max.bytes", "sasl.mechanism", "security.protocol", "source.cluster.id"];
    PUBLIC.contains(&key) || PATTERN_KEYS.contains(&key) || key.starts_with(STATUS_PREFIX)
}

/// Returns whether a topic config belongs to mirroring, so that changing it needs ALTER on the cluster.
pub fn is_topic_config(name: &str) -> bool {
    [NAME, STATE, SOURCE_TOPIC_ID, CAUGHT_UP_TIMESTAMP, UNCLEAN_ELECTION].contains(&name)
        || name.starts_with(TOPIC_STATUS_PREFIX)
}

/// Returns whether a config is one of a mirror, or one for which [`is_topic_config`] holds.
pub fn is_config(name: &str) -> bool {
    name.starts_with(PREFIX) || is_topic_config(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_accepts_writes_only_after_its_transactions_were_aborted() {
        for state in MirrorState::ALL {
            assert_eq!(state.may_become(MirrorState::Stopped), state == MirrorState::Stopping);
            assert_eq!(MirrorState::parse(state.name()), Some(state));
            assert!(!state.may_become(state));
        }
    }

    #[test]
    fn stopped_topic_is_aligned_before_it_is_mirrored_again() {
        let next = MirrorState::ALL.into_iter().filter(|next| MirrorState::Stopped.may_become(*next));
        assert_eq!(next.collect::<Vec<_>>(), [MirrorState::LogAlignment]);
    }

    #[test]
    fn partition_set_is_written_as_ranges() {
        let set = PartitionSet::from_iter([0, 1, 2, 5, 7, 8]);
        assert_eq!(
            (set.to_string(), set.contains(1), set.contains(6)),
            ("0-2,5,7-8".to_owned(), true, false)
        );
        assert_eq!((PartitionSet::parse("0-2,5,7-8"), PartitionSet::parse("1,x")), (Some(set), None));
    }

    #[test]
    fn mirrors_are_found_among_other_configs_and_print_no_values() {
        let configs =
            [("log.retention.ms", "1"), ("mirrors.east.sasl.jaas.config", "secret"), ("mirrors.x", "1")];
        let mirrors = MirrorConfigs::all(configs);
        assert_eq!(mirrors["east"].get("sasl.jaas.config"), Some("secret"));
        assert_eq!(format!("{mirrors:?}"), r#"{"east": {"sasl.jaas.config"}}"#);
        assert!(!is_public("sasl.jaas.config") && !is_public("unknown") && is_public("topics.include"));
    }
}
