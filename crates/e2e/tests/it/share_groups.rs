//! Share groups with the share consumers of kafka-clients and of Ottla's client.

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
