//! The configs of the cluster during one request. Two changes that are harmless alone can break a rule together, so
//! each is checked against the result of the earlier ones.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::ConfigResource;
use ottla_metadata::configs::{self, BrokerTarget, ConfigMap, Layers};
use ottla_model::ConfigResourceType;

use crate::State;

/// The configs of the image, and the changes that a request has made so far.
pub(crate) struct AdmittedConfigs<'a> {
    pub state: State<'a>,
    admitted: BTreeMap<ConfigResource, ConfigMap>,
}

impl<'a> AdmittedConfigs<'a> {
    pub fn new(state: State<'a>) -> Self {
        Self { state, admitted: BTreeMap::new() }
    }

    /// Assumes from now on that a resource has the configs `after`.
    pub fn admit(&mut self, resource: ConfigResource, after: &ConfigMap) {
        self.admitted.insert(resource, after.clone());
    }

    pub fn configs(&self, resource: &ConfigResource) -> ConfigMap {
        self.admitted.get(resource).cloned().unwrap_or_else(|| self.state.image.configs.of(resource))
    }

    pub fn of_kind(&self, kind: ConfigResourceType) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        let unchanged =
            self.state.image.configs.of_kind(kind).filter(|(it, _)| !self.admitted.contains_key(it));
        unchanged.chain(self.admitted.iter().filter(move |(it, _)| it.kind == kind))
    }

    /// Returns the brokers that have dynamic configs of their own, and the resource of all brokers for the others.
    pub fn brokers(&self) -> BTreeSet<ConfigResource> {
        let known = self.of_kind(ConfigResourceType::Broker).map(|(broker, _)| broker.clone());
        known.chain([ConfigResource::default_broker()]).collect()
    }

    /// Returns the configs of one of [`Self::brokers`], after an optional change of one resource.
    pub fn layers(&self, broker: &ConfigResource, change: Option<(&ConfigResource, &ConfigMap)>) -> Layers {
        let applied = |target, resource: &ConfigResource| {
            let changed = change.filter(|(changed, _)| *changed == resource).map(|(_, after)| after.clone());
            configs::without_ignored(target, changed.unwrap_or_else(|| self.configs(resource)))
        };
        Layers {
            dynamic_broker: match broker.name.is_empty() {
                true => ConfigMap::new(),
                false => applied(BrokerTarget::ThisBroker, broker),
            },
            dynamic_default: applied(BrokerTarget::AllBrokers, &ConfigResource::default_broker()),
            static_broker: self.state.config.static_broker.clone(),
        }
    }
}
