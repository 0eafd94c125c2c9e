//! The state that the clients, the store's faults and the observer of tiered topics share.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_model::{Offset, ProducerEpoch, ProducerId};
use tokio::time::{Instant, sleep_until};

use super::history::History;
use super::manifests::Manifests;
use super::segments::Segments;
use crate::cluster::journal::Journal;
use crate::cluster::session::{self, Checker, Partition, Phase};
use crate::cluster::topics::{PASSING_TOPIC, STATE_TOPIC};

pub const TRANSACTION_COORDINATOR: Partition = Partition::new(STATE_TOPIC, 0);
const PHASE_POLL: Duration = Duration::from_millis(100);

pub type Session = session::Session<Tiering>;

#[derive(Debug, Default)]
pub struct Tiering {
    pub history: History,
    pub segments: Segments,
    /// Whether `segments` had all committed records at the last observation.
    pub has_all_segments: bool,
    pub manifests: Manifests,
    /// The replicas at the last observation, by host and topic.
    pub replicas: BTreeMap<(i32, &'static str), Replica>,
    /// The brokers up to this id have `follower.fetch.last.tiered.offset.enable`.
    pub skipping_brokers: i32,
    /// The simulated time of the last observation.
    pub now_ms: u64,
    /// The most that any host's clock has been ahead.
    pub skew_ms_max: i64,

    /// The size of every batch in the topic with `retention.bytes`.
    pub sized_batch_bytes: i64,
    /// The highest log end offset that a replica of that topic has had.
    pub sized_end: i64,
    /// The highest offset in any DeleteRecords request.
    pub trimmed_offset: i64,
    pub switch: Switch,
    /// The end of the segments that were in the tier while tiering was being switched off.
    pub forfeited_offset: i64,
    /// Whether the deletion of the passing topic has been requested.
    pub is_passing_deleted: bool,
    pub placement: Placement,

    pub host_with_other_store: Option<i32>,
    pub is_store_down: bool,
    /// A broker whose renewal takes longer than its lease would lose the store to the clone.
    pub has_clone: bool,
    /// The number of writes and deletions of segments that the store has received.
    pub store_changes: usize,
    /// The last producer that a slip has run.
    pub producer: Option<Sequence>,
}

#[derive(Clone, Copy, Debug)]
pub struct Replica {
    pub log_start: i64,
    pub local_start: i64,
    pub log_end: i64,
}

/// An idempotent producer whose batches have one record.
#[derive(Clone, Copy, Debug)]
pub struct Sequence {
    pub id: (ProducerId, ProducerEpoch),
    pub next: i32,
}

/// What the brokers may believe about the topic whose tiering is switched off and on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Switch {
    #[default]
    On,
    /// The operator has begun to switch it off, and has not finished switching it on.
    Requested,
    /// It may be off in the newest metadata.
    Off,
    /// It is on for a broker whose metadata has reached this offset.
    OnFrom(Offset),
}

/// Where the operator puts the replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Placement {
    /// At random.
    #[default]
    Moving,
    /// A slip waits for the current move to end.
    Requested,
    /// Every partition on all brokers.
    Everywhere,
    /// These partitions only on this broker.
    OnlyOn(i32, Vec<Partition>),
}

impl Tiering {
    pub fn exists(&self, topic: &str) -> bool {
        topic != PASSING_TOPIC || !self.is_passing_deleted
    }
}

impl Checker for Tiering {
    fn journal(&mut self) -> &mut Journal {
        &mut self.history.journal
    }
}

impl Session {
    pub fn note(&self, line: String) {
        self.state().history.journal.note(line);
    }

    pub fn fail(&self, violation: String) {
        self.state().history.journal.fail(violation);
    }

    /// Waits for a random time, or until the faults end. Returns whether they continue.
    pub async fn pause_during_faults(&mut self, ms_max: i64) -> bool {
        let end = Instant::now() + Duration::from_millis(self.client.random.below(ms_max) as u64);
        while self.phase() == Phase::Faults && Instant::now() < end {
            sleep_until(end.min(Instant::now() + PHASE_POLL)).await;
        }
        self.phase() == Phase::Faults
    }
}

/// Returns the only partition of a tiered topic.
pub const fn partition(topic: &'static str) -> Partition {
    Partition::new(topic, 0)
}
