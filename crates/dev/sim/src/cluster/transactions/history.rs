//! The checker: everything that clients have sent and received, and the outcome that follows for each transaction.
//!
//! A response is evidence of an outcome. An acknowledged commit, a visible record and a stable offset prove a commit.
//! A record that consumers must skip, or an offset that is neither pending nor committed, proves an abort. Aborted
//! reads, lost commits and torn transactions all appear as contradicting evidence. Evidence of a commit that the
//! producer has not requested is a read of an open transaction.
//!
//! The original protocol cannot tell a late `EndTxn` from that of the next transaction (KAFKA-17754). For a transaction
//! that such a request could end, the checker demands only that all consumers agree on each record. Version 2 has no
//! such exemption.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use super::counts::{Counts, Event};
use super::{COMPACTED, PRODUCERS};
use crate::cluster::journal::Journal;
use crate::cluster::session::Partition;

/// An index into the history's transactions. It is also the offset that the transaction commits for its group.
pub type TransactionNumber = usize;
/// An index into the history's records. It is also the record's value.
pub type RecordNumber = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Aborted,
}

#[derive(Debug, Default)]
pub struct History {
    transactions: Vec<Transaction>,
    records: Vec<Record>,
    /// The records whose offsets are known from an acknowledgement or a fetch.
    logs: BTreeMap<(Partition, i64), RecordNumber>,
    /// By slot: the number of the newest instance that has initialized its transactional id.
    instances: [usize; PRODUCERS + 1],
    /// By slot: the number of acknowledged commits.
    commits: [usize; PRODUCERS],
    pub counts: Counts,
    pub journal: Journal,
}

#[derive(Debug)]
struct Transaction {
    slot: usize,
    /// Whether an EndTxn request of an earlier transaction with the same epoch may still arrive. The original protocol
    /// cannot tell the two apart (KAFKA-17754), so only the agreement of all consumers on each record is checked.
    is_exposed: bool,
    is_commit_requested: bool,
    is_offset_acknowledged: bool,
    /// The outcome, and the first evidence of it.
    outcome: Option<(Outcome, String)>,
}

#[derive(Debug)]
struct Record {
    transaction: TransactionNumber,
    partition: Partition,
    key: u8,
    offset: Option<i64>,
    /// The outcome that the first fetch of the record showed.
    outcome: Option<Outcome>,
}

/// A record in a fetch response, with the outcome that a read-committed consumer derives for it.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub offset: i64,
    pub record: RecordNumber,
    pub outcome: Outcome,
}

impl History {
    pub fn fail(&mut self, violation: String) {
        self.journal.fail(violation);
    }

    pub fn note(&mut self, line: String) {
        self.journal.note(line);
    }

    pub fn count(&mut self, event: Event) {
        self.counts.count(event, 1);
    }

    pub fn commits(&self) -> [usize; PRODUCERS] {
        self.commits
    }

    /// Records that a new instance has initialized the transactional id of a slot, and returns its number. Earlier
    /// instances can no longer start a commit.
    pub fn fence(&mut self, slot: usize) -> usize {
        for number in 0..self.transactions.len() {
            let transaction = &self.transactions[number];
            if transaction.slot == slot && !transaction.is_commit_requested {
                self.prove(number, Outcome::Aborted, format_args!("its producer was fenced"));
            }
        }
        self.instances[slot] += 1;
        self.instances[slot]
    }

    pub fn begin(&mut self, slot: usize, instance: usize, is_exposed: bool) -> TransactionNumber {
        let number = self.transactions.len();
        self.transactions.push(Transaction {
            slot,
            is_exposed,
            is_commit_requested: false,
            is_offset_acknowledged: false,
            outcome: None,
        });
        if is_exposed {
            self.count(Event::Exposed);
        }
        if instance < self.instances[slot] {
            self.prove(number, Outcome::Aborted, format_args!("its producer was fenced"));
        }
        number
    }

    pub fn add_record(
        &mut self,
        transaction: TransactionNumber,
        partition: Partition,
        key: u8,
    ) -> RecordNumber {
        self.records.push(Record { transaction, partition, key, offset: None, outcome: None });
        self.records.len() - 1
    }

    /// Records the offset of a record. No record may have two offsets, and no offset two records.
    pub fn locate(&mut self, number: RecordNumber, partition: Partition, offset: i64) {
        let record = &mut self.records[number];
        let known = (record.partition, *record.offset.get_or_insert(offset));
        let stored = *self.logs.entry((partition, offset)).or_insert(number);
        if known != (partition, offset) {
            self.fail(format!(
                "record {number} is at offset {} of {} and at offset {offset} of {partition}",
                known.1, known.0
            ));
        } else if stored != number {
            self.fail(format!("offset {offset} of {partition} has both record {stored} and record {number}"));
        }
    }

    pub fn acknowledge_offset(&mut self, number: TransactionNumber) {
        self.transactions[number].is_offset_acknowledged = true;
    }

    pub fn request_commit(&mut self, number: TransactionNumber) {
        self.transactions[number].is_commit_requested = true;
    }

    pub fn acknowledge_commit(&mut self, number: TransactionNumber) {
        self.commits[self.transactions[number].slot] += 1;
        self.prove(number, Outcome::Committed, format_args!("its commit was acknowledged"));
    }

    /// Records evidence of a transaction's outcome, and checks it against earlier evidence.
    pub fn prove(&mut self, number: TransactionNumber, outcome: Outcome, evidence: fmt::Arguments<'_>) {
        let transaction = &mut self.transactions[number];
        let violation = match &transaction.outcome {
            _ if transaction.is_exposed => return,
            Some((known, _)) if *known == outcome => return,
            Some((Outcome::Committed, earlier)) => format!("lost commit: {earlier}, but {evidence}"),
            Some((Outcome::Aborted, earlier)) => format!("aborted but committed: {earlier}, but {evidence}"),
            None if outcome == Outcome::Committed && !transaction.is_commit_requested => {
                format!("read while open: no commit was requested, but {evidence}")
            }
            None => {
                transaction.outcome = Some((outcome, evidence.to_string()));
                return;
            }
        };
        self.fail(format!("transaction {number}: {violation}"));
    }

    /// Checks a read-committed fetch from `node` that covered `range` and returned `fetched`, in offset order.
    pub fn check_fetch(&mut self, node: i32, partition: Partition, range: Range<i64>, fetched: &[Fetched]) {
        for &Fetched { offset, record, outcome } in fetched {
            if record >= self.records.len() {
                return self
                    .fail(format!("offset {offset} of {partition} has a record that no producer sent"));
            }
            self.locate(record, partition, offset);
            let (event, state) = match outcome {
                Outcome::Committed => (Event::CommittedRecordRead, "visible"),
                Outcome::Aborted => (Event::AbortedRecordSkipped, "aborted"),
            };
            self.count(event);
            let evidence = format_args!("offset {offset} of {partition} is {state} on host {node}");
            self.prove(self.records[record].transaction, outcome, evidence);
            if *self.records[record].outcome.get_or_insert(outcome) != outcome {
                self.fail(format!("consumers disagree: {evidence}, unlike in an earlier fetch"));
            }
        }
        let covered = self.logs.range((partition, range.start)..(partition, range.end));
        let missing: Vec<(i64, RecordNumber)> = covered
            .map(|((_, offset), record)| (*offset, *record))
            .filter(|(offset, _)| fetched.binary_search_by_key(offset, |found| found.offset).is_err())
            .collect();
        for (offset, record) in missing {
            let evidence =
                format_args!("offset {offset} of {partition} is missing from a fetch on host {node}");
            if partition != COMPACTED {
                return self.fail(format!("lost record: {evidence}"));
            }
            self.count(Event::CompactedRecord);
            if !self.may_be_replaced(offset, self.records[record].key) {
                self.prove(self.records[record].transaction, Outcome::Aborted, evidence);
            }
        }
    }

    /// Returns whether the compacted partition has a later record with this key that may be committed.
    fn may_be_replaced(&self, offset: i64, key: u8) -> bool {
        self.logs.range((COMPACTED, offset + 1)..(COMPACTED, i64::MAX)).any(|(_, record)| {
            let record = &self.records[*record];
            let Transaction { is_commit_requested, outcome, .. } = &self.transactions[record.transaction];
            record.key == key && *is_commit_requested && !matches!(outcome, Some((Outcome::Aborted, _)))
        })
    }

    /// Returns the transactions of a slot whose TxnOffsetCommit has been acknowledged.
    pub fn acknowledged_offsets(&self, slot: usize) -> Vec<TransactionNumber> {
        let is_wanted = |number: &usize| {
            self.transactions[*number].slot == slot && self.transactions[*number].is_offset_acknowledged
        };
        (0..self.transactions.len()).filter(is_wanted).collect()
    }

    /// Checks the result of an OffsetFetch with `require_stable`, which was sent after the offsets in `acknowledged`.
    pub fn check_stable_offset(&mut self, slot: usize, offset: i64, acknowledged: &[TransactionNumber]) {
        self.count(Event::StableOffset);
        let evidence = format_args!("the stable offset of slot {slot} is {offset}");
        if offset != -1 {
            if !self.acknowledged_offsets(slot).contains(&(offset as usize)) {
                return self.fail(format!("{evidence}, which was never acknowledged"));
            }
            self.prove(offset as usize, Outcome::Committed, evidence);
        }
        for &later in acknowledged.iter().filter(|number| **number as i64 > offset) {
            self.prove(later, Outcome::Aborted, evidence);
        }
    }
}
