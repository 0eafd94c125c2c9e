//! Parses the list of the tests that do not pass. The file's first lines describe its format.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;

use super::outcome::{ClusterType, Method};
use crate::command;

/// The list's path in the repository.
pub const PATH: &str = "crates/dev/e2e/apache/tests/exceptions.txt";
/// Separates an entry's pattern for the test from that for the message.
const MESSAGE_SEPARATOR: &str = " => ";

/// The list of exceptions.
#[derive(Debug, Default)]
pub struct Exceptions {
    entries: Vec<Entry>,
    /// Has a value for every type of cluster.
    passes_min: BTreeMap<ClusterType, usize>,
}

/// The kind of reason for which a test does not pass.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kind {
    Skipped,
    NotApplicable,
    /// A difference by design, with the start of its row in `docs/compatibility.md`.
    Design {
        row: String,
    },
    Racy,
}

/// One pattern of the list.
#[derive(Debug)]
pub struct Entry {
    pub line_number: usize,
    pub text: String,
    pub kind: Kind,
    /// The only type of cluster to which the entry applies, if it is limited to one.
    cluster: Option<ClusterType>,
    test: Regex,
    message: Option<Regex>,
}

impl Exceptions {
    pub fn load() -> Result<Self> {
        let text =
            std::fs::read_to_string(command::root().join(PATH)).with_context(|| format!("read {PATH}"))?;
        Self::parse(&text).context(PATH)
    }

    pub fn parse(text: &str) -> Result<Self> {
        let (mut exceptions, mut paragraph) = (Self::default(), None);
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() {
                paragraph = None;
            } else if !line.starts_with('#') {
                exceptions
                    .parse_line(number, line, &mut paragraph)
                    .with_context(|| format!("line {number}"))?;
            }
        }
        for cluster in ClusterType::ALL {
            ensure!(exceptions.passes_min.contains_key(&cluster), "`minimum {}:` is missing", cluster.name());
        }
        Ok(exceptions)
    }

    /// Parses a line. `paragraph` is the kind that the current paragraph has stated.
    fn parse_line(&mut self, number: usize, line: &str, paragraph: &mut Option<Kind>) -> Result<()> {
        let (key, value) = line.split_once(": ").context("expected `key: value`")?;
        match key {
            "skipped" => *paragraph = Some(Kind::Skipped),
            "not applicable" => *paragraph = Some(Kind::NotApplicable),
            "racy" => *paragraph = Some(Kind::Racy),
            "different by design" => *paragraph = Some(Kind::Design { row: String::new() }),
            "row" => match paragraph {
                Some(Kind::Design { row }) => value.clone_into(row),
                _ => bail!("only a difference by design has a row"),
            },
            "test" | "separate" | "combined" => {
                let kind =
                    paragraph.clone().context("the paragraph must start with a kind and its reason")?;
                self.entries.push(Entry::parse(number, value, kind, ClusterType::parse(key))?);
            }
            _ => {
                let cluster = key.strip_prefix("minimum ").and_then(ClusterType::parse);
                let cluster = cluster.with_context(|| format!("unknown key `{key}`"))?;
                let previous = self.passes_min.insert(cluster, value.parse().context("expected a number")?);
                ensure!(previous.is_none(), "`{key}:` is given twice");
            }
        }
        Ok(())
    }

    /// Returns how many tests must pass in a whole run.
    pub fn passes_min(&self, cluster: ClusterType) -> usize {
        self.passes_min[&cluster]
    }

    pub fn for_cluster(&self, cluster: ClusterType) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.cluster.is_none_or(|only| only == cluster))
    }

    pub fn skips(&self, method: &Method, cluster: ClusterType) -> bool {
        self.for_cluster(cluster)
            .any(|entry| entry.kind == Kind::Skipped && entry.matches_test(method.name()))
    }
}

impl Entry {
    fn parse(line_number: usize, text: &str, kind: Kind, cluster: Option<ClusterType>) -> Result<Self> {
        let (test, message) = match text.split_once(MESSAGE_SEPARATOR) {
            Some((test, message)) => (test, Some(Regex::new(message)?)),
            None => (text, None),
        };
        ensure!(kind != Kind::Skipped || message.is_none(), "a skipped test has no message");
        let lacks_row = matches!(&kind, Kind::Design { row } if row.is_empty());
        ensure!(!lacks_row, "a difference by design needs `row:` before its tests");
        Ok(Self { line_number, text: text.to_owned(), kind, cluster, test: Regex::new(test)?, message })
    }

    pub fn matches_test(&self, name: &str) -> bool {
        self.test.is_match(name)
    }

    pub fn matches_message(&self, message: &str) -> bool {
        self.message.as_ref().is_none_or(|pattern| pattern.is_match(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMUMS: &str = "minimum separate: 2\nminimum combined: 1\n\n";

    #[test]
    fn each_difference_by_design_has_its_row_in_the_compatibility_page() {
        let page = std::fs::read_to_string(command::root().join("docs/compatibility.md")).unwrap();
        for entry in Exceptions::load().unwrap().entries {
            if let Kind::Design { row } = &entry.kind {
                let exists = page.lines().any(|line| line.starts_with(&format!("| {row}")));
                assert!(exists, "{PATH}:{}: no row starts with {row:?}", entry.line_number);
            }
        }
    }

    #[test]
    fn entry_with_a_type_of_cluster_applies_only_to_that_type() {
        let exceptions = Exceptions::parse(&format!("{MINIMUMS}skipped: why\ncombined: ATest#")).unwrap();
        let method = Method("ATest#run()".to_owned());
        assert_eq!(ClusterType::ALL.map(|cluster| exceptions.skips(&method, cluster)), [false, true]);
        assert_eq!(ClusterType::ALL.map(|cluster| exceptions.passes_min(cluster)), [2, 1]);
    }

    #[test]
    fn malformed_list_is_rejected_with_the_cause() {
        for (text, expected) in [
            ("test: A", "must start with a kind"),
            ("racy: why\n\ntest: A", "must start with a kind"),
            ("racy:\ntest: A", "expected `key: value`"),
            ("racy: why\ntests: A", "unknown key"),
            ("racy: why\nrow: Metadata", "only a difference by design"),
            ("racy: why\ntest: (", "unclosed group"),
            ("different by design: why\ntest: A", "needs `row:`"),
            ("skipped: why\ntest: A => b", "has no message"),
            ("minimum combined: 3", "given twice"),
        ] {
            let error = format!("{:#}", Exceptions::parse(&format!("{MINIMUMS}{text}")).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(Exceptions::parse("minimum separate: 2").is_err());
    }
}
