//! The `balancer.` configs: their validation, and the two lists of brokers that the controller acts on.
//!
//! They apply to the whole cluster. The node's file supplies the defaults, and a value for one broker has no effect.

use std::collections::BTreeSet;

use ottla_metadata::configs::{self, ConfigError, ConfigMap};
use ottla_metadata::{ConfigResource, ConfigsImage, broker_key};
use ottla_model::NodeId;
use ottla_patterns::{Dialect, Pattern, PatternError};

const PREFIX: &str = "balancer.";
const EXCLUDE_TOPICS: &str = broker_key!("balancer.exclude.topics").name();

/// A config that lists brokers by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerList {
    /// Brokers that rank last in every election.
    Maintenance,
    /// Brokers that get no replicas of new partitions.
    Retiring,
}

impl BrokerList {
    pub(crate) const ALL: [Self; 2] = [Self::Maintenance, Self::Retiring];

    /// Returns the name of the config.
    pub fn name(self) -> &'static str {
        match self {
            Self::Maintenance => broker_key!("balancer.maintenance.brokers").name(),
            Self::Retiring => broker_key!("balancer.retiring.brokers").name(),
        }
    }

    /// Returns the listed brokers. Entries that are not ids, which Apache Kafka would have stored, are skipped.
    pub fn brokers(self, dynamic: &ConfigsImage, static_broker: &ConfigMap) -> BTreeSet<NodeId> {
        let dynamic = dynamic.of(&ConfigResource::default_broker());
        let list = dynamic.get(self.name()).or_else(|| static_broker.get(self.name()));
        list.iter().flat_map(|list| list.split(',')).filter_map(broker_id).collect()
    }
}

/// Parses an id that is written as it would be printed, since only such an entry can be subtracted again.
fn broker_id(entry: &str) -> Option<NodeId> {
    let id: i32 = entry.trim().parse().ok()?;
    (id >= 0 && id.to_string() == entry.trim()).then_some(NodeId(id))
}

/// Returns whether `name` is one of the balancer's configs.
pub fn is_balancer_config(name: &str) -> bool {
    name.starts_with(PREFIX) && configs::broker(name).is_some()
}

/// Returns why the entries of a list are invalid for the config `name`. Any other config passes.
///
/// The config table does not do this, because it validates all dynamic values whenever it resolves one.
pub fn check_balancer_list(name: &str, list: &str) -> Result<(), String> {
    let mut entries = list.split(',').map(str::trim).filter(|_| !list.trim().is_empty());
    if BrokerList::ALL.iter().any(|list| list.name() == name)
        && let Some(entry) = entries.find(|entry| broker_id(entry).is_none())
    {
        return Err(format!("'{entry}' is not a broker id"));
    }
    if name == EXCLUDE_TOPICS { check_patterns(entries) } else { Ok(()) }
}

fn check_patterns<'a>(patterns: impl Iterator<Item = &'a str>) -> Result<(), String> {
    Pattern::compile_all(patterns, Dialect::Rust).map(drop).map_err(|(pattern, error)| match error {
        PatternError::Invalid(cause) => format!("'{pattern}' is not a regular expression: {cause}"),
        _ => "the regular expressions are too large to compile".to_owned(),
    })
}

/// Checks that a balancer config may be set to `value` for the broker `resource`, which is empty for all brokers.
pub fn check_balancer_config(resource: &str, name: &str, value: &str) -> Result<(), ConfigError> {
    if !resource.is_empty() {
        return Err(ConfigError(format!(
            "{name} applies to the whole cluster: set it as the default of all brokers, not for broker {resource}"
        )));
    }
    configs::check_broker_value(name, value)?;
    check_balancer_list(name, value).map_err(|why| ConfigError::invalid(name, value, why))
}
