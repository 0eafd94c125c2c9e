//! Configs of topics, brokers and groups.

use ottla_model::{ConfigResourceType, ErrorCode, NodeId};
use ottla_protocol::ApiKey;
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::api::list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use super::{Admin, Effect, checked, missing};
use crate::client::{Feature, Peers, Portable, Target};
use crate::error::{Error, Result};

/// A resource that has configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The resource type: topic, broker, broker logger, client metrics or group.
    pub kind: ConfigResourceType,
    /// The topic name, group id or broker id. For a broker, the empty string selects the cluster-wide defaults.
    pub name: String,
}

/// A config of a resource, as described by a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The config name.
    pub name: String,
    /// The value. `None` if the config is sensitive or has no value.
    pub value: Option<String>,
    /// The source of the value, by its Kafka name: `DYNAMIC_TOPIC_CONFIG`, `STATIC_BROKER_CONFIG`, `DEFAULT_CONFIG` and
    /// so on.
    pub source: &'static str,
    /// Whether changing the config requires a restart.
    pub read_only: bool,
    /// Whether the value is a secret, which the broker does not return.
    pub sensitive: bool,
    /// The values that apply to this config as `(source, name, value)`, in order of precedence. The first is in effect.
    pub synonyms: Vec<(&'static str, String, Option<String>)>,
}

impl ConfigEntry {
    /// Returns whether the value was set dynamically for a resource of type `kind`, as opposed to being inherited. For
    /// brokers this includes the dynamic cluster-wide defaults.
    pub fn is_own(&self, kind: ConfigResourceType) -> bool {
        match kind {
            ConfigResourceType::Broker => {
                self.source.starts_with("DYNAMIC_") && self.source.contains("BROKER")
            }
            _ => self.source.starts_with("DYNAMIC_") && !self.source.contains("BROKER_CONFIG"),
        }
    }
}

/// A change to one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the config to this value.
    Set(String),
    /// Removes the override, so that the inherited or default value applies.
    Delete,
}

/// A change to some entries of a config that is a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListEdit {
    /// Adds the entries that the list lacks.
    Append = 2,
    /// Removes the entries.
    Subtract = 3,
}

impl Admin {
    /// Returns the value of a group's config as its coordinator knows it, or `None` if that knows no such config.
    pub async fn coordinator_config(&self, group: &str, name: &str) -> Result<Option<String>> {
        let described = DescribeConfigsResource {
            resource_type: ConfigResourceType::Group as i8,
            resource_name: group.into(),
            configuration_keys: Some(vec![name.into()]),
        };
        let request = DescribeConfigsRequest { resources: vec![described], ..Default::default() };
        let response = self.request(super::groups::coordinator(group), request, check_described).await?;
        let mut configs = response.results.into_iter().flat_map(|result| result.configs);
        Ok(configs.find(|config| config.name == name).and_then(|config| Some(config.value?.to_string())))
    }

    /// Returns all configs of a resource, sorted by name.
    pub async fn describe_configs(&self, resource: &Resource) -> Result<Vec<ConfigEntry>> {
        let described = DescribeConfigsResource {
            resource_type: resource.kind as i8,
            resource_name: resource.name.as_str().into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![described],
            include_synonyms: true,
            include_documentation: false,
        };
        let response = self.request_configs(resource, request, check_described).await?;
        let configs = response.results.into_iter().flat_map(|result| result.configs);
        let text = |text: ottla_protocol::Str| text.as_str().to_owned();
        let mut entries: Vec<_> = configs
            .map(|config| ConfigEntry {
                name: text(config.name),
                value: config.value.map(text),
                source: source_name(config.config_source),
                read_only: config.read_only,
                sensitive: config.is_sensitive,
                synonyms: config
                    .synonyms
                    .into_iter()
                    .map(|synonym| (source_name(synonym.source), text(synonym.name), synonym.value.map(text)))
                    .collect(),
            })
            .collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// Lists the resources of the given types, or of all types if `kinds` is empty. Topics, brokers and groups are
    /// listed even if they have no config overrides. Brokers before 4.1 can list only client metrics subscriptions.
    pub async fn list_config_resources(&self, kinds: &[ConfigResourceType]) -> Result<Vec<Resource>> {
        let resource_types = kinds.iter().map(|kind| *kind as i8).collect();
        let check = |response: &ListConfigResourcesResponse| checked(response.error_code);
        let response =
            self.request(Target::Any, ListConfigResourcesRequest { resource_types }, check).await?;
        let resources = response.config_resources.into_iter().filter_map(|resource| {
            let kind = ConfigResourceType::from_number(resource.resource_type)?;
            Some(Resource { kind, name: resource.resource_name.as_str().to_owned() })
        });
        Ok(resources.collect())
    }

    /// Applies `changes` to a resource and leaves its other configs unchanged (IncrementalAlterConfigs).
    pub async fn alter_configs(&self, resource: &Resource, changes: &[(String, ConfigChange)]) -> Result<()> {
        self.request_alteration(resource, alterable(changes), Effect::Apply).await
    }

    /// Returns the error with which [`Self::alter_configs`] would fail, and changes nothing.
    pub async fn validate_configs(
        &self,
        resource: &Resource,
        changes: &[(String, ConfigChange)],
    ) -> Result<()> {
        self.request_alteration(resource, alterable(changes), Effect::ValidateOnly).await
    }

    /// Appends the comma-separated `entries` to a list, or subtracts them. Concurrent edits do not undo each other.
    pub async fn edit_list_config(
        &self,
        resource: &Resource,
        name: &str,
        edit: ListEdit,
        entries: &str,
    ) -> Result<()> {
        let config =
            AlterableConfig { name: name.into(), config_operation: edit as i8, value: Some(entries.into()) };
        self.request_alteration(resource, vec![config], Effect::Apply).await
    }

    async fn request_alteration(
        &self,
        resource: &Resource,
        configs: Vec<AlterableConfig>,
        effect: Effect,
    ) -> Result<()> {
        let altered = AlterConfigsResource {
            resource_type: resource.kind as i8,
            resource_name: resource.name.as_str().into(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![altered],
            validate_only: effect == Effect::ValidateOnly,
        };
        let check = |response: &IncrementalAlterConfigsResponse| {
            let Some(result) = response.responses.first() else { return missing() };
            Error::check(result.error_code, result.error_message.as_deref())
        };
        self.request_configs(resource, request, check).await.map(drop)
    }

    /// Sends a config request. No API version says which resource types a broker knows, and it rejects the others as
    /// invalid. That error is replaced if the broker also lacks an API version of the release that added the type.
    async fn request_configs<R: Portable>(
        &self,
        resource: &Resource,
        request: R,
        check: impl Fn(&R::Response) -> Result<()> + Sync,
    ) -> Result<R::Response> {
        let result = self.request(self.configs_of(resource), request, check).await;
        let (name, release, key, version) = match resource.kind {
            ConfigResourceType::BrokerLogger => ("broker loggers", "2.4", ApiKey::OffsetDelete, 0),
            ConfigResourceType::ClientMetrics => {
                ("client metrics subscriptions", "3.7", ApiKey::ListConfigResources, 0)
            }
            ConfigResourceType::Group => ("group configs", "4.0", ApiKey::DescribeCluster, 2),
            ConfigResourceType::Topic | ConfigResourceType::Broker => return result,
        };
        if self.client.peers() == Peers::Brokers
            && result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::InvalidRequest))
            && let Some(broker) = self.metadata().await?.brokers.values().next()
            && self.client.version_of(broker.id, key).await? < Some(version)
        {
            return Err(Feature { name, release }.missing_at(&format!("{}:{}", broker.host, broker.port)));
        }
        result
    }

    /// Chooses the node for a config request. A node serves its own configs. Brokers forward other changes to the
    /// active controller; controllers do not.
    fn configs_of(&self, resource: &Resource) -> Target {
        match (resource.kind, resource.name.parse(), self.client.peers()) {
            (ConfigResourceType::Broker | ConfigResourceType::BrokerLogger, Ok(id), _) => {
                Target::Node(NodeId(id))
            }
            (.., Peers::Brokers) => Target::Any,
            (.., Peers::Controllers) => Target::Controller,
        }
    }
}

fn check_described(response: &DescribeConfigsResponse) -> Result<()> {
    let Some(result) = response.results.first() else { return missing() };
    Error::check(result.error_code, result.error_message.as_deref())
}

fn alterable(changes: &[(String, ConfigChange)]) -> Vec<AlterableConfig> {
    let configs = changes.iter().map(|(name, change)| {
        let (config_operation, value) = match change {
            ConfigChange::Set(value) => (0, Some(value.as_str().into())),
            ConfigChange::Delete => (1, None),
        };
        AlterableConfig { name: name.as_str().into(), config_operation, value }
    });
    configs.collect()
}

fn source_name(source: i8) -> &'static str {
    match source {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}
