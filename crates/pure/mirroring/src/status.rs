//! The `status.` keys of a mirror, through which the commands and the sync loop communicate.
//!
//! The commands write [`HELD`], [`REQUEST`], [`VERIFY`], [`UNCHECKED`] and the keys of [`END_PREFIX`]. The loop writes
//! [`SERVED`], [`VERIFIED`], [`LATE_WRITES`] and the findings. A broker adds keys about single topics when it describes
//! a mirror; those are not stored.

use ottla_metadata::configs::mirrors::PartitionSet;
use ottla_model::lists::{abridged, and_more};

use crate::snapshot::TopicConfigs;

/// The expressions of `topics.include` that wait for a `start`, because the mirror is new or was stopped.
pub const HELD: &str = "status.held";
/// The last [`SyncRequest`].
pub const REQUEST: &str = "status.request";
/// The number of the last request for which the loop has finished a round.
pub const SERVED: &str = "status.served";
/// The expressions of the topics for which the last request needs a [`Verification`].
pub const VERIFY: &str = "status.verify";
/// The last [`Verification`], with the number of its request.
pub const VERIFIED: &str = "status.verified";
/// Set until the loop has checked the source's login, cluster id and rights.
pub const UNCHECKED: &str = "status.unchecked";

/// The prefix of a key that ends with a topic's name. Its value is the sum of the source's end offsets when the topic
/// was stopped.
pub const END_PREFIX: &str = "status.end.";
/// The [`Items`] of the stopped topics that have grown in the source.
pub const LATE_WRITES: &str = "status.late.writes";

/// With a topic's name: the partitions that accept writes while the topic is `STOPPING`.
pub const WRITABLE_PREFIX: &str = "status.writable.";
/// With a topic's name: set while a group's offset may be outside the log of the stopped topic.
pub const OFFSETS_PENDING_PREFIX: &str = "status.offsets.pending.";
/// With a topic's name, in a preview: the source's configs that decide about deletions.
pub const SOURCE_CONFIGS_PREFIX: &str = "status.source.configs.";
/// Set if the mirror has read-only topics that the sender of the request may not describe.
pub const HAS_HIDDEN_TOPICS: &str = "status.hidden.topics";
/// Set in a preview that includes the start of each log. Version 0.3.0 reports only the end.
pub const HAS_FULL_PREVIEW: &str = "status.full.preview";
const DENIED: &str = "denied";

/// The most bytes of the items of one finding. The rest is counted.
pub const FINDING_BYTES_MAX: usize = 4096;
/// The most characters of an item.
const ITEM_CHARS_MAX: usize = 600;

/// Returns the keys and values that describe a topic beyond its state.
pub fn topic_entries(
    topic: &str,
    writable: &PartitionSet,
    has_pending_offsets: bool,
) -> Vec<(String, String)> {
    let is_partial = *writable != PartitionSet::default();
    let writable = is_partial.then(|| (format!("{WRITABLE_PREFIX}{topic}"), writable.to_string()));
    let pending =
        has_pending_offsets.then(|| (format!("{OFFSETS_PENDING_PREFIX}{topic}"), "true".to_owned()));
    writable.into_iter().chain(pending).collect()
}

/// Returns the key and the value for a topic's configs in the source, which are `None` if it denies them.
pub fn source_configs_entry(topic: &str, configs: Option<&TopicConfigs>) -> (String, String) {
    let line =
        |(name, (value, _)): (&String, &(String, bool))| format!("{name}={}\n", value.replace('\n', " "));
    let value = configs.map_or(DENIED.to_owned(), |configs| configs.iter().map(line).collect());
    (format!("{SOURCE_CONFIGS_PREFIX}{topic}"), value)
}

/// Reads the value of [`source_configs_entry`].
pub fn parse_source_configs(value: &str) -> Option<TopicConfigs> {
    let entries = value.lines().filter_map(|line| line.split_once('='));
    (value != DENIED)
        .then(|| entries.map(|(name, value)| (name.to_owned(), (value.to_owned(), false))).collect())
}

/// A request for a round of the sync loop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncRequest {
    /// Larger than that of the previous request.
    pub number: i64,
    /// A list of expressions. The loop reports which of the matching local topics cannot be adopted.
    pub inspected: String,
}

impl SyncRequest {
    /// Reads the value of [`REQUEST`].
    pub fn parse(value: Option<&str>) -> Self {
        let value = value.unwrap_or_default();
        let (number, inspected) = value.split_once(' ').unwrap_or((value, ""));
        Self { number: number.parse().unwrap_or(0), inspected: inspected.to_owned() }
    }

    /// Returns the value of [`REQUEST`].
    pub fn encode(&self) -> String {
        format!("{} {}", self.number, self.inspected).trim_end().to_owned()
    }
}

/// What one round has found between the two clusters, in the topics that an operator is about to stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// The differences that only an operator can remove.
    pub obstacles: Vec<String>,
    /// What differed or was unknown when the round read it, and may be equal in a later round.
    pub differences: Vec<String>,
    /// What the operator should know about groups and topics that count as verified.
    pub notes: Vec<String>,
}

impl Verification {
    const SEPARATOR: &str = "\u{1e}";

    /// Returns the value of [`VERIFIED`] for the request with this number.
    pub fn encode(&self, number: i64) -> String {
        let lists = [&self.obstacles, &self.differences, &self.notes].map(|it| Items::encode(it));
        format!("{number}{}{}.", Self::SEPARATOR, lists.join(Self::SEPARATOR))
    }

    /// Reads the value of [`VERIFIED`]. Returns `None` unless it is the result of the request with this number.
    pub fn parse(value: &str, number: i64) -> Option<Self> {
        let mut parts = value.strip_suffix('.')?.split(Self::SEPARATOR);
        parts.next().filter(|it| it.parse() == Ok(number))?;
        let mut list = || {
            let Items { mut listed, omitted } = Items::parse(parts.next()?);
            listed.extend((omitted > 0).then(|| format!("{omitted} more items of this kind")));
            Some(listed)
        };
        Some(Self { obstacles: list()?, differences: list()?, notes: list()? })
    }
}

macro_rules! findings {
    ($($name:ident $key:literal $text:literal,)*) => {
        /// Something that the sync loop could not do, or that an operator should know.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Finding {
            $(#[doc = $text] $name,)*
        }

        impl Finding {
            /// All findings, the most serious first.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the mirror's key that has the finding's [`Items`].
            pub fn key(self) -> &'static str {
                match self {
                    $(Self::$name => concat!("status.", $key),)*
                }
            }

            /// Returns the finding without its items.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

findings! {
    Source "source" "the source cannot be used",
    TopicsFailed "topics.failed" "topics or partitions cannot be created",
    Errors "errors" "the last sync was incomplete",
    TopicsLooped "topics.looped" "the source mirrors these topics from this cluster, so mirroring them is a loop",
    TopicsConflicting "topics.conflicting" "these topics already exist here, and need `start --truncate`",
    TopicsMissing "topics.missing" "the source does not have these topics, or denies DESCRIBE on them",
    TopicsRecreated "topics.recreated" "the source has re-created these topics, so they need `recover` or `stop --force`",
    TopicsShrunk "topics.shrunk" "these topics have fewer partitions in the source, and partitions cannot be removed; \
        keep their records with `stop --force`, or delete the topics here to copy them again",
    ConfigsDenied "configs.denied" "the source denies DescribeConfigs (DESCRIBE_CONFIGS), so these topics keep all \
        records until you set their retention and cleanup policy",
    ConfigsInvalid "configs.invalid" "these configs of the source are not valid here, and are not copied; without a \
        valid retention and cleanup policy, a topic keeps all records until you set them",
    ConfigsDurability "configs.durability" "these topics have acks.durability=fsync in the source, which is not \
        copied; set acks.durability on them here",
    GroupsDenied "groups.denied" "the source denies DESCRIBE on these groups, so their offsets are not copied",
    GroupsHidden "groups.hidden" "the source may have groups that it does not list, so name all groups in \
        groups.include, or give the mirror's user this right",
    GroupsSkipped "groups.skipped" "the offsets of these groups differ, and cannot be changed",
    AclsUnavailable "acls.unavailable" "ACLs are not copied",
    AclsSkipped "acls.skipped" "these ACLs of the source are not copied",
    AclsRevoked "acls.revoked" "these ACLs were revoked in the source or added here, and are still in force",
    Rights "rights" "the source's user may lack rights",
}

impl Finding {
    /// Returns the finding as one line.
    pub fn describe(self, items: &Items) -> String {
        let more = and_more(items.omitted);
        let is_prose = items.listed.iter().any(|item| item.contains(' '));
        format!("{}: {}{more}", self.text(), items.listed.join(if is_prose { "; " } else { ", " }))
    }

    /// Returns a line like [`Self::describe`] about some of the finding's topics.
    pub fn about(self, topics: impl IntoIterator<Item = impl ToString>) -> String {
        format!("{}: {}", self.text(), some_of(topics))
    }
}

/// The names or messages of a finding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Items {
    /// The first items, each on one line.
    pub listed: Vec<String>,
    /// The number of items beyond [`FINDING_BYTES_MAX`].
    pub omitted: usize,
}

impl Items {
    /// Returns the value of a finding's key: one item per line, and after an empty line the number of omitted ones.
    pub fn encode(items: &[String]) -> String {
        let mut text = String::new();
        for (at, item) in items.iter().enumerate() {
            let printable = |character: char| if character.is_control() { '?' } else { character };
            let line: String = item.chars().take(ITEM_CHARS_MAX).map(printable).collect();
            if text.len() + line.len() > FINDING_BYTES_MAX {
                return format!("{text}\n{}", items.len() - at);
            }
            text += if line.trim().is_empty() { "\"\"" } else { line.trim() };
            text.push('\n');
        }
        text.trim_end().to_owned()
    }

    /// Reads the value of a finding's key.
    pub fn parse(value: &str) -> Self {
        let (listed, omitted) = value.split_once("\n\n").unwrap_or((value, ""));
        Self { listed: listed.lines().map(str::to_owned).collect(), omitted: omitted.parse().unwrap_or(0) }
    }

    /// Returns whether this item is listed.
    pub fn has(&self, item: &str) -> bool {
        self.listed.iter().any(|listed| listed == item)
    }
}

/// Joins the first few names, and counts the others.
pub fn some_of(names: impl IntoIterator<Item = impl ToString>) -> String {
    const SHOWN_MAX: usize = 10;
    abridged(names.into_iter().map(|name| name.to_string()), SHOWN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verification_counts_only_for_its_own_request() {
        let found = Verification { differences: vec!["a\u{1e}b".into(), "c".into()], ..Default::default() };
        let parsed = Verification::parse(&found.encode(7), 7).unwrap();
        assert_eq!(
            parsed,
            Verification { differences: vec!["a?b".into(), "c".into()], ..Default::default() }
        );
        assert_eq!(Verification::parse(&Verification::default().encode(7), 7), Some(Verification::default()));
        assert_eq!((Verification::parse(&found.encode(7), 8), Verification::parse("7", 7)), (None, None));
    }

    #[test]
    fn items_are_bounded_and_cannot_add_lines() {
        let mut items = vec!["a\n\n7".to_owned(), String::new(), "é".repeat(9000)];
        items.extend((0..5000).map(|number| format!("topic-{number}")));
        let value = Items::encode(&items);
        let parsed = Items::parse(&value);
        assert!(value.len() < FINDING_BYTES_MAX + 10, "{}", value.len());
        assert_eq!(parsed.listed[..2], ["a??7", "\"\""]);
        assert_eq!(parsed.listed.len() + parsed.omitted, items.len());
        assert!(Finding::TopicsMissing.describe(&parsed).ends_with(&format!(" and {} more", parsed.omitted)));
    }
}
