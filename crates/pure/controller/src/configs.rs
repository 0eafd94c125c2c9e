//! Dynamic configs of topics, brokers, groups and client-metrics subscriptions.
//!
//! The checks that a broker runs on its own configs before it forwards a request are not repeated here, except for
//! the `balancer.` configs, on which the controller acts. Only the controller checks the configs of mirrors and of
//! topic policies.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::configs::mirrors;
use ottla_metadata::configs::{
    self, AlterOperation, ConfigDef, ConfigMap, ConfigType, Described, ownership, pauses,
};
use ottla_metadata::{ConfigResource, broker_key, topic_policies};
use ottla_model::{ConfigResourceType, ErrorCode, NodeId};
use ottla_protocol::Str;
use ottla_protocol::api::alter_configs::{self, AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ottla_protocol::records::metadata::{
    ClearElrRecord, ConfigRecord, MetadataRecord, PartitionChangeRecord,
};

use crate::admitted_configs::AdmittedConfigs;
use crate::balancer_configs::{BrokerList, check_balancer_config, is_balancer_config};
use crate::outcome::{code_and_message, each_once};
use crate::policies::{self, PolicyControl};
use crate::{Outcome, Rejection, State, delivery_guard, mirror_configs, tier_guard, topic_names};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

const VALUE_LEN_MAX: usize = 32_767;
const MIN_INSYNC_REPLICAS: &str = broker_key!("min.insync.replicas").name();
const CORDONED_LOG_DIRS: &str = broker_key!("cordoned.log.dirs").name();

#[derive(Clone, Debug)]
pub(crate) struct ConfigChange {
    name: String,
    operation: AlterOperation,
    value: String,
}

impl ConfigChange {
    pub fn set(name: String, value: String) -> Self {
        Self { name, operation: AlterOperation::Set, value }
    }
}

/// Whether the resource exists already or is created by the same batch.
#[derive(Clone, Copy)]
enum Resource<'a> {
    Existing(&'a PolicyControl<'a>),
    /// The caller applies the policies, once it knows the topic's size.
    New,
}

pub(crate) struct ConfigControl<'a> {
    pub state: State<'a>,
}

impl ConfigControl<'_> {
    pub fn incremental_alter(
        &self,
        request: &IncrementalAlterConfigsRequest,
        policies: &PolicyControl<'_>,
    ) -> Outcome<IncrementalAlterConfigsResponse> {
        let (mut records, mut responses) = (Vec::new(), Vec::with_capacity(request.resources.len()));
        let mut admitted = AdmittedConfigs::new(self.state);
        let key = |resource: &AlterConfigsResource| (resource.resource_type, resource.resource_name.clone());
        for (resource, is_once) in
            each_once(&request.resources, key, "Each resource must appear at most once.")
        {
            let (resource_type, resource_name) = key(resource);
            let result = is_once.and_then(|()| read_changes(&resource.configs)).and_then(|changes| {
                self.alter(
                    resource_type,
                    &resource_name,
                    &changes,
                    Resource::Existing(policies),
                    &mut admitted,
                )
            });
            let (error_code, error_message) = code_and_message(&result);
            responses.push(AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            });
            records.extend(result.unwrap_or_default());
        }
        if request.validate_only {
            records.clear();
        }
        Outcome::new(records, IncrementalAlterConfigsResponse { responses, ..Default::default() })
    }

    /// The old request: what is not named is deleted, except for mirrors, topic policies and the store's owner.
    pub fn alter_all(
        &self,
        request: &AlterConfigsRequest,
        policies: &PolicyControl<'_>,
    ) -> Outcome<AlterConfigsResponse> {
        let change = |name: &Str, operation: AlterOperation, value: Option<Str>| AlterableConfig {
            name: name.clone(),
            config_operation: operation as i8,
            value,
        };
        let resource = |resource: &alter_configs::AlterConfigsResource| {
            let named: BTreeSet<&str> = resource.configs.iter().map(|config| &*config.name).collect();
            let known = self.state.configs(resource.resource_type, &resource.resource_name);
            let is_kept = |name: &str| {
                mirrors::is_config(name)
                    || ownership::is_hidden(name)
                    || name.starts_with(topic_policies::PREFIX)
            };
            let others = known.keys().filter(|name| !named.contains(&***name) && !is_kept(name));
            let others = others.map(|name| Str::from(&**name));
            let set = resource.configs.iter().map(|c| change(&c.name, AlterOperation::Set, c.value.clone()));
            AlterConfigsResource {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                configs: set.chain(others.map(|name| change(&name, AlterOperation::Delete, None))).collect(),
            }
        };
        let resources = request.resources.iter().map(resource).collect();
        let validate_only = request.validate_only;
        let outcome =
            self.incremental_alter(&IncrementalAlterConfigsRequest { resources, validate_only }, policies);
        let convert = |response: AlterConfigsResourceResponse| alter_configs::AlterConfigsResourceResponse {
            error_code: response.error_code,
            error_message: response.error_message,
            resource_type: response.resource_type,
            resource_name: response.resource_name,
        };
        let responses = outcome.response.responses.into_iter().map(convert).collect();
        Outcome::new(outcome.records, AlterConfigsResponse { responses, ..Default::default() })
    }

    /// The records for a topic that the same batch creates.
    pub fn topic_records(
        &self,
        topic: &Str,
        changes: &[ConfigChange],
    ) -> Result<Vec<MetadataRecord>, Rejection> {
        self.alter(TOPIC, topic, changes, Resource::New, &mut AdmittedConfigs::new(self.state))
    }

    /// Returns the records that remove a broker from the balancer's lists, so that they do not apply to a later broker
    /// with its id.
    pub fn unlist(&self, id: NodeId) -> Vec<MetadataRecord> {
        let unlist = |list: BrokerList| {
            let mut brokers = self.state.listed(list);
            brokers.remove(&id).then(|| {
                let others: Vec<String> = brokers.iter().map(NodeId::to_string).collect();
                // Deleting the config would uncover the list of the file.
                let is_needed =
                    !others.is_empty() || self.state.config.static_broker.contains_key(list.name());
                MetadataRecord::Config(ConfigRecord {
                    resource_type: BROKER,
                    resource_name: Str::default(),
                    name: Str::from(list.name()),
                    value: is_needed.then(|| Str::from(others.join(","))),
                })
            })
        };
        BrokerList::ALL.into_iter().filter_map(unlist).collect()
    }

    /// Returns every config of a topic with these overrides, as CreateTopics reports them.
    pub fn effective_topic_configs(&self, overrides: &ConfigMap) -> Vec<Described> {
        let mut all = self.state.layers().describe_topic_configs(overrides);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    fn alter(
        &self,
        resource_type: i8,
        name: &Str,
        changes: &[ConfigChange],
        resource: Resource<'_>,
        admitted: &mut AdmittedConfigs<'_>,
    ) -> Result<Vec<MetadataRecord>, Rejection> {
        let current = match resource {
            Resource::Existing(_) => self.state.configs(resource_type, name),
            Resource::New => ConfigMap::new(),
        };
        let mut after = current.clone();
        let mut records = Vec::new();
        for change in changes {
            let before = current.get(change.name.as_str());
            let value = self.changed_value(resource_type, change, before.map(|value| &**value))?;
            if let Some(value) =
                value.as_ref().filter(|_| resource_type == BROKER && is_balancer_config(&change.name))
            {
                check_balancer_config(name, &change.name, value)
                    .map_err(|error| Rejection::new(ErrorCode::InvalidConfig, error.0))?;
            }
            if resource_type == BROKER {
                ownership::check_change(&change.name, before.map(|value| &**value), value.as_deref())
                    .map_err(|message| Rejection::new(ErrorCode::InvalidConfig, message))?;
            }
            match &value {
                Some(value) => after.insert(Arc::from(change.name.as_str()), Arc::from(value.as_str())),
                None => after.remove(change.name.as_str()),
            };
            // A broker's record is written even if nothing changes: it makes the broker read its key stores again.
            if resource_type == BROKER || value.as_deref() != before.map(|value| &**value) {
                records.push(MetadataRecord::Config(ConfigRecord {
                    resource_type,
                    resource_name: name.clone(),
                    name: Str::from(change.name.as_str()),
                    value: value.clone().map(Str::from),
                }));
            }
            if resource_type == BROKER {
                records.extend(tier_guard::conflict_records(self.state, &change.name, value.as_deref()));
            }
        }
        self.check_resource(resource_type, name, resource)?;
        self.check_values(resource_type, name, &current, &after)?;
        self.check_min_isr(resource_type, name, changes, &after)?;
        match resource_type {
            TOPIC => records.extend(mirror_configs::change_topic(self.state, name, &current, &after)?),
            BROKER => records.extend(mirror_configs::change_mirrors(self.state, name, &current, &after)?),
            _ => {}
        }
        match (resource_type, resource) {
            (TOPIC, Resource::Existing(policies)) => {
                let sets_state = changes.iter().any(|change| change.name == mirrors::STATE);
                policies.check_configs(name, &current, &after, sets_state)?;
            }
            (BROKER, _) => policies::check_change(name, &current, &after)?,
            _ => {}
        }
        if let Some(kind) = ConfigResourceType::from_number(resource_type) {
            let resource = ConfigResource::new(kind, name);
            tier_guard::check_configs(admitted, &resource, &after)
                .and_then(|()| delivery_guard::check_configs(admitted, &resource, &after))
                .map_err(|message| Rejection::new(ErrorCode::InvalidConfig, message))?;
            admitted.admit(resource, &after);
        }
        if after.get(MIN_INSYNC_REPLICAS) != current.get(MIN_INSYNC_REPLICAS) && self.state.elr_enabled() {
            let topic_name = if resource_type == TOPIC { name.clone() } else { Str::default() };
            records.push(MetadataRecord::ClearElr(ClearElrRecord { topic_name: topic_name.clone() }));
            records.extend(self.eligible_of_leaderless(&topic_name));
        }
        Ok(records)
    }

    /// Returns records that restore the ELR of leaderless partitions: nothing can be committed there that those
    /// replicas would lack. Apache Kafka clears the ELR, so such a partition stays offline when they return. An empty
    /// `topic` means all topics.
    fn eligible_of_leaderless(&self, topic: &str) -> Vec<MetadataRecord> {
        let ids = |nodes: &[NodeId]| Some(nodes.iter().map(|node| node.0).collect());
        let mut records = Vec::new();
        let one = self.state.topic(topic).into_iter();
        let all = topic.is_empty().then(|| self.state.topics()).into_iter().flatten();
        for known in one.chain(all) {
            for (&partition_id, partition) in known.partitions.iter() {
                let is_known = !partition.elr.is_empty() || !partition.last_known_elr.is_empty();
                if is_known && !partition.leader.is_some() {
                    records.push(MetadataRecord::PartitionChange(PartitionChangeRecord {
                        topic_id: known.id,
                        partition_id,
                        eligible_leader_replicas: ids(&partition.elr),
                        last_known_elr: ids(&partition.last_known_elr),
                        ..Default::default()
                    }));
                }
            }
        }
        records
    }

    fn changed_value(
        &self,
        resource_type: i8,
        change: &ConfigChange,
        before: Option<&str>,
    ) -> Result<Option<String>, Rejection> {
        if resource_type == BROKER
            && change.name == CORDONED_LOG_DIRS
            && !self.state.metadata_version().supports_cordoned_directories()
        {
            let message = format!(
                "The {CORDONED_LOG_DIRS} configuration value cannot be set because it requires metadata.version >= 4.3-IV0"
            );
            return Err(Rejection::new(ErrorCode::InvalidConfig, message));
        }
        let value = match change.operation {
            AlterOperation::Delete => return Ok(None),
            AlterOperation::Set if resource_type == TOPIC && change.name == mirrors::STATE => {
                mirror_configs::next_state(before, &change.value)?.into()
            }
            AlterOperation::Set => change.value.clone(),
            operation => {
                let def = definition(resource_type, &change.name);
                let Some(def) = def.filter(|def| def.kind == ConfigType::List) else {
                    let message = format!(
                        "Can't {} to key {} because its type is not LIST.",
                        operation.name(),
                        change.name
                    );
                    return Err(Rejection::new(ErrorCode::InvalidConfig, message));
                };
                // What was set elsewhere is not to become the resource's own.
                let default = || Some(def.default_value().ok()??.to_string());
                // A balancer's list has one value in a cluster, so an edit must keep the entries of the file.
                let of_file =
                    self.state.config.static_broker.get(def.name).filter(|_| is_balancer_config(def.name));
                let base = before.or(of_file.map(|list| &**list)).map(str::to_owned).or_else(default);
                configs::edit_list(base.as_deref().unwrap_or(""), operation, &change.value)
            }
        };
        if value.len() > VALUE_LEN_MAX {
            let message = format!(
                "The configuration value cannot be added because it exceeds the maximum value size of {VALUE_LEN_MAX} bytes."
            );
            return Err(Rejection::new(ErrorCode::InvalidConfig, message));
        }
        // A group without pauses must keep no config that Apache Kafka does not know.
        Ok(Some(value).filter(|value| {
            resource_type != GROUP || change.name != pauses::NAME || !value.trim().is_empty()
        }))
    }

    fn check_resource(&self, resource_type: i8, name: &str, resource: Resource<'_>) -> Result<(), Rejection> {
        let invalid = |message: String| Err(Rejection::new(ErrorCode::InvalidRequest, message));
        match resource_type {
            TOPIC if name.is_empty() => invalid("Default topic resources are not allowed.".into()),
            TOPIC => {
                if let Some(reason) = topic_names::invalid_reason(name) {
                    return Err(Rejection::new(ErrorCode::InvalidTopicException, reason));
                }
                if matches!(resource, Resource::Existing(_)) && self.state.topic(name).is_none() {
                    let message = format!("The topic '{name}' does not exist.");
                    return Err(Rejection::new(ErrorCode::UnknownTopicOrPartition, message));
                }
                Ok(())
            }
            BROKER if name.is_empty() => Ok(()),
            BROKER => match name.parse::<i32>() {
                Err(_) => invalid(format!("Invalid broker name {name}")),
                Ok(id)
                    if self.state.broker(NodeId(id)).is_none() && !self.state.is_controller(NodeId(id)) =>
                {
                    Err(Rejection::new(
                        ErrorCode::BrokerIdNotRegistered,
                        format!("No node with id {id} found."),
                    ))
                }
                Ok(_) => Ok(()),
            },
            CLIENT_METRICS if name.is_empty() => invalid("Subscription name can't be empty".into()),
            GROUP if name.is_empty() => invalid("Default group resources are not allowed.".into()),
            CLIENT_METRICS | GROUP => Ok(()),
            unknown => invalid(format!("Unknown resource type {unknown}")),
        }
    }

    fn check_values(
        &self,
        resource_type: i8,
        name: &str,
        before: &ConfigMap,
        after: &ConfigMap,
    ) -> Result<(), Rejection> {
        if let Some(kind) = ConfigResourceType::from_number(resource_type).filter(|_| !after.is_empty())
            && let Some(needed) = self.state.image.features.missing_for_configs(kind)
        {
            let message =
                format!("Configs of this resource type require metadata.version {needed} or later.");
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        let checked = match resource_type {
            TOPIC => configs::check_topic(name, before, after, &self.state.layers()),
            GROUP => configs::check_group(after, &self.state.layers()),
            CLIENT_METRICS => configs::check_client_metrics(after),
            _ => Ok(()),
        };
        checked.map_err(|(code, message)| Rejection::new(code, message))
    }

    /// With eligible leader replicas the cluster has one minimum of in-sync replicas, and it stays set.
    fn check_min_isr(
        &self,
        resource_type: i8,
        name: &str,
        changes: &[ConfigChange],
        after: &ConfigMap,
    ) -> Result<(), Rejection> {
        let touched = changes.iter().any(|change| change.name == MIN_INSYNC_REPLICAS);
        if resource_type != BROKER || !touched || !self.state.elr_enabled() {
            return Ok(());
        }
        let reject = |message: &str| Err(Rejection::new(ErrorCode::InvalidConfig, message));
        if !name.is_empty() {
            return reject("Broker-level min.insync.replicas cannot be altered while ELR is enabled.");
        }
        if !after.contains_key(MIN_INSYNC_REPLICAS) {
            return reject("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.");
        }
        Ok(())
    }
}

fn definition(resource_type: i8, name: &str) -> Option<&'static ConfigDef> {
    match resource_type {
        TOPIC => configs::topic(name),
        BROKER => configs::broker(name),
        GROUP if name == pauses::NAME => configs::group(name),
        // Kafka knows the types of no other resource here, and so takes no entries for lists of theirs.
        _ => None,
    }
}

/// Parses the changes that a request makes to one resource.
fn read_changes(configs: &[AlterableConfig]) -> Result<Vec<ConfigChange>, Rejection> {
    let invalid = |message: String| Rejection::new(ErrorCode::InvalidRequest, message);
    let (mut changes, mut seen, mut nulls) = (Vec::new(), BTreeSet::new(), Vec::new());
    for AlterableConfig { name, config_operation: code, value } in configs {
        let operation = AlterOperation::from_number(*code).ok_or_else(|| {
            Rejection::new(ErrorCode::UnknownServerError, format!("Unknown operation type {code}"))
        })?;
        if !seen.insert(name) {
            return Err(invalid("Error due to duplicate config keys".into()));
        }
        if value.is_none() && operation != AlterOperation::Delete {
            nulls.push(name.to_string());
        }
        let value = value.as_ref().map(Str::to_string).unwrap_or_default();
        changes.push(ConfigChange { name: name.to_string(), operation, value });
    }
    match nulls.is_empty() {
        true => Ok(changes),
        false => Err(invalid(format!("Null value not supported for : {}", nulls.join(",")))),
    }
}
