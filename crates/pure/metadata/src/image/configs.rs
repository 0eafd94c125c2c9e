//! Configs that are set dynamically, by resource.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_model::{ConfigResourceType, LeaderEpoch, NodeId, Offset, Uuid};
use ottla_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use crate::ReplayError;
use crate::configs::{self, BrokerTarget, ConfigMap, Layers};

/// The dynamic configs, by resource. Resources without any are absent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigsImage {
    resources: OrdMap<ConfigResource, ConfigMap>,
}

/// A resource that has configs. A BROKER with an empty name means all brokers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    pub kind: ConfigResourceType,
    pub name: Arc<str>,
}

impl ConfigResource {
    pub fn new(kind: ConfigResourceType, name: &str) -> Self {
        Self { kind, name: name.into() }
    }

    pub fn topic(name: &str) -> Self {
        Self::new(ConfigResourceType::Topic, name)
    }

    pub fn broker(id: NodeId) -> Self {
        Self::new(ConfigResourceType::Broker, &id.to_string())
    }

    /// The defaults of all brokers.
    pub fn default_broker() -> Self {
        Self::new(ConfigResourceType::Broker, "")
    }
}

impl ConfigsImage {
    /// What is set on a resource; empty if nothing is.
    pub fn of(&self, resource: &ConfigResource) -> ConfigMap {
        self.resources.get(resource).cloned().unwrap_or_default()
    }

    pub fn topic(&self, name: &str) -> ConfigMap {
        self.of(&ConfigResource::topic(name))
    }

    pub fn group(&self, group_id: &str) -> ConfigMap {
        self.of(&ConfigResource::new(ConfigResourceType::Group, group_id))
    }

    /// Returns all resources that have configs, by type and name.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        self.resources.iter()
    }

    /// Returns the resources of one type that have configs, by name.
    pub fn of_kind(&self, kind: ConfigResourceType) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        let from_first = self.resources.range(ConfigResource::new(kind, "")..);
        from_first.take_while(move |(resource, _)| resource.kind == kind)
    }

    /// Returns the hidden configs that tie the cluster to its object store.
    pub fn store_owner(&self) -> configs::ownership::StoreOwner {
        configs::ownership::StoreOwner::from_configs(&self.of(&ConfigResource::default_broker()))
    }

    /// Returns whether a partition's log has been found to conflict with the store's.
    pub fn has_tier_conflict(&self, topic_id: Uuid, partition: i32) -> bool {
        let name = configs::ownership::conflict_name(topic_id, partition);
        self.of(&ConfigResource::default_broker()).contains_key(name.as_str())
    }

    /// Returns the value of a partition's [`given_up_name`](configs::ownership::given_up_name).
    pub fn given_up_for_tier(&self, topic_id: Uuid, partition: i32) -> Option<(LeaderEpoch, Offset)> {
        let all = self.of(&ConfigResource::default_broker());
        let value = all.get(configs::ownership::given_up_name(topic_id, partition).as_str())?;
        let (epoch, offset) = value.split_once(':')?;
        Some((LeaderEpoch(epoch.parse().ok()?), Offset(offset.parse().ok()?)))
    }

    /// Returns what a broker has recorded of its backed-up images and its leases.
    pub fn receipts(&self, broker: NodeId) -> configs::ownership::Receipts {
        configs::ownership::Receipts::from_configs(&self.of(&ConfigResource::default_broker()), broker)
    }

    /// Returns a broker's config layers: its static config, and the valid dynamic configs for it and for all brokers.
    pub fn layers(&self, broker: NodeId, static_broker: ConfigMap) -> Layers {
        let applied = |target, resource| configs::without_ignored(target, self.of(&resource));
        let mut dynamic_default = applied(BrokerTarget::AllBrokers, ConfigResource::default_broker());
        for name in dynamic_default.clone().keys().filter(|name| configs::is_hidden(name)) {
            dynamic_default.remove(name);
        }
        Layers {
            dynamic_broker: applied(BrokerTarget::ThisBroker, ConfigResource::broker(broker)),
            dynamic_default,
            static_broker,
        }
    }

    pub(crate) fn replay(&mut self, record: &ConfigRecord) -> Result<ConfigResource, ReplayError> {
        let bad = ReplayError::BadValue {
            record: "ConfigRecord",
            field: "resourceType",
            value: record.resource_type.into(),
        };
        let kind = ConfigResourceType::from_number(record.resource_type).ok_or(bad)?;
        let resource = ConfigResource::new(kind, &record.resource_name);
        let mut settings = self.of(&resource);
        match &record.value {
            // Older logs contain configs that Kafka 4.0 removed. Keeping them would make every change of the resource
            // invalid.
            Some(value) if configs::is_known(kind, &record.name) => {
                drop(settings.insert(Arc::from(&*record.name), Arc::from(&**value)));
            }
            _ => drop(settings.remove(&*record.name)),
        }
        match settings.is_empty() {
            true => drop(self.resources.remove(&resource)),
            false => drop(self.resources.insert(resource.clone(), settings)),
        }
        Ok(resource)
    }

    /// Whether something was set.
    pub(crate) fn remove(&mut self, resource: &ConfigResource) -> bool {
        self.resources.remove(resource).is_some()
    }

    pub(super) fn write(&self, records: &mut Vec<MetadataRecord>) {
        for (resource, settings) in &self.resources {
            for (name, value) in settings {
                let record = ConfigRecord {
                    resource_type: resource.kind as i8,
                    resource_name: resource.name.as_ref().into(),
                    name: name.as_ref().into(),
                    value: Some(value.as_ref().into()),
                };
                records.push(record.into());
            }
        }
    }
}
