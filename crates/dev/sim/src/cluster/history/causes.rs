//! The recorded causes for which a record may be missing.
//!
//! Retention and compaction follow from a topic's policy. Every other cause is a [`Loss`], which a fault or an
//! operator's request has added. A loss that an operator has not consented to must be reported by the end of the run.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::cluster::allowances::Allowance;
use crate::cluster::session::Partition;

#[derive(Debug, Default)]
pub struct Causes {
    pub policies: BTreeMap<&'static str, Policy>,
    pub losses: Vec<Loss>,
    /// The latest time that any broker's clock has shown.
    pub clock_max: i64,
    /// The most that a broker's clock has been behind. It stamps the records of some topics.
    pub clock_lag_max: i64,
    /// The highest end that any replica has had.
    pub log_ends: BTreeMap<Partition, i64>,
    /// `producer.id.expiration.ms`, if a run can reach it.
    pub producer_expiry_ms: Option<i64>,
    /// The offsets whose transactions an operator has allowed to get a guessed outcome.
    pub guessed: Vec<(Partition, Range<i64>)>,
    /// The first symptom of each loss that needs a report.
    pub unreported: BTreeMap<Partition, (Cause, String)>,
}

/// The configs by which a topic deletes records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    pub is_compacted: bool,
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<i64>,
}

/// Offsets at which the records that existed at some time may be missing.
#[derive(Clone, Debug)]
pub struct Loss {
    pub partition: Partition,
    pub offsets: Range<i64>,
    /// The number of the first record that was created later.
    pub records_before: usize,
    pub cause: Cause,
}

/// The reason for a loss. Those that need no report come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A deletion of records, a topic or a tier. The offsets are not used again.
    Deletion,
    Failover,
    UncleanElection,
    AcceptedLoss,
    /// The records were not synced, and their topic does not promise that.
    PowerFailure,
    /// A disk was replaced or given up, or a replica's directory was removed.
    LostDisk,
    Damage,
    LostObject,
}

impl Cause {
    pub fn needs_report(self) -> bool {
        self >= Self::LostDisk
    }

    pub fn allowance(self) -> Allowance {
        match self {
            Self::Deletion => Allowance::Deletion,
            Self::Failover => Allowance::Failover,
            Self::UncleanElection => Allowance::UncleanElection,
            Self::AcceptedLoss => Allowance::AcceptedLoss,
            Self::PowerFailure => Allowance::PowerFailure,
            Self::LostDisk | Self::Damage | Self::LostObject => Allowance::ReportedLoss,
        }
    }
}

impl Causes {
    pub fn policy(&self, partition: Partition) -> Policy {
        self.policies.get(partition.topic).copied().unwrap_or_default()
    }

    pub fn log_end(&self, partition: Partition) -> i64 {
        self.log_ends.get(&partition).copied().unwrap_or(0)
    }

    /// Returns the highest age that a broker can have seen in a record that was created at this time.
    pub fn age_max(&self, created_at: i64) -> i64 {
        self.clock_max + self.clock_lag_max - created_at
    }

    pub fn is_deleted(&self, partition: Partition, offset: i64, record: usize) -> bool {
        self.losses.iter().any(|it| it.cause == Cause::Deletion && it.covers(partition, offset, record))
    }

    /// Returns the losses of a partition that are no deletions.
    pub fn losses_of(&self, partition: Partition) -> impl Iterator<Item = &Loss> {
        self.losses.iter().filter(move |it| it.partition == partition && it.cause != Cause::Deletion)
    }

    /// Returns the most harmless loss that covers a record at an offset.
    pub fn loss_of(&self, partition: Partition, offset: i64, record: usize) -> Option<Loss> {
        let covering = self.losses_of(partition).filter(|it| it.covers(partition, offset, record));
        covering.min_by_key(|it| it.cause).cloned()
    }

    /// Returns the most harmless loss in any of these topics.
    pub fn loss_in(&self, topics: &[&str]) -> Option<Loss> {
        let is_wanted = |it: &&Loss| it.cause != Cause::Deletion && topics.contains(&it.partition.topic);
        self.losses.iter().filter(is_wanted).min_by_key(|it| it.cause).cloned()
    }

    pub fn has_lost(&self, partition: Partition) -> bool {
        self.losses_of(partition).next().is_some()
    }

    /// Records the symptom of a loss, unless the loss needs no report.
    pub fn require_report(&mut self, loss: &Loss, symptom: &str) {
        if loss.cause.needs_report() {
            self.unreported.entry(loss.partition).or_insert_with(|| (loss.cause, symptom.to_owned()));
        }
    }
}

impl Loss {
    fn covers(&self, partition: Partition, offset: i64, record: usize) -> bool {
        self.partition == partition && self.offsets.contains(&offset) && record < self.records_before
    }
}
