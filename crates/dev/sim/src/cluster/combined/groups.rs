//! The clients of consumer groups (KIP-848) and share groups (KIP-932).
//!
//! They are the members of consumer groups (`consumer`, in the protocols `modern` and `classic`), `share_consumer` and
//! `operator`. `ownership` and `deliveries` check their responses as they arrive, and `audit` checks the final state.
//!
//! There are two consumer groups, with dynamic and static members, and two share groups. One share group is
//! `read_committed`, and on most seeds has a dead-letter topic.

pub mod audit;
mod classic;
mod consumer;
mod modern;
mod operator;
mod requests;
mod share_consumer;

use std::time::Duration;

use self::consumer::{Consumer, Slot};
use super::configs::HEARTBEAT_INTERVAL_MS;
use super::plan::Part;
use super::state::Session;
use crate::cluster::client::GROUP_KEY;
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{EXTRA_TOPIC, LATE_TOPIC, OFFSETS_TOPIC, TOPIC};

/// The partition count with which [`TOPIC`] and [`EXTRA_TOPIC`] are created.
pub const INITIAL_PARTITIONS: i32 = 2;
/// The topics that consumer groups subscribe to. Share groups subscribe to the first, which grows.
const TOPICS: [&str; 3] = [TOPIC, EXTRA_TOPIC, LATE_TOPIC];

/// A consumer group whose members all use the consumer protocol.
const MODERN_GROUP: &str = "modern";
/// A consumer group whose members change between the two protocols.
const MIGRATING_GROUP: &str = "migrating";
const SLOTS: [Slot; 7] = [
    Slot { group: MODERN_GROUP, index: 0 },
    Slot { group: MODERN_GROUP, index: 1 },
    Slot { group: MODERN_GROUP, index: 2 },
    Slot { group: MIGRATING_GROUP, index: 0 },
    Slot { group: MIGRATING_GROUP, index: 1 },
    Slot { group: MIGRATING_GROUP, index: 2 },
    Slot { group: MIGRATING_GROUP, index: 3 },
];
/// A share group with `read_committed`, and on most seeds with a dead-letter topic.
const COMMITTED_QUEUE: &str = "committed-queue";
const QUEUES: [&str; 2] = [COMMITTED_QUEUE, "uncommitted-queue"];
/// The number of members of each share group.
const QUEUE_MEMBERS: usize = 2;

/// The timeout of clients whose requests may wait for a rebalance, or for a paused broker that has their records.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Sets up the groups that the plan has, and starts their members.
pub async fn start(session: &mut Session) {
    session.client.find_coordinator(GROUP_KEY, "any").await;
    session.discover(Partition::new(OFFSETS_TOPIC, 0)).await;
    if session.has(Part::Groups) {
        session.client.create_with(EXTRA_TOPIC, INITIAL_PARTITIONS, &[]).await;
        session.discover(Partition::new(EXTRA_TOPIC, 0)).await;
        session.state().classic_slots = 4;
        for slot in SLOTS {
            session.spawn(|session| run_consumers(session, slot));
        }
        session.spawn(operator::migrate);
    }
    if session.has(Part::Pauses) {
        session.spawn(operator::reset_offsets);
    }
    if session.has(Part::ShareGroups) {
        operator::set_up_share_groups(session).await;
        for group in QUEUES.repeat(QUEUE_MEMBERS) {
            session.spawn(|session| share_consumer::run_members(session, group));
        }
        session.spawn(audit::follow_share_offsets);
    }
    session.spawn(operator::add_partitions);
}

/// Runs one member of a consumer group after the other, in the protocol that the operator has chosen.
async fn run_consumers(mut session: Session, slot: Slot) {
    while session.phase() != Phase::Stopping {
        let consumer = Consumer::new(session.fork(), slot);
        if consumer.is_classic {
            classic::run(consumer).await;
        } else {
            modern::run(consumer).await;
        }
        session.client.pause(2 * HEARTBEAT_INTERVAL_MS).await;
    }
}
