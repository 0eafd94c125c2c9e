//! The static configs of tiered storage, and the rules that connect them with the store.
//!
//! `ottla-store` reads the store's own configs. A node that is only a controller ignores all of this, so that it can
//! share a file with the brokers.

use std::time::Duration;

use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_store::StoreConfig;

use super::properties::Properties;
use super::values::Values;

const ENABLE: BrokerKey<bool> = broker_key!("remote.log.storage.system.enable");
pub(super) const URL: &str = broker_key!("remote.storage.url").name();
const REPLICATION: BrokerKey<bool> = broker_key!("log.remote.replication.enable");
const BACKUP_INTERVAL: BrokerKey<i64> = broker_key!("remote.backup.interval.ms");
const STORAGE_CLASS: &str = broker_key!("remote.log.storage.manager.class.name").name();
const METADATA_CLASS: BrokerKey<String> = broker_key!("remote.log.metadata.manager.class.name");
const STORAGE_PREFIX: BrokerKey<String> = broker_key!("remote.log.storage.manager.impl.prefix");
const METADATA_PREFIX: BrokerKey<String> = broker_key!("remote.log.metadata.manager.impl.prefix");
const TOPIC_BASED: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";

/// The configs of `__remote_log_metadata`, which follow the prefix of the metadata manager's configs.
const METADATA_TOPIC_CONFIGS: [&str; 3] = [
    "remote.log.metadata.topic.num.partitions",
    "remote.log.metadata.topic.replication.factor",
    "remote.log.metadata.topic.min.isr",
];

/// The configs of a broker that tiers. Read the dynamic ones from the layers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TieringConfig {
    /// The time between a leader's checks for segments to copy or delete.
    pub task_interval: Duration,
    /// The first wait after a failure.
    pub backoff: Duration,
    /// The longest wait after a failure; at least `backoff`.
    pub backoff_max: Duration,
    /// `None` writes no backups.
    pub backup_interval: Option<Duration>,
    /// The number of partitions with which `__remote_log_metadata` is created.
    pub metadata_partitions: i32,
    pub metadata_replication_factor: i16,
    pub metadata_min_isr: i16,
}

/// Returns the store and the tiering configs of a broker.
pub(super) fn read(
    properties: &Properties,
    values: &Values<'_>,
    problems: &mut Vec<String>,
) -> (Option<StoreConfig>, Option<TieringConfig>) {
    let is_enabled = values.get(ENABLE);
    let store = match store(properties) {
        Ok(None) if is_enabled => {
            problems.push(format!(
                "{}: tiered storage needs a store; set {URL}, such as s3://bucket/prefix or file:///directory, or \
                 keep the configs of Aiven's plug-in",
                values.place(ENABLE)
            ));
            None
        }
        Ok(store)
            if values.get(REPLICATION) && !is_enabled && !store.as_ref().is_some_and(|it| it.uses(URL)) =>
        {
            problems.push(format!(
                "{}: remote replication needs a store; set {URL}, such as s3://bucket/prefix",
                values.place(REPLICATION)
            ));
            None
        }
        Ok(store) => store,
        // Without tiering, Apache Kafka does not load the plug-in, so its configs may be anything.
        Err(_) if !is_enabled && !properties.iter().any(|it| it.name.starts_with("remote.storage.")) => None,
        Err(problem) => {
            problems.push(problem);
            None
        }
    };
    (store, is_enabled.then(|| TieringConfig::read(properties, values, problems)))
}

/// Reads the store. An error names the place of its config, but never the value.
fn store(properties: &Properties) -> Result<Option<StoreConfig>, String> {
    StoreConfig::from_properties(properties.iter().map(|it| (&it.name, &it.value))).map_err(|error| {
        match error.split_once(": ").and_then(|(name, _)| properties.get(name)) {
            Some(property) => format!("{}: {error}", property.place),
            None => error,
        }
    })
}

impl TieringConfig {
    fn read(properties: &Properties, values: &Values<'_>, problems: &mut Vec<String>) -> Self {
        if values.get(METADATA_CLASS) != TOPIC_BASED {
            problems.push(format!(
                "{}: Java classes cannot be loaded, and only the metadata of {TOPIC_BASED} can be read",
                values.place(METADATA_CLASS)
            ));
        }
        let mut count = |config: &str, max: i32| {
            let property = properties.get(&format!("{}{config}", prefix(properties, METADATA_PREFIX)))?;
            let count = property.value.trim().parse::<i32>().ok().filter(|count| (1..=max).contains(count));
            if count.is_none() {
                problems.push(format!("{property}: must be a number from 1 to {max}"));
            }
            count
        };
        let [partitions, factor, min_isr] = METADATA_TOPIC_CONFIGS;
        let metadata_partitions = count(partitions, i32::MAX).unwrap_or(50);
        let [factor, min_isr] =
            [factor, min_isr].map(|name| count(name, i16::MAX.into()).map(|it| it as i16));
        // Apache Kafka's default of 3 would fail on a single node.
        let factor = factor.unwrap_or_else(|| values.get(broker_key!("offsets.topic.replication.factor")));
        let millis = |key: BrokerKey<i64>| Duration::from_millis(values.get(key) as u64);
        let backoff = millis(broker_key!("remote.log.manager.task.retry.backoff.ms"));
        Self {
            task_interval: millis(broker_key!("remote.log.manager.task.interval.ms")),
            backoff,
            backoff_max: millis(broker_key!("remote.log.manager.task.retry.backoff.max.ms")).max(backoff),
            backup_interval: values.positive(BACKUP_INTERVAL).map(Duration::from_millis),
            metadata_partitions,
            metadata_replication_factor: factor,
            metadata_min_isr: min_isr.unwrap_or(factor.min(2)),
        }
    }
}

/// Returns the prefix of a manager's configs, from properties that may not be validated yet.
fn prefix(properties: &Properties, key: BrokerKey<String>) -> String {
    properties.value(key.name()).map_or_else(|| key.default_value(), |prefix| prefix.trim().to_owned())
}

/// Returns whether a config that is not in the table is addressed to the storage manager or the metadata manager.
pub(super) fn is_manager_config(properties: &Properties, name: &str) -> bool {
    name.starts_with(&prefix(properties, STORAGE_PREFIX))
        || name.starts_with(&prefix(properties, METADATA_PREFIX))
}

/// Returns whether a broker's store or metadata topic depends on the config of a manager.
pub(super) fn is_honoured(store: Option<&StoreConfig>, properties: &Properties, name: &str) -> bool {
    store.is_some_and(|store| store.uses(name))
        || name
            .strip_prefix(&prefix(properties, METADATA_PREFIX))
            .is_some_and(|it| METADATA_TOPIC_CONFIGS.contains(&it))
}

/// Returns whether a config of the storage manager may choose the objects or the credentials of this node. It must
/// then not be dropped. The properties may still contain references to config providers.
pub(super) fn may_select_store(properties: &Properties, name: &str) -> bool {
    let is_off =
        properties.value(ENABLE.name()).is_none_or(|value| value.trim().eq_ignore_ascii_case("false"));
    let is_controller = properties
        .value(broker_key!("process.roles").name())
        .is_some_and(|roles| roles.trim() == "controller");
    !is_off && !is_controller && name.starts_with(&prefix(properties, STORAGE_PREFIX))
}

/// Returns the warnings of a broker that does not tier, although it has configs for that.
pub(super) fn warnings_if_disabled(properties: &Properties) -> Vec<String> {
    let set = [STORAGE_CLASS, BACKUP_INTERVAL.name()].into_iter().filter_map(|name| properties.get(name));
    set.filter(|property| !["", "0"].contains(&property.value.trim()))
        .map(|it| {
            format!("{}: {} is set, but this broker does not tier without {ENABLE}=true", it.place, it.name)
        })
        .collect()
}
