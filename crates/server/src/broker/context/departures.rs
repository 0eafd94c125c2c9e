//! Gives librdkafka the time to find a group's new coordinator before the old one leaves the Metadata responses.
//!
//! Since version 2.10, librdkafka forgets a broker that a response omits, but keeps it as a cached coordinator. It then
//! waits forever in `send_offsets_to_transaction` (librdkafka#5511). While the broker is still listed, librdkafka looks
//! up the coordinator again each second. Apache Kafka's slower failover usually leaves enough time for that.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::{BrokerRegistration, MetadataImage};
use ottla_model::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::counters::Software;

/// How long after a transaction's offsets a stopping broker expects those of the next one.
const COMMITS_RECENT: Duration = Duration::from_secs(10);

/// Returns whether a client is built on librdkafka, whose bindings name it in their software's name or version.
pub fn is_librdkafka(software: &Software) -> bool {
    software.name.contains("rdkafka")
        || software.name.starts_with("confluent-kafka")
        || software.version.contains("rdkafka")
}

/// The brokers that have been fenced without a controlled shutdown.
pub struct Departures {
    /// How long such a broker stays listed. Apache Kafka lists a killed broker until its session expires.
    listed_for: Duration,
    /// Each broker that this one has seen unfenced, with the time since which it is fenced.
    fenced_at: Mutex<BTreeMap<NodeId, Option<Instant>>>,
}

impl Departures {
    pub fn new(session_timeout: Duration) -> Self {
        Self { listed_for: session_timeout * 2 / 3, fenced_at: Mutex::default() }
    }

    /// Follows a new image.
    pub fn follow(&self, image: &MetadataImage) {
        let mut fenced_at = self.fenced_at.lock();
        fenced_at.retain(|id, _| image.cluster.broker(*id).is_some());
        for broker in image.cluster.brokers() {
            if !broker.fenced {
                fenced_at.insert(broker.id, None);
            } else if let Some(at) = fenced_at.get_mut(&broker.id) {
                at.get_or_insert_with(Instant::now);
            }
        }
    }

    /// Returns whether a broker has just been fenced without a controlled shutdown. That includes a fencing in an image
    /// that [`Self::follow`] has not seen yet.
    pub fn is_recent(&self, broker: &BrokerRegistration) -> bool {
        let is_recent = |at: &Option<Instant>| at.is_none_or(|at| at.elapsed() < self.listed_for);
        broker.fenced
            && !broker.in_controlled_shutdown
            && self.fenced_at.lock().get(&broker.id).is_some_and(is_recent)
    }
}

/// When librdkafka has last sent this broker the offsets of a transaction.
#[derive(Debug, Default)]
pub struct CachedAsCoordinator(Mutex<Option<Instant>>);

impl CachedAsCoordinator {
    pub fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub fn is_recent(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < COMMITS_RECENT)
    }
}
