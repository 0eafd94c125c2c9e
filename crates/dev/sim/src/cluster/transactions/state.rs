//! The state that the clients of transactions share, and their ids and coordinators.

use ottla_coordinator::partition_for;
use ottla_protocol::{Request, Str};

use super::counts::Event;
use super::history::History;
use crate::cluster::journal::Journal;
use crate::cluster::session::{self, Checker, Partition};
use crate::cluster::topics::{STATE_PARTITIONS, STATE_TOPIC};

const LATE_MS_MAX: i64 = 300;

pub type Session = session::Session<Transactions>;

#[derive(Debug, Default)]
pub struct Transactions {
    pub history: History,
    /// The highest `transaction.version` that is known to be finalized.
    pub version: i16,
    /// Whether the deletion of the passing topic has been acknowledged.
    pub is_passing_deleted: bool,
    /// The transactional ids that have been initialized.
    pub transactional_ids: Vec<Str>,
    /// The number of transactions that have sent an EndTxn request.
    pub end_requests: usize,
}

impl Checker for Transactions {
    fn journal(&mut self) -> &mut Journal {
        &mut self.history.journal
    }
}

impl Session {
    /// Sends a request after a random delay on a connection of its own, and ignores the response.
    pub fn send_late<R: Request>(&mut self, to: Partition, request: R) {
        self.add_stray(R::KEY);
        self.state().history.count(Event::LateRequest);
        self.spawn(|mut session| async move {
            session.client.pause(LATE_MS_MAX).await;
            session.send(to, &[request]).await;
        });
    }
}

/// Returns the long-lived transactional id of a slot.
pub fn transactional_id(slot: usize) -> Str {
    format!("producer-{slot}").into()
}

/// Returns the partition whose leader coordinates a transactional id.
pub fn transaction_coordinator(id: &str) -> Partition {
    Partition::new(STATE_TOPIC, partition_for(id, STATE_PARTITIONS))
}

/// Returns the group and the partition for which the producers of a slot commit offsets. Slots share groups, so that a
/// group has pending offsets of several producers.
pub fn offset_key(slot: usize) -> (&'static str, i32) {
    (["group-0", "group-1"][slot % 2], slot as i32 / 2)
}
