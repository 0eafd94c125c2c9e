//! The test methods and their outcomes, with the lines in which workers report those and the store keeps them.

use anyhow::{Context, Result, bail};

/// The type of cluster for the tests that allow a choice.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, clap::ValueEnum)]
pub enum ClusterType {
    /// All tests, with separate controllers where a test allows them
    #[default]
    Separate,
    /// The tests that Apache Kafka also runs with nodes that have both roles
    Combined,
}

impl ClusterType {
    pub const ALL: [Self; 2] = [Self::Separate, Self::Combined];

    pub fn name(self) -> &'static str {
        match self {
            Self::Separate => "separate",
            Self::Combined => "combined",
        }
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }
}

/// A test method as a JUnit selector: `package.Class#method(parameter types)`.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Method(pub String);

impl Method {
    /// Returns the name that reports show and patterns match: no parameters, and no `org.apache.kafka.`.
    pub fn name(&self) -> &str {
        let name = self.0.split_once('(').map_or(self.0.as_str(), |(name, _)| name);
        name.strip_prefix("org.apache.kafka.").unwrap_or(name)
    }
}

/// The first run of a method, or its repetition after a failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempt {
    First,
    Second,
}

impl Attempt {
    pub fn number(self) -> u8 {
        match self {
            Self::First => 1,
            Self::Second => 2,
        }
    }
}

/// What happened in a test, before the list of exceptions is applied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Status {
    Passed,
    Failed,
    /// The test needs something that a process cannot offer, starts no node, or is disabled.
    Unsupported,
    /// A node has panicked. No exception covers that.
    Panicked,
    /// The worker has died or has reported nothing. No exception covers that.
    Lost,
    /// The invocation belongs to a run with the other type of cluster.
    OtherCluster,
}

impl Status {
    const ALL: [Self; 6] =
        [Self::Passed, Self::Failed, Self::Unsupported, Self::Panicked, Self::Lost, Self::OtherCluster];

    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Unsupported => "unsupported",
            Self::Panicked => "panicked",
            Self::Lost => "lost",
            Self::OtherCluster => "other-cluster",
        }
    }
}

/// The invocation that stands for a method or its class as a whole. It has an outcome only if it does not pass.
pub const WHOLE_METHOD: u32 = 0;

/// The outcome of one test, which is one invocation of a method.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Outcome {
    pub method: Method,
    pub attempt: Attempt,
    /// JUnit's number of the invocation, from 1, or [`WHOLE_METHOD`].
    pub invocation: u32,
    pub status: Status,
    pub duration_ms: u64,
    pub message: String,
}

impl Outcome {
    pub fn lost(method: &Method, attempt: Attempt, message: &str) -> Self {
        let (method, message) = (method.clone(), message.replace(char::is_control, " "));
        Self { method, attempt, invocation: WHOLE_METHOD, status: Status::Lost, duration_ms: 0, message }
    }

    /// Parses a worker's line: the invocation, the status, the milliseconds and the message.
    pub fn parse_reported(method: &Method, attempt: Attempt, line: &str) -> Result<Self> {
        let [invocation, status, duration_ms, message] = line.splitn(4, '\t').collect::<Vec<_>>()[..] else {
            bail!("an outcome needs four fields: {line:?}");
        };
        let known = Status::ALL.into_iter().find(|it| it.name() == status);
        Ok(Self {
            method: method.clone(),
            attempt,
            invocation: invocation.parse().with_context(|| format!("invalid invocation in {line:?}"))?,
            status: known.with_context(|| format!("unknown status in {line:?}"))?,
            duration_ms: duration_ms.parse().with_context(|| format!("invalid duration in {line:?}"))?,
            message: message.to_owned(),
        })
    }

    /// Parses a line that [`Self::to_stored`] has returned.
    pub fn parse_stored(line: &str) -> Result<Self> {
        let (method, attempt, reported) = match line.splitn(3, '\t').collect::<Vec<_>>()[..] {
            [method, "1", reported] => (method, Attempt::First, reported),
            [method, "2", reported] => (method, Attempt::Second, reported),
            _ => bail!("a stored outcome starts with a method and an attempt: {line:?}"),
        };
        Self::parse_reported(&Method(method.to_owned()), attempt, reported)
    }

    /// Returns the method, the attempt and the fields of a worker's line, separated by tabs.
    pub fn to_stored(&self) -> String {
        let Self { method: Method(method), attempt, invocation, status, duration_ms, message } = self;
        format!("{method}\t{}\t{invocation}\t{}\t{duration_ms}\t{message}", attempt.number(), status.name())
    }

    /// Returns `Class#method[invocation]`.
    pub fn test_name(&self) -> String {
        format!("{}[{}]", self.method.name(), self.invocation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_outcome_is_unchanged_after_it_is_stored() {
        let method = Method("org.apache.kafka.tools.ATest#run(java.lang.String)".to_owned());
        for line in ["2\tfailed\t1500\texpected: <1>", "2\tpassed\t7\t"] {
            let outcome = Outcome::parse_reported(&method, Attempt::Second, line).unwrap();
            assert_eq!(outcome.test_name(), "tools.ATest#run[2]");
            assert_eq!(Outcome::parse_stored(&outcome.to_stored()).unwrap(), outcome);
        }
    }

    #[test]
    fn incomplete_or_unknown_line_is_rejected() {
        for line in ["A#b()\t1\t1\tpassed", "A#b()\t3\t1\tpassed\t7\t", "A#b()\t1\t1\tfine\t7\t"] {
            assert!(Outcome::parse_stored(line).is_err(), "{line}");
        }
    }
}
