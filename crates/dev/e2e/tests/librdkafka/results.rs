//! The outcomes of tests, and the file in which those of Apache Kafka are recorded.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::{fmt, fs};

use anyhow::{Context, Result};
use ottla_e2e::artifacts;

/// Outcomes by the names of their tests.
pub type Results = BTreeMap<String, Outcome>;

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Outcome {
    /// The test has passed, with this number of subtests. The number is lower if a subtest skips itself.
    Passed { subtests: usize },
    /// The test has skipped itself, or all of its subtests have.
    Skipped,
    /// The test has returned without doing anything.
    Empty,
    /// The test has failed, crashed or timed out.
    Failed,
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Passed { subtests: 0 } => formatter.write_str("passed"),
            Outcome::Passed { subtests } => write!(formatter, "passed, subtests: {subtests}"),
            Outcome::Skipped => formatter.write_str("skipped"),
            Outcome::Empty => formatter.write_str("empty"),
            Outcome::Failed => formatter.write_str("failed"),
        }
    }
}

impl Outcome {
    fn parse(text: &str) -> Option<Outcome> {
        let subtests = text.rsplit(' ').next()?.parse().unwrap_or(0);
        let all = [Outcome::Passed { subtests }, Outcome::Skipped, Outcome::Empty, Outcome::Failed];
        all.into_iter().find(|outcome| outcome.to_string() == text)
    }
}

/// Returns the group protocol of the consumers in this run.
pub fn group_protocol() -> String {
    std::env::var("TEST_CONSUMER_GROUP_PROTOCOL").unwrap_or_else(|_| "classic".to_owned())
}

fn path() -> PathBuf {
    artifacts::crate_dir().join(format!("testdata/librdkafka/apache-kafka-{}.txt", group_protocol()))
}

/// Reads the recorded results. There are none before the first recording of a group protocol.
pub fn read() -> Result<Results> {
    let text = match fs::read_to_string(path()) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.with_context(|| format!("read {}", path().display()))?,
    };
    let parse = |line: &str| {
        let (name, outcome) = line.split_once(": ")?;
        Some((name.to_owned(), Outcome::parse(outcome)?))
    };
    text.lines()
        .map(|line| parse(line).with_context(|| format!("parse `{line}` in {}", path().display())))
        .collect()
}

pub fn write(results: &Results) -> Result<()> {
    let text: String = results.iter().map(|(name, outcome)| format!("{name}: {outcome}\n")).collect();
    fs::write(path(), text).with_context(|| format!("write {}", path().display()))
}
