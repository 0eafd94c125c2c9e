//! The `remote.replication.*` configs of a broker, and the limits that follow from them.

use std::time::Duration;

use ottla_metadata::{MetadataImage, broker_key};

use crate::broker::context::BrokerContext;

/// The current configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The longest wait for an object to fill.
    pub interval: Duration,
    /// Only a single batch makes an object larger. At most `memory_bytes`.
    pub object_bytes_max: usize,
    /// At most `object_bytes_max`.
    pub object_bytes_min: usize,
    /// The longest time from an append until its release.
    pub timeout: Duration,
    /// The timeout, cut to a third of `replica.lag.time.max.ms`. The leader learns of a follower's progress up to two
    /// downloads late, and a slow store must not shrink the ISR.
    pub download_timeout: Duration,
    pub retention: Duration,
    /// The limit for the uploads in flight, and again for the downloads: half of the size of the tier's cache.
    pub memory_bytes: usize,
}

impl Settings {
    pub fn of(broker: &BrokerContext, image: &MetadataImage) -> Self {
        let layers = broker.layers_of(image);
        let memory_bytes = (broker.config.resources.budgets().remote_cache / 2).min(1 << 30) as usize;
        let object_bytes_max =
            (layers.get(broker_key!("remote.replication.object.max.bytes")) as usize).min(memory_bytes);
        let timeout = Duration::from_millis(layers.get(broker_key!("remote.replication.timeout.ms")) as u64);
        let lag = Duration::from_millis(broker.config.replication.lag_time_ms_max.max(0) as u64);
        Self {
            interval: Duration::from_millis(layers.get(broker_key!("remote.replication.interval.ms")) as u64),
            object_bytes_max,
            object_bytes_min: (layers.get(broker_key!("remote.replication.object.min.bytes")) as usize)
                .min(object_bytes_max),
            timeout,
            download_timeout: timeout.min(lag / 3),
            retention: Duration::from_millis(
                layers.get(broker_key!("remote.replication.object.retention.ms")) as u64,
            ),
            memory_bytes,
        }
    }

    /// Returns the time that an upload has if its object has been filling for `waited`. It is at least half of the
    /// timeout, so that a long interval does not make every upload fail.
    pub fn upload_timeout(&self, waited: Duration) -> Duration {
        self.timeout.saturating_sub(waited).max(self.timeout / 2)
    }

    /// Returns the age up to which a leader offers an extent. The rest of the retention is for the download.
    pub fn offered_ms_max(&self) -> i64 {
        (self.retention - self.download_timeout.min(self.retention / 4)).as_millis() as i64
    }
}
