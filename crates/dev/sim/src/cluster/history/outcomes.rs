//! The outcome that follows for each transaction from the responses that clients have received.
//!
//! A response is evidence of an outcome. An acknowledged commit, a visible record and a stable offset prove a commit.
//! A record that consumers must skip, or an offset that is neither pending nor committed, proves an abort. Aborted
//! reads, lost commits and torn transactions all appear as contradicting evidence. Evidence of a commit that the
//! producer has not requested is a read of an open transaction.

use std::fmt;

use super::causes::{Cause, Loss};
use super::{History, RecordNumber, TransactionNumber};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::{Fetched, Outcome};
use crate::cluster::findings::Event;
use crate::cluster::session::Partition;
use crate::cluster::topics::{OFFSETS_TOPIC, STATE_TOPIC};

#[derive(Debug)]
pub(super) struct Transaction {
    slot: usize,
    /// Whether an EndTxn request of an earlier transaction with the same epoch may still arrive. Only the agreement of
    /// all consumers on each record is checked then.
    is_exposed: bool,
    is_commit_requested: bool,
    is_offset_acknowledged: bool,
    /// The outcome, and the first evidence of it.
    outcome: Option<(Outcome, String)>,
}

impl History {
    /// Records that a new instance has initialized the transactional id of a slot, and returns its number. Earlier
    /// instances can no longer start a commit.
    pub fn fence(&mut self, slot: usize) -> usize {
        for number in 0..self.transactions.len() {
            let transaction = &self.transactions[number];
            if transaction.slot == slot && !transaction.is_commit_requested {
                self.prove(number, Outcome::Aborted, format_args!("its producer was fenced"));
            }
        }
        *self.instances.entry(slot).and_modify(|newest| *newest += 1).or_insert(1)
    }

    pub fn begin(&mut self, slot: usize, instance: usize, is_exposed: bool) -> TransactionNumber {
        let number = self.transactions.len();
        let (is_commit_requested, is_offset_acknowledged, outcome) = (false, false, None);
        self.transactions.push(Transaction {
            slot,
            is_exposed,
            is_commit_requested,
            is_offset_acknowledged,
            outcome,
        });
        if is_exposed {
            self.allow(Allowance::LateEndTxn);
        }
        if self.instances.get(&slot).is_some_and(|newest| instance < *newest) {
            self.prove(number, Outcome::Aborted, format_args!("its producer was fenced"));
        }
        number
    }

    pub fn acknowledge_offset(&mut self, number: TransactionNumber) {
        self.transactions[number].is_offset_acknowledged = true;
    }

    pub fn request_commit(&mut self, number: TransactionNumber) {
        self.transactions[number].is_commit_requested = true;
    }

    /// Records evidence of a transaction's outcome, and checks it against earlier evidence.
    pub fn prove(&mut self, number: TransactionNumber, outcome: Outcome, evidence: fmt::Arguments<'_>) {
        if let Some(violation) = self.contradiction(number, outcome, evidence) {
            self.fail_unless_lost(&[STATE_TOPIC], violation);
        } else {
            self.transactions[number].outcome.get_or_insert_with(|| (outcome, evidence.to_string()));
        }
    }

    fn contradiction(
        &self,
        number: TransactionNumber,
        outcome: Outcome,
        evidence: fmt::Arguments<'_>,
    ) -> Option<String> {
        let transaction = &self.transactions[number];
        let violation = match &transaction.outcome {
            _ if transaction.is_exposed => return None,
            Some((known, _)) if *known == outcome => return None,
            Some((Outcome::Committed, earlier)) => format!("lost commit: {earlier}, but {evidence}"),
            Some((Outcome::Aborted, earlier)) => format!("aborted but committed: {earlier}, but {evidence}"),
            None if outcome == Outcome::Committed && !transaction.is_commit_requested => {
                format!("read while open: no commit was requested, but {evidence}")
            }
            None => return None,
        };
        Some(format!("transaction {number}: {violation}"))
    }

    /// Returns whether a replica may regard a record as having this outcome.
    pub(super) fn may_have(&self, number: RecordNumber, outcome: Outcome) -> bool {
        let content = self.records[number].content;
        let Some(transaction) = content.transaction.map(|number| &self.transactions[number]) else {
            return outcome == Outcome::Committed;
        };
        let is_possible = match &transaction.outcome {
            Some((known, _)) => *known == outcome,
            None => outcome == Outcome::Aborted || transaction.is_commit_requested,
        };
        let loss = self.causes.loss_in(&[STATE_TOPIC, content.partition.topic]);
        is_possible || transaction.is_exposed || loss.is_some_and(|it| it.cause != Cause::Failover)
    }

    /// Checks the outcomes in a read-committed fetch from `node`.
    pub fn check_outcomes(&mut self, node: i32, partition: Partition, fetched: &[Fetched]) {
        for &Fetched { offset, record, outcome, .. } in fetched {
            let state = if outcome == Outcome::Committed { "visible" } else { "aborted" };
            let evidence = format_args!("offset {offset} of {partition} is {state} on host {node}");
            self.count(if outcome == Outcome::Committed {
                Event::RecordRead
            } else {
                Event::AbortedRecordRead
            });
            let Some(transaction) = self.content(record).and_then(|content| content.transaction) else {
                continue;
            };
            let is_disputed = *self.records[record].outcome.get_or_insert(outcome) != outcome;
            let disputed = || is_disputed.then(|| format!("consumers disagree: {evidence}, unlike earlier"));
            let violation = self.contradiction(transaction, outcome, evidence).or_else(disputed);
            let takes_marker = |it: &&Loss| it.offsets.end > offset && record < it.records_before;
            match (
                violation,
                self.causes.losses_of(partition).filter(takes_marker).min_by_key(|it| it.cause).cloned(),
            ) {
                // Another marker may have ended the transaction here, which proves nothing for the other partitions.
                (None, Some(_)) => {}
                (None, None) => self.prove(transaction, outcome, evidence),
                (Some(violation), Some(loss)) => self.check_lost_marker(&loss, (offset, outcome), violation),
                (Some(violation), None) => self.fail_unless_lost(&[STATE_TOPIC], violation),
            }
        }
    }

    /// Checks a wrong outcome of a record whose marker may have been lost.
    fn check_lost_marker(&mut self, loss: &Loss, (offset, outcome): (i64, Outcome), violation: String) {
        let is_guessed =
            self.causes.guessed.iter().any(|(of, it)| *of == loss.partition && it.contains(&offset));
        // A coordinator that has forgotten a transaction lets the producer's next marker decide it too.
        let is_forgotten = self.causes.loss_in(&[STATE_TOPIC]).is_some_and(|it| !it.cause.needs_report());
        match (loss.cause, outcome) {
            _ if is_guessed => self.allow(Allowance::AcceptedLoss),
            (cause, _) if is_forgotten && cause.needs_report() => self.allow(Allowance::LostState),
            (Cause::PowerFailure, Outcome::Committed) | (Cause::AcceptedLoss, _) => {
                self.fail_unless_lost(&[STATE_TOPIC], violation);
            }
            (cause, _) => {
                self.causes.require_report(loss, &violation);
                self.allow(cause.allowance());
            }
        }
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
        let mut proofs = Vec::from_iter(usize::try_from(offset).ok().map(|it| (it, Outcome::Committed)));
        if proofs.iter().any(|(number, _)| !self.acknowledged_offsets(slot).contains(number)) {
            return self.fail_unless_lost(
                &[OFFSETS_TOPIC, STATE_TOPIC],
                format!("{evidence}, which was never acknowledged"),
            );
        }
        proofs
            .extend(acknowledged.iter().filter(|it| **it as i64 > offset).map(|it| (*it, Outcome::Aborted)));
        let is_doubtful = self.causes.loss_in(&[OFFSETS_TOPIC]).is_some();
        for (number, outcome) in proofs {
            if !is_doubtful {
                self.prove(number, outcome, evidence);
            } else if let Some(violation) = self.contradiction(number, outcome, evidence) {
                self.fail_unless_lost(&[OFFSETS_TOPIC], violation);
            }
        }
    }
}
