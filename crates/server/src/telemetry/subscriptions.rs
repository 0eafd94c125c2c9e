//! The client metrics subscriptions of the cluster, and what they request from one client.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::JavaPattern;
use ottla_metadata::ConfigsImage;
use ottla_metadata::configs::{self, ConfigMap};
use ottla_model::ConfigResourceType::ClientMetrics;
use ottla_record::crc::crc32c;

use super::identity::Identity;

/// The default of `interval.ms`. As in Apache Kafka, no client gets a longer interval.
const INTERVAL_MS_DEFAULT: i32 = 300_000;
/// The prefix that requests every metric.
const ALL: &str = "*";

/// The parsed subscriptions of one metadata image.
#[derive(Default)]
pub struct Subscriptions {
    /// Counts the changes that this broker has seen.
    version: u64,
    sources: Vec<ConfigMap>,
    parsed: Vec<Parsed>,
}

struct Parsed {
    metrics: Vec<String>,
    interval_ms: i32,
    /// By attribute. An invalid pattern is `None`, and matches no client.
    patterns: BTreeMap<String, Option<JavaPattern>>,
}

/// The union of the subscriptions that match one client.
#[derive(Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Depends only on the other public fields and the instance id, so it is valid on every broker.
    pub id: i32,
    /// Prefixes of metric names.
    pub metrics: Vec<String>,
    pub interval_ms: i32,
    pub(super) version: u64,
}

impl Subscriptions {
    /// Returns the subscriptions in `configs`, unless they equal these.
    pub fn updated(&self, configs: &ConfigsImage) -> Option<Self> {
        let sources = || configs.of_kind(ClientMetrics).map(|(_, settings)| settings);
        sources().ne(&self.sources).then(|| Self {
            version: self.version + 1,
            sources: sources().cloned().collect(),
            parsed: sources().map(Parsed::new).collect(),
        })
    }

    /// Returns the metrics of all subscriptions that match the client, with their shortest interval.
    pub fn of(&self, client: &Identity) -> Subscription {
        let labels = client.labels();
        let matches = |(name, pattern): (&String, &Option<JavaPattern>)| {
            let value = labels.iter().find(|(label, _)| label == name).zip(pattern.as_ref());
            value.is_some_and(|((_, value), pattern)| pattern.matches(value).unwrap_or(false))
        };
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), INTERVAL_MS_DEFAULT);
        for parsed in self.parsed.iter().filter(|parsed| parsed.patterns.iter().all(matches)) {
            metrics.extend(parsed.metrics.iter().cloned());
            interval_ms = interval_ms.min(parsed.interval_ms);
        }
        let metrics = if metrics.contains(ALL) { vec![ALL.to_owned()] } else { Vec::from_iter(metrics) };
        // Apache Kafka's formula, except that it lists several prefixes in hash order.
        let checksum = crc32c(format!("[{}]{interval_ms}", metrics.join(", ")).as_bytes());
        let instance = u128::from_be_bytes(client.instance_id.0);
        let id = [0, 32, 64, 96].iter().fold(checksum, |id, shift| id ^ (instance >> shift) as u32) as i32;
        Subscription { id, metrics, interval_ms, version: self.version }
    }
}

impl Parsed {
    fn new(settings: &ConfigMap) -> Self {
        let value = |name: &str| configs::client_metrics(name)?.parse(settings.get(name)?).ok();
        let list = |name| value(name).and_then(|value| Some(value.as_list()?.to_vec())).unwrap_or_default();
        let pattern = |selector: &String| {
            let (name, pattern) = selector.split_once('=').unwrap_or((selector, ""));
            (name.trim().to_owned(), JavaPattern::new(pattern.trim()).ok())
        };
        let interval_ms = value("interval.ms").and_then(|value| value.as_i64());
        Self {
            metrics: list("metrics"),
            interval_ms: interval_ms.map_or(INTERVAL_MS_DEFAULT, |ms| ms as i32),
            patterns: list("match").iter().map(pattern).collect(),
        }
    }
}
