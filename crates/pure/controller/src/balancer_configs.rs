//! The `balancer.` configs: their validation, and the two lists of brokers that the controller acts on.
//!
//! They apply to the whole cluster. The node's file supplies the defaults, and a value for one broker has no effect.

use std::collections::BTreeSet;

use ottla_metadata::configs::{self, ConfigError, ConfigMap};
use ottla_metadata::{ConfigResource, ConfigsImage};
use ottla_model::NodeId;
use regex::{RegexBuilder, RegexSetBuilder};

const PREFIX: &str = "balancer.";
const EXCLUDE_TOPICS: &str = "balancer.exclude.topics";
/// The most memory for all compiled regular expressions.
const PATTERNS_BYTES_MAX: usize = 2 << 20;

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
            Self::Maintenance => "balancer.maintenance.brokers",
            Self::Retiring => "balancer.retiring.brokers",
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
    if name == EXCLUDE_TOPICS { check_patterns(&entries.collect::<Vec<_>>()) } else { Ok(()) }
}

fn check_patterns(patterns: &[&str]) -> Result<(), String> {
    // Without memory, a pattern is only parsed.
    let syntax_error = |pattern: &&str| match RegexBuilder::new(pattern).size_limit(0).build() {
        Err(regex::Error::Syntax(error)) => {
            // The lines before the last one repeat the expression.
            let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            Some(format!("'{pattern}' is not a regular expression: {cause}"))
        }
        _ => None,
    };
    RegexSetBuilder::new(patterns).size_limit(PATTERNS_BYTES_MAX).build().map(drop).map_err(|_| {
        let too_large =
            || format!("the compiled expressions need more than {} MiB", PATTERNS_BYTES_MAX >> 20);
        patterns.iter().find_map(syntax_error).unwrap_or_else(too_large)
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
