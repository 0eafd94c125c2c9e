//! Client telemetry (KIP-714): which metrics a client pushes and when, and their way to an OTLP collector.
//!
//! A push is validated, labelled with its sender's identity and queued. Its response never waits for the collector.
//! Without `telemetry.otlp.endpoint` there is no queue and no thread: like Apache Kafka without a plug-in, the broker
//! does not advertise the two APIs, and discards what a client pushes anyway.

mod collector;
mod exporter;
pub(crate) mod identity;
pub(crate) mod instances;
pub(crate) mod otlp;
pub(crate) mod subscriptions;

use std::sync::Arc;

use ottla_metadata::ConfigsImage;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::push_telemetry::PushTelemetryRequest;
use ottla_record::{Codec, compression};
use ottla_runtime::clock;
use ottla_settings::SystemProperties;
use parking_lot::Mutex;

use self::collector::Collector;
pub use self::exporter::{Exporter, Fate};
pub use self::identity::Identity;
use self::instances::{Instance, Instances};
pub use self::subscriptions::Subscription;
use self::subscriptions::Subscriptions;
use crate::config::ServerConfig;
use crate::counters::Usage;

/// The most bytes that the identity may add to a push, besides the size of the largest push.
const LABEL_BYTES_MAX: usize = 64 << 10;

/// The telemetry state of a broker.
pub struct Telemetry {
    /// `telemetry.max.bytes`, which limits a push both before and after its decompression.
    pub push_bytes_max: usize,
    /// Set on a broker with `telemetry.otlp.endpoint`.
    pub exporter: Option<Exporter>,
    subscriptions: Mutex<Arc<Subscriptions>>,
    instances: Mutex<Instances>,
}

impl Telemetry {
    /// Starts the exporter's thread if there is a collector, without contacting it. Blocks to read the trust store.
    pub fn start(config: &ServerConfig, system: &SystemProperties) -> Result<Self, String> {
        let start = |url| Exporter::start(Collector::new(url, system)?);
        let exporter = config.telemetry.endpoint.as_ref().map(start).transpose();
        Ok(Self {
            push_bytes_max: config.telemetry.push_bytes_max,
            exporter: exporter.map_err(|cause| format!("telemetry.otlp.endpoint: {cause}"))?,
            subscriptions: Mutex::default(),
            instances: Mutex::default(),
        })
    }

    /// Returns what a client should push.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client's last request is more recent than its push interval.
    pub fn subscribe(&self, configs: &ConfigsImage, client: &Identity) -> Result<Subscription, ErrorCode> {
        let subscription = self.subscription_of(configs, client);
        self.with_instance(client, &subscription, |instance| instance.subscribe(clock::steady()))?;
        Ok(subscription)
    }

    /// Validates a push and queues its metrics. It succeeds even if the queue is full.
    ///
    /// # Errors
    /// Those of [`Instance::push`]; INVALID_REQUEST for a reserved instance id; INVALID_RECORD for metrics that cannot
    /// be decompressed within the limit, or are not OTLP.
    pub fn push(
        &self,
        configs: &ConfigsImage,
        client: &Identity,
        request: &PushTelemetryRequest,
    ) -> Result<(), ErrorCode> {
        if [Uuid::ZERO, Uuid::ONE].contains(&client.instance_id) {
            return Err(ErrorCode::InvalidRequest);
        }
        let subscription = self.subscription_of(configs, client);
        let codec = match Codec::from_id(request.compression_type as u8) {
            _ if request.subscription_id != subscription.id => Err(ErrorCode::UnknownSubscriptionId),
            None => Err(ErrorCode::UnsupportedCompressionType),
            Some(_) if request.metrics.len() > self.push_bytes_max => Err(ErrorCode::TelemetryTooLarge),
            Some(codec) => Ok(codec),
        };
        let admit = |instance: &mut Instance| instance.push(clock::steady(), request.terminating, codec);
        let codec = self.with_instance(client, &subscription, admit)?;
        let Some(exporter) = self.exporter.as_ref().filter(|_| !request.metrics.is_empty()) else {
            return Ok(());
        };
        let metrics = compression::decompress(codec, &request.metrics, self.push_bytes_max)
            .map_err(|_| ErrorCode::InvalidRecord)?;
        exporter.offer(otlp::labelled(&metrics, &client.labels(), self.push_bytes_max + LABEL_BYTES_MAX)?);
        Ok(())
    }

    /// Returns the use of the table of client instances.
    pub fn instance_usage(&self) -> Usage {
        self.instances.lock().usage(clock::steady())
    }

    fn subscription_of(&self, configs: &ConfigsImage, client: &Identity) -> Subscription {
        let subscriptions = {
            let mut known = self.subscriptions.lock();
            if let Some(changed) = known.updated(configs) {
                *known = Arc::new(changed);
            }
            Arc::clone(&known)
        };
        subscriptions.of(client)
    }

    fn with_instance<T>(
        &self,
        client: &Identity,
        subscription: &Subscription,
        step: impl FnOnce(&mut Instance) -> T,
    ) -> T {
        step(self.instances.lock().touch(clock::steady(), client, subscription))
    }
}
