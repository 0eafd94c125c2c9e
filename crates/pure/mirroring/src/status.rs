//! The `status.` keys of a mirror, through which the commands and the sync loop communicate.
//!
//! The commands write [`HELD`], [`REQUEST`] and [`UNCHECKED`]. The loop writes [`SERVED`] and the findings.

/// The expressions of `topics.include` that wait for a `start`, because the mirror is new or was stopped.
pub const HELD: &str = "status.held";
/// The last [`SyncRequest`].
pub const REQUEST: &str = "status.request";
/// The number of the last request for which the loop has finished a round.
pub const SERVED: &str = "status.served";
/// Set until the loop has checked the source's login, cluster id and rights.
pub const UNCHECKED: &str = "status.unchecked";

/// The most bytes of the items of one finding. The rest is counted.
pub const FINDING_BYTES_MAX: usize = 4096;
/// The most characters of an item.
const ITEM_CHARS_MAX: usize = 600;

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

            fn text(self) -> &'static str {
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
    ConfigsDenied "configs.denied" "the source denies DescribeConfigs (DESCRIBE_CONFIGS), so check the retention and \
        the cleanup policy of these topics yourself",
    ConfigsInvalid "configs.invalid" "these configs of the source are not valid here, and are not copied",
    GroupsDenied "groups.denied" "the source denies DESCRIBE on these groups, so their offsets are not copied",
    AclsUnavailable "acls.unavailable" "ACLs are not copied",
    AclsSkipped "acls.skipped" "these ACLs of the source are not copied",
    AclsRevoked "acls.revoked" "these ACLs were revoked in the source or added here, and are still in force",
    Rights "rights" "the source's user may lack rights",
}

impl Finding {
    /// Returns the finding as one line.
    pub fn describe(self, items: &Items) -> String {
        let more = if items.omitted > 0 { format!(" and {} more", items.omitted) } else { String::new() };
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
    let mut names = names.into_iter();
    let shown: Vec<_> = names.by_ref().take(SHOWN_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
