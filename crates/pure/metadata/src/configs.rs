//! The table of Kafka's configs, their values, and the resolution of effective values.
//!
//! Owns names, types, defaults, allowed values, each config's [`Support`] in Ottla, and the error messages, which are
//! Kafka's because clients see them. Must not know files or callers.
//!
//! Code reads a config by its typed [`key`]. The lookups by name are for names that arrive at run time.

mod alter;
mod broker;
mod check;
mod client_metrics;
mod def;
pub mod delivery;
mod dynamic;
mod effective;
mod group;
pub mod key;
pub mod mirrors;
pub mod ownership;
pub mod pauses;
mod tiered;
mod topic;
mod value;

pub use alter::{AlterOperation, edit_list};
pub use check::{Rejection, check_client_metrics, check_group, check_topic};
pub use def::{ConfigDef, Support, Synonym, UpdateMode};
pub use dynamic::{BrokerTarget, NotDynamic, check_broker_value, ignored, not_dynamic, without_ignored};
pub use effective::{
    ConfigMap, ConfigSource, Described, Layers, SynonymValue, broker_or_listener, broker_synonyms,
    split_listener_prefix,
};
pub use key::{BrokerKey, GroupConfigs, GroupKey, TopicConfigs, TopicKey};
pub use value::{ConfigError, ConfigValue, iso_8601_millis, split_host_port};
pub use value::{ConfigType, Valid};

use ottla_model::ConfigResourceType;

pub(crate) const TOPIC_POLICIES_PREFIX: &str = "topic.policies.";

/// Returns whether a config is state that the brokers keep for themselves. DescribeConfigs and events omit it.
pub fn is_hidden(name: &str) -> bool {
    ownership::is_hidden(name) || mirrors::is_status(name)
}

/// The definition of a node's config, by its name without listener prefix. All options of the store share one, and
/// so do all keys of topic policies.
pub fn broker(name: &str) -> Option<&'static ConfigDef> {
    let name = match name {
        _ if name.starts_with("remote.storage.option.") => "remote.storage.option.<key>",
        _ if name.starts_with(TOPIC_POLICIES_PREFIX) => "topic.policies.<name>.<key>",
        name => name,
    };
    find(&broker::BROKER, name).or_else(|| find(&broker::OTTLA_BROKER, name))
}

/// The definition of a topic's config.
pub fn topic(name: &str) -> Option<&'static ConfigDef> {
    find(&topic::TOPIC, name).or_else(|| find(&topic::OTTLA_TOPIC, name))
}

/// The definition of a group's config.
pub fn group(name: &str) -> Option<&'static ConfigDef> {
    find(&group::GROUP, name).or_else(|| find(&group::OTTLA_GROUP, name))
}

/// The definition of a config of a client-metrics subscription.
pub fn client_metrics(name: &str) -> Option<&'static ConfigDef> {
    find(&client_metrics::CLIENT_METRICS, name)
}

/// Returns whether `kind` has a config of this name. Any name is valid for a broker, because it may belong to a plugin.
pub fn is_known(kind: ConfigResourceType, name: &str) -> bool {
    match kind {
        ConfigResourceType::Topic => topic(name).is_some(),
        ConfigResourceType::Group => group(name).is_some(),
        ConfigResourceType::ClientMetrics => client_metrics(name).is_some(),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => true,
    }
}

/// Every config of a node, Ottla's own last.
pub fn all_broker() -> impl Iterator<Item = &'static ConfigDef> {
    broker::BROKER.iter().chain(&broker::OTTLA_BROKER)
}

/// Returns the broker configs that Apache Kafka does not have.
pub fn ottla_broker() -> &'static [ConfigDef] {
    &broker::OTTLA_BROKER
}

/// Returns the topic configs that Apache Kafka does not have.
pub fn ottla_topic() -> &'static [ConfigDef] {
    &topic::OTTLA_TOPIC
}

/// Every config of a topic, Ottla's own last.
pub fn all_topic() -> impl Iterator<Item = &'static ConfigDef> {
    topic::TOPIC.iter().chain(&topic::OTTLA_TOPIC)
}

/// Returns the group configs that Apache Kafka does not have.
pub fn ottla_group() -> &'static [ConfigDef] {
    &group::OTTLA_GROUP
}

/// Every config of a group, Ottla's own last.
pub fn all_group() -> impl Iterator<Item = &'static ConfigDef> {
    group::GROUP.iter().chain(&group::OTTLA_GROUP)
}

/// Every config of a client-metrics subscription.
pub fn all_client_metrics() -> impl Iterator<Item = &'static ConfigDef> {
    client_metrics::CLIENT_METRICS.iter()
}

/// Finds a config by binary search. A test checks that the tables are sorted by name.
fn find(table: &'static [ConfigDef], name: &str) -> Option<&'static ConfigDef> {
    table.binary_search_by(|def| def.name.cmp(name)).ok().and_then(|at| table.get(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_complete_and_their_defaults_valid() {
        for (table, len) in [
            (&broker::BROKER[..], 382),
            (&broker::OTTLA_BROKER[..], 64),
            (&topic::TOPIC[..], 38),
            (&topic::OTTLA_TOPIC[..], 20),
            (&group::GROUP[..], 27),
            (&group::OTTLA_GROUP[..], 5),
            (&client_metrics::CLIENT_METRICS[..], 3),
        ] {
            assert_eq!(table.len(), len);
            assert!(table.is_sorted_by(|a, b| a.name < b.name));
            for def in table {
                assert!(def.default_value().is_ok(), "{}", def.name);
                // Every row's check takes the values of its type.
                for text in ["1", "-5", "0.5", "true", "a,b,", ""] {
                    let _ = def.parse(text);
                }
                for synonym in def.synonyms {
                    assert!(broker(synonym.name).is_some(), "{}", synonym.name);
                }
            }
        }
    }

    #[test]
    fn topic_config_and_its_broker_defaults_agree_on_whether_they_take_effect() {
        for def in all_topic() {
            for synonym in def.synonyms {
                let default = broker(synonym.name).unwrap();
                assert_eq!(def.support.takes_effect(), default.support.takes_effect(), "{}", synonym.name);
            }
        }
    }
}
