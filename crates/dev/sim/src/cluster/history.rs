//! The history of a run: every record that clients have sent, and where they have seen it.
//!
//! An acknowledgement or a fetch fixes the offset of a record. From then on, the record must be at that offset in every
//! response that covers it, and no other record may be there. It may be missing only for one of the recorded `causes`.
//! `outcomes` checks the transactions.

mod causes;
mod outcomes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

pub use self::causes::{Cause, Causes, Loss, Policy};
use ottla_tier::METADATA_TOPIC;

use self::outcomes::Transaction;
use super::allowances::Allowance;
use super::batches::{Fetched, Outcome};
use super::findings::{Event, Findings};
use super::session::Partition;
use super::topics::STATE_TOPIC;

/// An index into the history's transactions. It is also the offset that the transaction commits for its group.
pub type TransactionNumber = usize;
/// An index into the history's records. The record carries it.
pub type RecordNumber = usize;

#[derive(Debug, Default)]
pub struct History {
    records: Vec<Record>,
    /// The records whose offsets are known.
    logs: BTreeMap<(Partition, i64), RecordNumber>,
    /// The records of each key in a compacted partition.
    versions: BTreeMap<(Partition, u32), Vec<RecordNumber>>,
    transactions: Vec<Transaction>,
    /// By slot: the number of the newest instance that has initialized its transactional id.
    instances: BTreeMap<usize, usize>,
    pub causes: Causes,
    pub findings: Findings,
}

/// What a producer has put into a record.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    pub partition: Partition,
    pub key: u32,
    pub is_tombstone: bool,
    pub timestamp: i64,
    pub transaction: Option<TransactionNumber>,
}

#[derive(Debug)]
struct Record {
    content: Content,
    /// The size of the batch that this record ends, or 0.
    batch_bytes: i64,
    offset: Option<i64>,
    /// The outcome that the first fetch of the record showed.
    outcome: Option<Outcome>,
    /// Whether the record has been lost or repeated for a valid cause, so that it may be anywhere or nowhere.
    is_untracked: bool,
}

impl History {
    /// Reports a violation.
    pub fn fail(&mut self, violation: String) {
        self.findings.journal.fail(violation);
    }

    /// Reports a violation, unless one of these topics has lost records.
    pub fn fail_unless_lost(&mut self, topics: &[&str], violation: String) {
        if !self.excuses(topics, &violation) {
            self.fail(violation);
        }
    }

    /// Returns whether one of these topics has lost records, which explains `symptom`.
    pub fn excuses(&mut self, topics: &[&str], symptom: &str) -> bool {
        let Some(loss) = self.causes.loss_in(topics) else { return false };
        self.causes.require_report(&loss, symptom);
        self.allow(Allowance::LostState);
        true
    }

    /// Returns whether one of these topics may have lost records, so that a wait may not end. A wait that has not ended
    /// yet is no evidence of the loss, so this requires no report.
    pub fn may_stall(&mut self, topics: &[&str]) -> bool {
        self.causes.loss_in(topics).inspect(|_| self.allow(Allowance::LostState)).is_some()
    }

    pub fn note(&mut self, line: String) {
        self.findings.journal.note(line);
    }

    pub fn count(&mut self, event: Event) {
        self.findings.events.count(event, 1);
    }

    pub fn allow(&mut self, allowance: Allowance) {
        self.findings.allowances.count(allowance, 1);
    }

    /// Returns the number that the next record gets.
    pub fn next_number(&self) -> RecordNumber {
        self.records.len()
    }

    /// Returns whether any record has been created for a partition.
    pub fn has_records(&self, partition: Partition) -> bool {
        self.records.iter().any(|record| record.content.partition == partition)
    }

    /// Registers a record before it is sent.
    pub fn add(&mut self, content: Content) -> RecordNumber {
        let number = self.records.len();
        self.records.push(Record {
            content,
            batch_bytes: 0,
            offset: None,
            outcome: None,
            is_untracked: false,
        });
        if self.causes.policy(content.partition).is_compacted {
            self.versions.entry((content.partition, content.key)).or_default().push(number);
        }
        number
    }

    /// Records the size of the batch that ends with the last added record.
    pub fn end_batch(&mut self, bytes: usize) {
        self.records.last_mut().expect("a batch has a record").batch_bytes = bytes as i64;
    }

    pub fn content(&self, number: RecordNumber) -> Option<Content> {
        Some(self.records.get(number)?.content)
    }

    pub fn offset_of(&self, number: RecordNumber) -> Option<i64> {
        self.records[number].offset
    }

    /// Returns the known records at these offsets.
    pub fn known(&self, partition: Partition, offsets: Range<i64>) -> Vec<(i64, RecordNumber)> {
        let range = (partition, offsets.start)..(partition, offsets.end.max(offsets.start));
        self.logs.range(range).map(|((_, offset), number)| (*offset, *number)).collect()
    }

    /// Returns the offset after the last known record.
    pub fn end(&self, partition: Partition) -> i64 {
        let last = self.logs.range((partition, 0)..(partition, i64::MAX)).next_back();
        last.map_or(0, |((_, offset), _)| offset + 1)
    }

    /// Records that the present records at these offsets may be missing from now on.
    pub fn add_loss(&mut self, partition: Partition, offsets: Range<i64>, cause: Cause) {
        self.note(format!("{partition} may lose the offsets {offsets:?}: {cause:?}"));
        self.causes.losses.push(Loss { partition, offsets, records_before: self.records.len(), cause });
    }

    /// Records that an operator deletes these offsets, also for records that do not exist yet.
    pub fn add_deletion(&mut self, partition: Partition, offsets: Range<i64>) {
        self.note(format!("the offsets {offsets:?} of {partition} are to be deleted"));
        self.causes.losses.push(Loss {
            partition,
            offsets,
            records_before: usize::MAX,
            cause: Cause::Deletion,
        });
    }

    /// Records the offset of a record. No record may have two offsets, and no offset two records.
    pub fn locate(&mut self, number: RecordNumber, partition: Partition, offset: i64) {
        let Some(record) = self.records.get(number).filter(|it| it.content.partition == partition) else {
            return self.fail(format!("offset {offset} of {partition} has a record that was not sent there"));
        };
        if record.is_untracked || record.offset == Some(offset) {
            return;
        } else if let Some(earlier) = record.offset {
            return self.check_repetition(number, partition, [earlier, offset]);
        }
        if let Some(&stored) = self.logs.get(&(partition, offset)) {
            let evidence =
                format!("offset {offset} of {partition} has both record {stored} and record {number}");
            // A lost object does not free its offsets.
            let is_kept = self
                .causes
                .loss_of(partition, offset, stored)
                .is_some_and(|it| it.cause == Cause::LostObject);
            if is_kept && self.may_pass_for_retry(number, &evidence) {
                return self.untrack(number);
            }
            // A deposed leader can show the lost record after its successor has shown the new one.
            if self.is_lost(stored, offset, &evidence) || self.is_forgotten(stored, offset, &evidence) {
                self.untrack(stored);
            } else if self.is_lost(number, offset, &evidence) || self.may_pass_for_retry(number, &evidence) {
                return self.untrack(number);
            } else {
                return self.fail(evidence);
            }
        }
        self.records[number].offset = Some(offset);
        self.logs.insert((partition, offset), number);
    }

    fn check_repetition(&mut self, number: RecordNumber, partition: Partition, offsets: [i64; 2]) {
        let evidence = format!("record {number} is at the offsets {offsets:?} of {partition}");
        if self.has_expired(number) {
            self.allow(Allowance::Expiry);
        } else if offsets.iter().any(|offset| self.is_deletable(number, *offset).is_some()) {
            self.allow(Allowance::RetryOfDeletedBatch);
        } else if !offsets.iter().any(|offset| self.is_lost(number, *offset, &evidence)) {
            return self.fail(evidence);
        }
        self.untrack(number);
    }

    /// Returns whether a broker may have forgotten the producer of a record.
    pub fn has_expired(&self, number: RecordNumber) -> bool {
        let age = self.causes.age_max(self.records[number].content.timestamp);
        self.causes.producer_expiry_ms.is_some_and(|ms| age >= ms)
    }

    fn untrack(&mut self, number: RecordNumber) {
        let record = &mut self.records[number];
        record.is_untracked = true;
        if let Some(offset) = record.offset.take() {
            self.logs.remove(&(record.content.partition, offset));
        }
    }

    /// Returns whether a loss covers a record at an offset, and counts its allowance.
    fn is_lost(&mut self, number: RecordNumber, offset: i64, evidence: &str) -> bool {
        let Some(loss) = self.causes.loss_of(self.records[number].content.partition, offset, number) else {
            return false;
        };
        self.causes.require_report(&loss, evidence);
        self.allow(loss.cause.allowance());
        true
    }

    /// Returns whether a partition may have restarted below a record that it had only in the tier. That takes the loss
    /// of its local log, and a tier that has expired or has lost its metadata.
    fn is_forgotten(&mut self, number: RecordNumber, offset: i64, evidence: &str) -> bool {
        let has_no_tier =
            self.is_deletable(number, offset).is_some() || self.causes.loss_in(&[METADATA_TOPIC]).is_some();
        let later = self
            .causes
            .losses_of(self.records[number].content.partition)
            .filter(|it| number < it.records_before && it.cause <= Cause::LostDisk);
        let Some(loss) = later.min_by_key(|it| it.cause).cloned().filter(|_| has_no_tier) else {
            return false;
        };
        self.causes.require_report(&loss, evidence);
        self.allow(loss.cause.allowance());
        true
    }

    /// Returns whether a coordinator may have given out an epoch again, so that a new batch passes for an old one.
    fn may_pass_for_retry(&mut self, number: RecordNumber, evidence: &str) -> bool {
        self.records[number].content.transaction.is_some() && self.excuses(&[STATE_TOPIC], evidence)
    }

    /// Returns why the cluster may have deleted a record at an offset on purpose.
    pub fn is_deletable(&self, number: RecordNumber, offset: i64) -> Option<Allowance> {
        let content = self.records[number].content;
        let policy = self.causes.policy(content.partition);
        if self.causes.is_deleted(content.partition, offset, number) {
            Some(Allowance::Deletion)
        } else if policy.retention_ms.is_some_and(|ms| self.causes.age_max(content.timestamp) >= ms)
            || policy
                .retention_bytes
                .is_some_and(|bytes| self.bytes_after(content.partition, offset) >= bytes)
        {
            Some(Allowance::Retention)
        } else {
            (policy.is_compacted && self.is_obsolete(number, offset)).then_some(Allowance::Compaction)
        }
    }

    /// Returns the most bytes that a replica can have had after an offset.
    fn bytes_after(&self, partition: Partition, offset: i64) -> i64 {
        const MARKER_BYTES: i64 = 78;
        /// Each producer may have ended a transaction since the log's end was last observed.
        const UNOBSERVED_MARKERS: i64 = 3;
        let (mut bytes, mut markers) = (0, self.causes.log_end(partition) - offset - 1 + UNOBSERVED_MARKERS);
        for record in self.records.iter().filter(|it| it.content.partition == partition) {
            if record.offset.is_none_or(|own| own > offset) {
                bytes += record.batch_bytes * if record.is_untracked { 2 } else { 1 };
                markers -= i64::from(record.offset.is_some());
            }
        }

        bytes + markers.max(0) * MARKER_BYTES
    }

    /// Returns whether the cleaner may remove a record.
    fn is_obsolete(&self, number: RecordNumber, offset: i64) -> bool {
        let content = self.records[number].content;
        let may_replace = |other: &RecordNumber| {
            let is_later = self.records[*other].offset.is_none_or(|other| other > offset);
            *other != number && is_later && self.may_have(*other, Outcome::Committed)
        };
        content.is_tombstone
            || self.may_have(number, Outcome::Aborted)
            || self.versions[&(content.partition, content.key)].iter().any(may_replace)
    }

    /// Returns the first of these offsets whose record has no cause to be missing.
    pub fn first_required(&self, partition: Partition, offsets: Range<i64>) -> Option<i64> {
        let is_required = |&(offset, number): &(i64, RecordNumber)| {
            self.is_deletable(number, offset).is_none()
                && self.causes.loss_of(partition, offset, number).is_none()
        };
        self.known(partition, offsets).into_iter().find(is_required).map(|(offset, _)| offset)
    }

    /// Checks that a cause exists for the absence of each known record at these offsets.
    pub fn check_absent(&mut self, partition: Partition, offsets: Range<i64>, evidence: fmt::Arguments<'_>) {
        for (offset, number) in self.known(partition, offsets) {
            if let Some(allowance) = self.is_deletable(number, offset) {
                self.allow(allowance);
                continue;
            }
            let evidence = format!("lost record: offset {offset} of {partition} is missing {evidence}");
            if !self.is_lost(number, offset, &evidence)
                && !self.is_forgotten(number, offset, &evidence)
                && !self.may_pass_for_retry(number, &evidence)
            {
                self.note(format!("record {number} is {:?}", self.records[number]));
                return self.fail(evidence);
            }
            self.untrack(number);
        }
    }

    /// Checks a fetch from `node` that covered `range` and returned `fetched`, in offset order.
    pub fn check_records(&mut self, node: i32, partition: Partition, range: Range<i64>, fetched: &[Fetched]) {
        let mut from = range.start;
        for it in fetched {
            if from < it.offset {
                self.check_absent(partition, from..it.offset, format_args!("from a fetch on host {node}"));
            }
            self.locate(it.record, partition, it.offset);
            from = it.offset + 1;
        }
        self.check_absent(partition, from..range.end, format_args!("from a fetch on host {node}"));
    }

    /// Checks that each key of a compacted replica ends with its latest record. `log` is all that it has below `end`.
    pub fn check_keys(&mut self, node: i32, partition: Partition, log: &[Fetched], end: i64) {
        let mut seen = BTreeSet::new();
        for it in log.iter().rev().filter(|it| it.outcome == Outcome::Committed) {
            let Some(content) = self.content(it.record).filter(|content| seen.insert(content.key)) else {
                continue;
            };
            let is_later = |other: &&RecordNumber| {
                self.records[**other].offset.is_some_and(|offset| (it.offset + 1..end).contains(&offset))
                    && !self.may_have(**other, Outcome::Aborted)
            };
            let mut versions = self.versions.get(&(partition, content.key)).into_iter().flatten();
            if let Some(later) = versions.find(is_later).filter(|_| !content.is_tombstone) {
                let violation = format!(
                    "a deleted key is back on host {node}: offset {} of {partition} was replaced by record {later}",
                    it.offset
                );
                return self.fail_unless_lost(&[partition.topic], violation);
            }
        }
    }
}
