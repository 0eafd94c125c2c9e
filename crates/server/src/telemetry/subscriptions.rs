//! The client metrics subscriptions of the cluster, and what they request from one client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::configs::ConfigMap;
use ottla_metadata::{ConfigsImage, client_metrics_key};
use ottla_model::ConfigResourceType::ClientMetrics;
use ottla_patterns::{Dialect, Pattern, compile_budget, match_budget};
use ottla_record::crc::crc32c;

use super::identity::Identity;

/// The prefix that requests every metric.
const ALL: &str = "*";

/// The parsed subscriptions of one metadata image.
#[derive(Default)]
pub struct Subscriptions {
    /// Counts the changes that this broker has seen.
    version: u64,
    sources: Vec<ConfigMap>,
    parsed: Vec<Arc<Parsed>>,
}

struct Parsed {
    metrics: Vec<String>,
    interval_ms: i32,
    /// By attribute. An invalid pattern is `None`, and matches no client.
    patterns: BTreeMap<String, Option<Pattern>>,
}

/// The union of the subscriptions that match one client.
#[derive(Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Depends only on the other public fields and the instance id, so it is valid on every broker.
    pub id: i32,
    /// Prefixes of metric names.
    pub metrics: Vec<String>,
    pub interval_ms: i32,
    pub version: u64,
}

impl Subscriptions {
    /// Returns the subscriptions in `configs`, unless they equal these. Only the changed ones are compiled.
    pub fn updated(&self, configs: &ConfigsImage) -> Option<Self> {
        let sources = || configs.of_kind(ClientMetrics).map(|(_, settings)| settings);
        let parse = |source: &ConfigMap| match self.sources.iter().position(|known| known == source) {
            Some(at) => self.parsed[at].clone(),
            None => Arc::new(Parsed::new(source)),
        };
        sources().ne(&self.sources).then(|| Self {
            version: self.version + 1,
            sources: sources().cloned().collect(),
            parsed: sources().map(parse).collect(),
        })
    }

    /// Returns the metrics of all subscriptions that match the client, with their shortest interval.
    pub fn of(&self, client: &Identity) -> Subscription {
        let labels = client.labels();
        let budget = match_budget(labels.iter().map(|(_, value)| value.len()).sum());
        let matches = |(name, pattern): (&String, &Option<Pattern>)| {
            let value = labels.iter().find(|(label, _)| label == name).zip(pattern.as_ref());
            value.is_some_and(|((_, value), pattern)| pattern.matches(value, &budget) == Ok(true))
        };
        // As in Apache Kafka, no client gets a longer interval than the default.
        let (mut metrics, mut interval_ms) =
            (BTreeSet::new(), client_metrics_key!("interval.ms").default_value());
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
        let budget = compile_budget();
        let pattern = |selector: &String| {
            let (name, pattern) = selector.split_once('=').unwrap_or((selector, ""));
            (name.trim().to_owned(), Pattern::compile(pattern.trim(), Dialect::Java, &budget).ok())
        };
        Self {
            metrics: client_metrics_key!("metrics").value_in(settings),
            interval_ms: client_metrics_key!("interval.ms").value_in(settings),
            patterns: client_metrics_key!("match").value_in(settings).iter().map(pattern).collect(),
        }
    }
}
