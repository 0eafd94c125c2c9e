//! `paused.partitions`: the partitions that a group must not consume, each for good or until a time.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ottla_model::Millis;

use super::effective::ConfigMap;
use crate::group_key;
use crate::topic_name::invalid_topic_name;

/// The name of the group config.
pub const NAME: &str = group_key!("paused.partitions").name();
/// The topic of an entry that covers all topics.
pub const ALL: &str = "*";
const ENTRIES_MAX: usize = 10_000;

/// Whether the members of a classic group accept an assignment from which partitions have been removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignorSupport {
    Tested,
    /// The assignor is unknown. Its assignments have no user data that could conflict with the removal of a partition.
    Untested,
    /// Its members compare their partitions with each other or with their user data, and fail if they differ.
    Unsupported,
}

impl AssignorSupport {
    /// The assignor of Kafka Streams.
    pub const STREAMS: &str = "stream";

    /// Judges an assignor by its name, and by whether any of its assignments has user data.
    pub fn of(assignor: &str, has_user_data: bool) -> Self {
        match assignor {
            "range" | "roundrobin" | "sticky" | "cooperative-sticky" | "rack-affinity"
            | "RoundRobinAssigner" => Self::Tested,
            Self::STREAMS | "copartition" => Self::Unsupported,
            _ if has_user_data => Self::Unsupported,
            _ => Self::Untested,
        }
    }
}

/// One entry: `*`, `TOPIC` or `TOPIC:PARTITION`, with an optional `@END`. Each has only one spelling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pause {
    /// A topic name, or [`ALL`].
    pub topic: String,
    /// `None` for all partitions.
    pub partition: Option<i32>,
    /// [`Millis::MAX`] if the pause has no end.
    pub end: Millis,
}

impl Pause {
    /// Returns whether the entry covers a partition, or a whole topic, whatever the time.
    pub fn covers(&self, topic: &str, partition: Option<i32>) -> bool {
        self.topic == ALL || self.topic == topic && (self.partition.is_none() || self.partition == partition)
    }

    /// Parses the value of the config. It omits invalid entries, which the controller does not store.
    pub fn parse_list(value: &str) -> impl Iterator<Item = Self> {
        entries(value).filter_map(|entry| entry.parse().ok())
    }
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.topic)?;
        self.partition.iter().try_for_each(|partition| write!(f, ":{partition}"))?;
        if self.end == Millis::MAX { Ok(()) } else { write!(f, "@{}", self.end.0) }
    }
}

impl FromStr for Pause {
    type Err = String;

    fn from_str(entry: &str) -> Result<Self, String> {
        let (scope, end) = entry.split_once('@').map_or((entry, None), |(scope, end)| (scope, Some(end)));
        let (topic, partition) = scope.split_once(':').unwrap_or((scope, ""));
        let end = end.and_then(|end| end.parse().ok()).filter(|end| *end >= 0).map_or(Millis::MAX, Millis);
        let partition = partition.parse().ok().filter(|partition| *partition >= 0 && topic != ALL);
        let pause = Self { topic: topic.to_owned(), partition, end };
        // SUBTRACT compares the text, so it could not remove another spelling.
        if pause.to_string() != entry {
            return Err("expected *, TOPIC or TOPIC:PARTITION, with an optional @END in milliseconds".into());
        }
        invalid_topic_name(topic).filter(|_| topic != ALL).map_or(Ok(pause), Err)
    }
}

/// The entries of a group, for lookups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses(BTreeMap<String, BTreeMap<Option<i32>, Millis>>);

impl Pauses {
    /// Returns the pauses of a group with these configs of its own. Brokers have no default for them.
    pub fn of(own: &ConfigMap) -> Self {
        own.get(NAME).into_iter().flat_map(|value| Pause::parse_list(value)).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the latest end among the entries that cover a partition.
    pub fn end_of(&self, topic: &str, partition: i32) -> Option<Millis> {
        let keys = [(ALL, None), (topic, None), (topic, Some(partition))].into_iter();
        keys.filter_map(|(topic, partition)| self.0.get(topic)?.get(&partition).copied()).max()
    }

    /// Returns whether any entry covers a partition, whatever the time.
    pub fn covers(&self, topic: &str, partition: i32) -> bool {
        self.end_of(topic, partition).is_some()
    }

    /// Returns whether any entry covers a part of the topic.
    pub fn affects(&self, topic: &str) -> bool {
        self.0.contains_key(ALL) || self.0.contains_key(topic)
    }

    /// Returns the topics that entries name.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|topic| *topic != ALL)
    }

    /// Returns when the next entry ends.
    pub fn first_end(&self) -> Millis {
        self.0.values().flat_map(BTreeMap::values).copied().min().unwrap_or(Millis::MAX)
    }

    /// Drops the entries that have ended.
    #[must_use]
    pub fn at(mut self, now: Millis) -> Self {
        self.0.values_mut().for_each(|ends| ends.retain(|_, end| *end > now));
        self.0.retain(|_, ends| !ends.is_empty());
        self
    }
}

impl FromIterator<Pause> for Pauses {
    fn from_iter<I: IntoIterator<Item = Pause>>(entries: I) -> Self {
        let mut pauses = Self::default();
        for Pause { topic, partition, end } in entries {
            let known = pauses.0.entry(topic).or_default().entry(partition).or_insert(end);
            *known = end.max(*known);
        }
        pauses
    }
}

fn entries(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Checks a value of the config, and returns the message of the first violation.
pub(super) fn check(value: &str) -> Result<(), String> {
    if entries(value).count() > ENTRIES_MAX {
        return Err(format!("{NAME} has more than {ENTRIES_MAX} entries. Pause whole topics instead."));
    }
    entries(value).try_for_each(|entry| {
        entry
            .parse::<Pause>()
            .map(drop)
            .map_err(|reason| format!("Invalid entry '{entry}' in {NAME}: {reason}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_three_forms_in_their_plain_spelling_are_valid() {
        assert_eq!(check("*, *@5,a.b-c,a:0,a:12@1800000000000"), Ok(()));
        for entry in [
            "*:1", "a:", "a:-1", "a:01", "a:1:2", "a@", "a@-1", "a@+1", "a@1@2", ":1", "@1", "a*", "a b",
            "..",
        ] {
            assert!(check(entry).unwrap_err().contains(entry), "{entry}");
        }
        assert!(check(&"a,".repeat(ENTRIES_MAX + 1)).unwrap_err().contains("10000"));
    }

    #[test]
    fn partition_is_paused_until_the_last_entry_that_covers_it_ends() {
        let pauses = Pauses::from_iter(Pause::parse_list("*@10,a@20,a@15,a:1,b:2@5"));
        let ends = [("a", 0), ("a", 1), ("b", 2)].map(|(topic, index)| pauses.end_of(topic, index).unwrap());
        assert_eq!((ends, pauses.first_end()), ([Millis(20), Millis::MAX, Millis(10)], Millis(5)));
        let later = pauses.at(Millis(10));
        assert_eq!([later.covers("a", 7), later.affects("b")], [true, false]);
    }
}
