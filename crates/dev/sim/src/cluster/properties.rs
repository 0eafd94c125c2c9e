//! The node configs that each workload overrides.

use super::layout::{BROKERS, Scenario, Scrub, Site, Workload};
use super::topics::{SHARE_STATE_PARTITIONS, STATE_PARTITIONS, TIER_METADATA_PARTITIONS};

/// The configs that make a cluster recover as fast as the faults come.
pub const PROPERTIES: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\n\
                              replica.lag.time.max.ms=1000\nnum.replica.fetchers=1\nlog.roll.ms=3000\n\
                              log.cleaner.min.cleanable.ratio=0.3\n";

/// The configs of the damage matrix. Its scripts write their own transaction markers, and request their checkpoints.
const OF_MATRIX: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\nnum.replica.fetchers=1\n\
    log.roll.ms=9000000\nlog.index.interval.bytes=100\nlog.cleaner.backoff.ms=200\nlog.cleaner.dedupe.buffer.size=1100000\n\
    replica.high.watermark.checkpoint.interval.ms=1\nreplica.fetch.backoff.ms=100\nmetadata.max.idle.interval.ms=0\n\
    metadata.log.max.record.bytes.between.snapshots=1000\ntransaction.partition.verification.enable=false\n\
    initial.broker.registration.timeout.ms=10000\n";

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

/// Returns the lines that this workload adds to the properties of the node `id`.
fn of_tiering(id: i32, skipping_brokers: i32) -> String {
    // The cache's size also limits the concurrent copies, so it must not depend on the machine.
    format!(
        "{PROPERTIES}log.roll.ms={}\nfollower.fetch.last.tiered.offset.enable={}\n\
         remote.log.storage.system.enable=true\nremote.storage.url=file:///replaced\n\
         remote.storage.cache.bytes=67108864\nremote.log.manager.task.interval.ms=400\n\
         rlmm.config.remote.log.metadata.topic.num.partitions={TIER_METADATA_PARTITIONS}\n\
         remote.backup.interval.ms=1000\nlog.retention.check.interval.ms=500\nlog.segment.delete.delay.ms=500\n\
         controller.quorum.fetch.timeout.ms=1000\ntransaction.state.log.num.partitions=1\n",
        200 + 330 * id,
        id <= skipping_brokers
    )
}

/// Returns the lines that this workload adds to the properties of the node `id`.
fn of_remote_replication(id: i32) -> String {
    // An object holds a few batches, so that some intervals fill several.
    format!(
        "{}broker.rack=zone-{id}\nlog.remote.replication.enable=true\nremote.storage.url=file:///replaced\n\
         remote.replication.interval.ms=50\nremote.replication.timeout.ms=600\nremote.replication.object.min.bytes=1\n\
         remote.replication.object.max.bytes=600\nremote.replication.object.retention.ms=2000\n",
        of_transactions()
    )
}

/// Returns the lines that this workload adds to the properties of the node `id`.
fn of_mirroring(id: i32, site: Site) -> String {
    let listener = format!("advertised.listeners=PLAINTEXT://{}\n", site.address(id));
    of_transactions() + if id <= BROKERS { &listener } else { "" }
}

/// Returns the lines that this workload adds to the properties of the node `id`.
fn of_repair(id: i32) -> String {
    // Only bytes below the checkpoints are damaged. The replicas roll their segments at different offsets.
    format!(
        "{PROPERTIES}log.roll.ms={}\nlog.index.interval.bytes=300\ntransaction.state.log.num.partitions=1\n\
         log.fetch.verify.age.ms=0\nlog.scrub.bytes.per.second=262144\nlog.flush.interval.ms=500\n\
         log.flush.offset.checkpoint.interval.ms=1000\nreplica.high.watermark.checkpoint.interval.ms=1000\n\
         log.segment.delete.delay.ms=500\nunclean.leader.election.interval.ms=500\n",
        300 + 400 * id
    )
}

impl Scrub {
    /// Returns the lines that this choice adds to each node's properties.
    pub(super) fn properties(self) -> String {
        // At this rate a pass is nearly always in progress, and costs little.
        let constant =
            "log.scrub.interval.ms=0\nlog.scrub.bytes.per.second=65536\nlog.fetch.verify.age.ms=0\n";
        match self {
            Self::Default => String::new(),
            Self::Constant => constant.to_owned(),
            Self::ConstantNearLogEnd => format!(
                "{constant}log.flush.interval.ms=1500\nlog.flush.offset.checkpoint.interval.ms=2000\n"
            ),
        }
    }
}

impl Workload {
    /// Returns the lines that override the properties of the node `id`.
    pub(super) fn properties(self, id: i32) -> String {
        match self {
            Self::Mixed => String::new(),
            // Like a broker of Apache Kafka, this one reconnects only with its next heartbeat.
            Self::Scenario(scenario @ Scenario::ConnectionsAreRejected) if id == BROKERS => {
                format!("{}broker.fast.failover.enable=false\n", scenario.properties())
            }
            Self::Scenario(scenario) => scenario.properties().to_owned(),
            Self::Transactions { .. } => of_transactions(),
            Self::RemoteReplication => of_remote_replication(id),
            Self::Repair => of_repair(id),
            Self::Matrix { .. } => OF_MATRIX.to_owned(),
            Self::Groups => of_groups(),
            Self::Balancing => PROPERTIES.to_owned(),
            Self::Mirroring(site) => of_mirroring(id, site),
            Self::Tiering { skipping_brokers } => of_tiering(id, skipping_brokers),
        }
    }
}
