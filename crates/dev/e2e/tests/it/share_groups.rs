//! Share groups with the share consumers of kafka-clients and of Ottla's client.
//!
//! - `java`: accept, release, reject, renew, lock timeout, delivery limit, both acquire modes, `read_committed`, and
//!   dead letters with their headers, on one node.
//! - `restarts_and_leader_changes`: two members of each client on three nodes, while the leaders and both coordinators
//!   move, stop and are killed. No record is delivered after its acceptance or rejection was confirmed, every record
//!   that is given up has a dead letter, and the lag ends at 0.
//!
//! A client can hold a record in its buffer while the lock ends and another member completes the record. A delivery
//! therefore counts as late only if the confirmation preceded the member's last poll that emptied its buffer.

pub mod consumer;
mod faults;
pub mod queue;
mod single_node;
pub mod workload;

use crate::Named;

pub const TESTS: &[Named] = &[("java", single_node::run), ("restarts_and_leader_changes", faults::run)];

pub const STATE_TOPIC: &str = "__share_group_state";

/// One group coordinator and one share coordinator, which move only when a test moves them. Members join promptly, and
/// groups may have short locks.
pub const PROPERTIES: &str = "offsets.topic.num.partitions=1
share.coordinator.state.topic.num.partitions=1
auto.leader.rebalance.enable=false
group.share.heartbeat.interval.ms=200
group.share.min.heartbeat.interval.ms=200
group.share.assignment.interval.ms=0
group.share.min.record.lock.duration.ms=1000
";
