//! The checker of share groups: the deliveries and acknowledgements of each record, and how its delivery ended.
//!
//! A fetch that is sent after an acceptance or rejection was confirmed must not return that record. A deposed leader is
//! exempt until it learns of its successor, because acquiring records needs no write that could be fenced.
//!
//! In the end, a record must have been accepted or rejected, or have reached the delivery limit. An acknowledgement
//! counts unless it has certainly failed, and a fetch whose response was lost may have delivered any pending record.
//!
//! In key order, a record must not be delivered after a later one with its key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::cluster::combined::configs::DELIVERY_LIMIT;
use crate::cluster::findings::Event;
use crate::cluster::history::History;
use crate::cluster::session::Partition;
use crate::cluster::topics::{DEAD_LETTER_TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TOPIC};

/// The topics whose losses explain a violation.
pub const STATE_TOPICS: [&str; 4] = [SHARE_STATE_TOPIC, OFFSETS_TOPIC, TOPIC, DEAD_LETTER_TOPIC];

/// The acknowledge types, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeResult {
    Confirmed,
    /// The acknowledgement has had no effect.
    Failed,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharePartition {
    pub group: &'static str,
    pub partition: Partition,
}

impl fmt::Display for SharePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.partition, self.group)
    }
}

/// The time and the receiver of a request, with the leader epoch that the receiver's metadata had then.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    pub at: i64,
    pub node: i32,
    pub leader_epoch: i32,
}

/// A record of the final log.
#[derive(Clone, Copy, Debug)]
pub struct Logged {
    pub offset: i64,
    /// The record's number.
    pub value: i64,
    /// A time at which the record did not exist yet.
    pub created_after: i64,
    /// Whether the group must not get the record, because its transaction was aborted.
    pub is_hidden: bool,
}

#[derive(Debug, Default)]
pub struct Deliveries(BTreeMap<SharePartition, PartitionHistory>);

#[derive(Debug, Default)]
struct PartitionHistory {
    records: BTreeMap<i64, Record>,
    /// When each fetch without a response was sent, and when the member gave up on it.
    lost_fetches: Vec<(i64, i64)>,
    /// When each start offset was first seen.
    start_offsets: BTreeMap<i64, i64>,
    /// For each key: the highest offset that was delivered, and that response as of its arrival.
    keys: BTreeMap<u32, (i64, Sent)>,
}

#[derive(Debug)]
struct Record {
    value: i64,
    /// The highest delivery count, and the last fetch that had it.
    count: i16,
    fetch: Sent,
    may_be_accepted: bool,
    may_be_rejected: bool,
    /// The first confirmation of an acceptance or rejection, as of its arrival.
    completion: Option<(Acknowledge, Sent)>,
}

impl Deliveries {
    pub fn deliver(
        &mut self,
        key: SharePartition,
        (offset, value): (i64, i64),
        count: i16,
        fetch: Sent,
        history: &mut History,
    ) {
        let new =
            Record { value, count, fetch, may_be_accepted: false, may_be_rejected: false, completion: None };
        let record = self.0.entry(key).or_default().records.entry(offset).or_insert(new);
        let mut fail = |text: String| {
            history.fail_unless_lost(
                &STATE_TOPICS,
                format!("host {} delivers offset {offset} of {key} {text}", fetch.node),
            )
        };
        if let Some((kind, confirmed)) = record.completion
            && confirmed.at < fetch.at
            && (fetch.node == confirmed.node || fetch.leader_epoch >= confirmed.leader_epoch)
        {
            fail(format!("after host {} confirmed {kind:?}", confirmed.node));
        }
        if !(1..=DELIVERY_LIMIT).contains(&count) || value != record.value {
            fail(format!("with delivery count {count} and value {value}, which was {}", record.value));
        }
        if record.fetch.node != fetch.node {
            history.count(Event::DeliveryByNewLeader);
        }
        if count >= record.count {
            (record.count, record.fetch) = (count, fetch);
        }
    }

    /// Checks a delivery in key order, whose response arrives `now`.
    pub fn check_order(
        &mut self,
        of: SharePartition,
        (offset, key): (i64, u32),
        [fetch, now]: [Sent; 2],
        history: &mut History,
    ) {
        let (latest, delivery) = self.0.entry(of).or_default().keys.entry(key).or_insert((offset, now));
        let is_later = delivery.at < fetch.at
            && (fetch.node == delivery.node || fetch.leader_epoch >= delivery.leader_epoch);
        if offset < *latest && is_later {
            let violation = format!(
                "host {} delivers offset {offset} of {of} after {latest}, which has its key",
                fetch.node
            );
            history.fail_unless_lost(&STATE_TOPICS, violation);
        } else if offset > *latest {
            (*latest, *delivery) = (offset, now);
        }
    }

    /// Records the result of a delivered record's acknowledgement, which arrives `now`.
    pub fn acknowledge(
        &mut self,
        key: SharePartition,
        offset: i64,
        kind: Acknowledge,
        result: AcknowledgeResult,
        now: Sent,
    ) {
        let record = self.0.get_mut(&key).and_then(|known| known.records.get_mut(&offset));
        let record = record.expect("members acknowledge only the records that they got");
        record.may_be_accepted |= kind == Acknowledge::Accept && result != AcknowledgeResult::Failed;
        record.may_be_rejected |= kind == Acknowledge::Reject && result != AcknowledgeResult::Failed;
        if result == AcknowledgeResult::Confirmed && matches!(kind, Acknowledge::Accept | Acknowledge::Reject)
        {
            record.completion.get_or_insert((kind, now));
        }
    }

    pub fn lose_fetch(&mut self, key: SharePartition, sent_at: i64, now: i64) {
        self.0.entry(key).or_default().lost_fetches.push((sent_at, now));
    }

    pub fn see_start_offset(&mut self, key: SharePartition, start_offset: i64, now: i64) {
        self.0.entry(key).or_default().start_offsets.entry(start_offset).or_insert(now);
    }

    /// Describes a share-partition whose start offset has not reached the given one, if there is one.
    pub fn start_offset_below(&self, offsets: &BTreeMap<SharePartition, i64>) -> Option<String> {
        offsets.iter().find_map(|(key, offset)| {
            let start = self
                .0
                .get(key)
                .and_then(|it| it.start_offsets.keys().next_back())
                .map_or(0, |it| *it.max(&0));
            (start < *offset)
                .then(|| format!("the start offset of {key} is {start}, and has not reached {offset}"))
        })
    }

    /// Checks how the delivery of each record in the `log` has ended. `dead_letters` has the offsets in the group's
    /// dead-letter topic, if it has one.
    pub fn audit(
        &mut self,
        key: SharePartition,
        log: &[Logged],
        dead_letters: Option<&BTreeSet<i64>>,
        history: &mut History,
    ) {
        let known = self.0.entry(key).or_default();

        for logged in log {
            let has_dead_letter = dead_letters.map(|offsets| offsets.contains(&logged.offset));
            if let Err(text) = known.audit(logged, has_dead_letter, history) {
                history.fail_unless_lost(&STATE_TOPICS, format!("offset {} of {key} {text}", logged.offset));
            }
        }
    }
}

impl PartitionHistory {
    fn audit(
        &self,
        logged: &Logged,
        has_dead_letter: Option<bool>,
        history: &mut History,
    ) -> Result<(), String> {
        let record = self.records.get(&logged.offset);
        if logged.is_hidden {
            history.count(Event::AbortedRecordSkipped);
            let is_skipped = record.is_none() && has_dead_letter != Some(true);
            return if is_skipped { Ok(()) } else { Err("was aborted, but not skipped".to_owned()) };
        }
        if record.is_some_and(|record| record.value != logged.value) {
            return Err("was delivered with a value that the log does not have".to_owned());
        }
        let (count, since) =
            record.map_or((0, logged.created_after), |record| (record.count, record.fetch.at));
        let completed_at = self.start_offsets.range(logged.offset + 1..).map(|(_, at)| *at).min();
        let may_have_delivered = |(sent_at, lost_at): &&(i64, i64)| {
            *lost_at >= since && completed_at.is_none_or(|at| *sent_at <= at)
        };
        let unseen = self.lost_fetches.iter().filter(may_have_delivered).count();
        let may_be_at_limit = count as usize + unseen >= DELIVERY_LIMIT as usize;
        let (may_be_accepted, may_be_rejected) =
            record.map_or((false, false), |record| (record.may_be_accepted, record.may_be_rejected));
        if !may_be_accepted && !may_be_rejected {
            if !may_be_at_limit {
                return Err(format!(
                    "was archived after {count} deliveries, without an acceptance or rejection"
                ));
            }
            history.count(if count == DELIVERY_LIMIT {
                Event::ReachedLimit
            } else {
                Event::ReachedLimitUnseen
            });
        }
        match has_dead_letter {
            Some(false) if !may_be_accepted => Err("was given up without a dead letter".to_owned()),
            Some(true) if !may_be_rejected && !may_be_at_limit => {
                Err("has a dead letter without a cause".to_owned())
            }
            Some(true) => {
                history.count(Event::DeadLetter);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
