//! Views and changes of the configs of topics, brokers, broker loggers, groups and client metrics subscriptions.

mod brokers;
mod cancelled;
mod plan;
mod redact;
pub(crate) mod risks;

use std::collections::BTreeSet;

use ottla_client::admin::{ConfigChange, ConfigEntry, ConfigResourceType as Kind, Resource};
use ottla_client::{Admin, Peers};
use ottla_metadata::configs::{Described, Layers};
use ottla_protocol::ApiKey;

pub use self::cancelled::cancelled_in_new_topic;
pub use self::plan::{ConfigPlan, ValueChange};
pub use self::redact::{redact_node, redact_topic};
pub use self::risks::risks_of_new_topic;
use crate::{Error, Result, selection, topic_policies};

/// Which configs of a resource [`describe`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every config, including defaults.
    All,
    /// The dynamic configs. For a broker these include the cluster-wide defaults.
    Dynamic,
    /// Only the dynamic configs set on exactly this resource, as `kafka-configs` shows them.
    Own,
}

/// Returns the configs of a resource, sorted by name.
pub async fn describe(admin: &Admin, resource: &Resource, scope: Scope) -> Result<Vec<ConfigEntry>> {
    let own_source = match resource.kind {
        Kind::Topic => "DYNAMIC_TOPIC_CONFIG",
        Kind::Broker if resource.name.is_empty() => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        Kind::Broker => "DYNAMIC_BROKER_CONFIG",
        Kind::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        Kind::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
        Kind::Group => "DYNAMIC_GROUP_CONFIG",
    };
    let mut configs = admin.describe_configs(resource).await?;
    configs.retain(|config| match scope {
        Scope::All => true,
        Scope::Dynamic => config.is_own(resource.kind),
        Scope::Own => config.source == own_source,
    });
    Ok(configs)
}

/// Adds the configs that an Ottla node describes only when they are set, with this version's defaults. `configs` is
/// the node's complete description. That of an Apache Kafka node, whose defaults are unknown here, stays as it is.
pub fn add_undescribed_defaults(configs: &mut Vec<ConfigEntry>) {
    // Apache Kafka describes a config that it does not know only if it is set, and then as sensitive.
    if !configs.iter().any(|config| config.name == "acks.durability" && !config.sensitive) {
        return;
    }
    // A name such as `remote.storage.option.<key>` stands for many configs.
    for def in ottla_metadata::configs::all_broker().filter(|def| !def.name.contains('<')) {
        if configs.iter().all(|config| config.name != def.name) {
            let Described { name, value, read_only, sensitive, .. } =
                Layers::default().describe_broker(def.name);
            let source = "DEFAULT_CONFIG";
            configs.push(ConfigEntry { name, value, source, read_only, sensitive, synonyms: Vec::new() });
        }
    }
    configs.sort_by(|a, b| a.name.cmp(&b.name));
}

/// Returns the built-in default of a config, if the broker reports one.
pub fn default_value(config: &ConfigEntry) -> Option<&str> {
    config.synonyms.iter().find(|(source, ..)| *source == "DEFAULT_CONFIG")?.2.as_deref()
}

/// Returns what a config of a topic or a broker means, if Ottla knows it.
pub fn description(kind: Kind, name: &str) -> Option<&'static str> {
    let config = match kind {
        Kind::Topic => ottla_metadata::configs::topic(name),
        Kind::Broker => ottla_metadata::configs::broker_or_listener(name),
        Kind::Group => ottla_metadata::configs::group(name),
        _ => None,
    };
    config.map(|config| config.doc).filter(|doc| !doc.is_empty())
}

/// Deletes and sets configs of a resource in one request. Other configs keep their values.
pub async fn alter(
    admin: &Admin,
    resource: &Resource,
    set: &[(String, String)],
    delete: &[String],
) -> Result<()> {
    topic_policies::validate(resource, set)?;
    Ok(admin.alter_configs(resource, &changes(set, delete)).await?)
}

/// Returns the error with which [`alter`] would fail, and changes nothing.
pub async fn validate(
    admin: &Admin,
    resource: &Resource,
    set: &[(String, String)],
    delete: &[String],
) -> Result<()> {
    topic_policies::validate(resource, set)?;
    Ok(admin.validate_configs(resource, &changes(set, delete)).await?)
}

fn changes(set: &[(String, String)], delete: &[String]) -> Vec<(String, ConfigChange)> {
    let delete = delete.iter().map(|name| (name.clone(), ConfigChange::Delete));
    let set = set.iter().map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())));
    delete.chain(set).collect()
}

/// Returns the names of the resources of one kind that exist or have configs.
pub async fn names(admin: &Admin, kind: Kind) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    match kind {
        Kind::Topic => {
            names.extend(admin.metadata().await?.topics.keys().map(ToString::to_string));
            if admin.client().peers() == Peers::Controllers {
                let node = "a controller".into();
                return Err(ottla_client::Error::Unsupported { key: ApiKey::Metadata, node }.into());
            }
        }
        Kind::Broker | Kind::BrokerLogger => {
            names.extend(admin.metadata().await?.brokers.keys().map(ToString::to_string));
        }
        Kind::ClientMetrics | Kind::Group => match admin.list_config_resources(&[kind]).await {
            // Brokers before 4.1 list only the groups that exist, not those that only have configs.
            Err(error) if kind == Kind::Group && error.is_unsupported() => {}
            listed => names.extend(listed?.into_iter().map(|found| found.name)),
        },
    }
    if kind == Kind::Group {
        names.extend(admin.list_groups().await?.into_iter().map(|group| group.id));
    }
    Ok(names)
}

/// Fails at once if the resource is a topic or broker that does not exist; a request for it might be retried until it
/// times out. Checks nothing on controllers, which list no topics and reject unknown resources themselves.
pub async fn require(admin: &Admin, resource: &Resource) -> Result<()> {
    match resource.kind {
        _ if admin.client().peers() == Peers::Controllers => Ok(()),
        Kind::Topic => {
            selection::topic(&*selection::metadata_for(admin, &[&resource.name]).await?, &resource.name)
                .map(drop)
        }
        Kind::Broker | Kind::BrokerLogger if !resource.name.is_empty() => {
            let id = resource.name.parse().map_err(|_| Error::InvalidBrokerId(resource.name.clone()))?;
            selection::require_brokers(&*admin.metadata().await?, [id])
        }
        _ => Ok(()),
    }
}
