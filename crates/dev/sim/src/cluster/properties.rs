//! The node configs that each workload overrides.

use super::layout::Workload;
use super::topics::{SHARE_STATE_PARTITIONS, STATE_PARTITIONS};

/// The configs that make a cluster recover as fast as the faults come.
pub const PROPERTIES: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\n\
                              replica.lag.time.max.ms=1000\nnum.replica.fetchers=1\nlog.roll.ms=3000\n\
                              log.cleaner.min.cleanable.ratio=0.3\n";

/// The session timeout and the rebalance timeout of every member.
pub(super) const TIMEOUT_MS: i32 = 2_000;

pub(super) const HEARTBEAT_INTERVAL_MS: i64 = 300;

pub(super) const LOCK_MS: i64 = 1_000;

pub(super) const DELIVERY_LIMIT: i16 = 3;

/// Returns the lines that this workload adds to each node's properties.
fn of_groups() -> String {
    let timers = ["consumer", "share"].map(|kind| {
        format!(
            "group.{kind}.session.timeout.ms={TIMEOUT_MS}\ngroup.{kind}.min.session.timeout.ms={TIMEOUT_MS}\n\
             group.{kind}.heartbeat.interval.ms={HEARTBEAT_INTERVAL_MS}\ngroup.{kind}.min.heartbeat.interval.ms=1\n\
             group.{kind}.assignment.interval.ms={HEARTBEAT_INTERVAL_MS}\n"
        )
    });
    format!(
        "{}{}group.min.session.timeout.ms={TIMEOUT_MS}\n\
         group.share.record.lock.duration.ms={LOCK_MS}\ngroup.share.min.record.lock.duration.ms={LOCK_MS}\n\
         group.share.delivery.count.limit={DELIVERY_LIMIT}\ngroup.share.partition.max.record.locks=100\n\
         group.share.initialize.retry.interval.ms=3000\n\
         share.coordinator.state.topic.num.partitions={SHARE_STATE_PARTITIONS}\n\
         share.coordinator.snapshot.update.records.per.snapshot=20\n\
         share.coordinator.cold.partition.snapshot.interval.ms=2000\n\
         share.coordinator.state.topic.prune.interval.ms=2000\ntransaction.state.log.num.partitions=1\n",
        PROPERTIES,
        timers.concat()
    )
}

/// Returns the lines that this workload adds to each node's properties.
fn of_transactions() -> String {
    format!(
        "{}transaction.state.log.num.partitions={STATE_PARTITIONS}\n\
         transaction.abort.timed.out.transaction.cleanup.interval.ms=500\n",
        PROPERTIES
    )
}

impl Workload {
    /// Returns the lines that override each node's properties.
    pub(super) fn properties(self) -> String {
        match self {
            Self::Mixed => String::new(),
            Self::Scenario(scenario) => scenario.properties().to_owned(),
            Self::Transactions { .. } => of_transactions(),
            Self::Groups => of_groups(),
        }
    }
}
