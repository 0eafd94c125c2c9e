//! The node configs that each workload overrides.

use super::layout::{BROKERS, Scenario, Scrub, Site, Workload};
use super::topics::STATE_PARTITIONS;

/// The configs that make a cluster recover as fast as the faults come.
const PROPERTIES: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\n\
                              replica.lag.time.max.ms=1000\nnum.replica.fetchers=1\nlog.roll.ms=3000\n\
                              log.cleaner.min.cleanable.ratio=0.3\n";

/// The configs of the damage matrix. Its scripts write their own transaction markers, and request their checkpoints.
const OF_MATRIX: &str = "broker.session.timeout.ms=1000\nbroker.heartbeat.interval.ms=250\nnum.replica.fetchers=1\n\
    log.roll.ms=9000000\nlog.index.interval.bytes=100\nlog.cleaner.backoff.ms=200\nlog.cleaner.dedupe.buffer.size=1100000\n\
    replica.high.watermark.checkpoint.interval.ms=1\nreplica.fetch.backoff.ms=100\nmetadata.max.idle.interval.ms=0\n\
    metadata.log.max.record.bytes.between.snapshots=1000\ntransaction.partition.verification.enable=false\n\
    initial.broker.registration.timeout.ms=10000\n";

/// Returns the lines that this workload adds to the properties of the node `id`.
fn of_mirroring(id: i32, site: Site) -> String {
    let listener = format!("advertised.listeners=PLAINTEXT://{}\n", site.address(id));
    format!(
        "{PROPERTIES}transaction.state.log.num.partitions={STATE_PARTITIONS}\n\
         transaction.abort.timed.out.transaction.cleanup.interval.ms=500\n{}",
        if id <= BROKERS { &listener } else { "" }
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
            // The replicas roll their segments at different offsets.
            Self::Combined => format!("{PROPERTIES}broker.rack=zone-{id}\nlog.roll.ms={}\n", 700 + 330 * id),
            Self::Matrix => OF_MATRIX.to_owned(),
            Self::Mirroring(site) => of_mirroring(id, site),
        }
    }
}
