//! How old each part of a broker's backup is, and why it is not being written.

use std::time::Duration;

use tokio::time::Instant;

use super::error::BackupError;

/// A part that has had no error is reported once it is out of date by two intervals plus this time.
const SLACK: Duration = Duration::from_secs(60);

/// The parts of a backup, which fail independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Image,
    LogStarts,
    GroupOffsets,
    Schemas,
    Heartbeat,
}

impl Part {
    pub const ALL: [Self; 5] =
        [Self::Image, Self::LogStarts, Self::GroupOffsets, Self::Schemas, Self::Heartbeat];

    pub fn name(self) -> &'static str {
        match self {
            Self::Image => "image",
            Self::LogStarts => "log_starts",
            Self::GroupOffsets => "group_offsets",
            Self::Schemas => "schemas",
            Self::Heartbeat => "heartbeat",
        }
    }
}

/// The state of all parts.
#[derive(Clone, Debug)]
pub struct BackupStatus {
    pub interval: Duration,
    parts: [PartStatus; Part::ALL.len()],
}

#[derive(Clone, Debug)]
struct PartStatus {
    /// When the store was last known to have the current content, or else when the broker started.
    current_at: Instant,
    has_failed: bool,
    /// The error to report. A first failure is not reported, unless it shows that the backup is not this cluster's.
    problem: Option<String>,
}

impl BackupStatus {
    pub(super) fn new(interval: Duration) -> Self {
        let part = PartStatus { current_at: Instant::now(), has_failed: false, problem: None };
        Self { interval, parts: Part::ALL.map(|_| part.clone()) }
    }

    /// Records an attempt that began at `began`. `Ok(false)` has left the part as it was.
    pub(super) fn record(&mut self, part: Part, began: Instant, result: Result<bool, &BackupError>) {
        let status = &mut self.parts[part as usize];
        match result {
            Ok(true) => *status = PartStatus { current_at: began, has_failed: false, problem: None },
            Ok(false) => (status.has_failed, status.problem) = (false, None),
            Err(error) => {
                let is_repeated = std::mem::replace(&mut status.has_failed, true);
                status.problem = (is_repeated || error.is_clash()).then(|| error.to_string());
            }
        }
    }

    pub fn age(&self, part: Part) -> Duration {
        self.parts[part as usize].current_at.elapsed()
    }

    /// Returns why the backup is not up to date.
    pub fn problem(&self) -> Option<String> {
        self.parts.iter().find_map(|it| it.problem.clone()).or_else(|| {
            let part = Part::ALL.into_iter().find(|part| self.age(*part) > 2 * self.interval + SLACK)?;
            Some(format!("its part {} was last up to date {} s ago", part.name(), self.age(part).as_secs()))
        })
    }
}
