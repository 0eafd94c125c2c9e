//! The checks that all brokers support a feature when it is turned on. Apache Kafka would accept writes to a mirror's
//! topics. Both it and an older Ottla would deliver the records of a delayed or scheduled topic at once, and
//! ignore a group's pauses and its order.
//!
//! The metadata does not tell the implementations apart, so this queries the brokers that are reachable now. A delay is
//! checked by the broker that receives the request, and also by the controller, to which any broker may forward it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_auth::SecurityProtocol;
use ottla_auth::acl::Operation;
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::configs::delivery::Timing;
use ottla_metadata::configs::mirrors;
use ottla_metadata::configs::pauses::{self, Pause};
use ottla_metadata::{BrokerRegistration, ConfigResource, broker_key, group_key};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_protocol::PrivateKey;
use ottla_rpc::{NodeAddress, NodeClient, RpcNetwork, Security};

use super::config_access::{ConfigChanges, ResourceKey};
use super::groups;
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::roles::Node;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The versions of Diagnose from which a broker supports mirrors, delays, and the pauses and the order of groups.
const MIRRORS_VERSION: i16 = 0;
const DELAYS_VERSION: i16 = 1;
const GROUPS_VERSION: i16 = 2;
const ORDER: &str = group_key!("share.delivery.order").name();

/// The resources of a request whose configs must not be set.
pub struct Objections(Vec<(BTreeSet<ResourceKey>, String)>);

impl Objections {
    /// Checks the changes that create a mirror, give a topic another delay or a schedule, or restrict a group.
    pub async fn to<R: ConfigChanges>(
        node: &Node,
        context: &RequestContext,
        resources: &[R::Resource],
    ) -> Self {
        let (image, access) = (Arc::clone(&node.image()), Access::new(node.broker(), context).quiet());
        let known = image.configs.of(&ConfigResource::default_broker());
        let creates_mirror = |name: &str| {
            mirrors::split_config_name(name).is_some_and(|(_, key)| key == "bootstrap.servers")
                && !known.contains_key(name)
                && access.allows_cluster(Operation::Alter)
        };
        let (mut new_mirrors, mut delayed, mut restricted) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for resource in resources {
            let (kind, name) = R::key(resource);
            let mut timings = R::values(resource).filter_map(|(name, value)| Timing::set_by(name, value));
            if kind == ConfigResourceType::Broker as i8 && R::names(resource).any(creates_mirror) {
                new_mirrors.insert((kind, name));
            } else if kind == ConfigResourceType::Topic as i8
                && timings.any(|timing| timing != Timing::of(&image.configs.topic(&name)))
                && access.allows_topic(Operation::AlterConfigs, &name)
            {
                delayed.insert((kind, name));
            } else if kind == ConfigResourceType::Group as i8
                && R::values(resource)
                    .chain(R::appended(resource))
                    .any(|it| restricts(&image.configs.group(&name), it))
                && access.allows_group(Operation::AlterConfigs, &name)
            {
                restricted.insert((kind, name));
            }
        }
        let mut objections = Vec::new();
        if !new_mirrors.is_empty()
            && let Some(id) = first_without(node, MIRRORS_VERSION).await
        {
            let message = format!(
                "Broker {id} is not an Ottla broker that supports mirrors, and would accept writes to their topics."
            );
            objections.push((new_mirrors, message));
        }
        if !delayed.is_empty() {
            objections.extend(objection_to_delays(node).await.map(|message| (delayed, message)));
        }
        if !restricted.is_empty()
            && let Some(id) = first_without(node, GROUPS_VERSION).await
        {
            let message = format!(
                "Broker {id} does not support {} and {ORDER}, and would ignore them. It runs Apache Kafka or an older \
                 release of Ottla.",
                pauses::NAME
            );
            objections.push((restricted, message));
        }
        Self(objections)
    }

    /// Also objects to new entries of `cordoned.log.dirs` in a request that a client has sent to this controller. Only
    /// the broker can check its paths.
    pub fn at_controller<R: ConfigChanges>(
        mut self,
        node: &Node,
        context: &RequestContext,
        resources: &[R::Resource],
    ) -> Self {
        const CORDONED: &str = broker_key!("cordoned.log.dirs").name();
        let image = node.image();
        let access = Access::new(node.broker(), context).quiet();
        // Leave two cases to the controller, which has its own errors for them: an older metadata version, and a sender
        // without ALTER_CONFIGS.
        if context.is_forwarded
            || !image.metadata_version().supports_cordoned_directories()
            || !access.allows_cluster(Operation::AlterConfigs)
        {
            return self;
        }
        let entries = |list: &str| -> BTreeSet<String> {
            list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
        };
        let adds_entry = |resource: &&R::Resource| {
            let (kind, name) = R::key(resource);
            let known = image.configs.of(&ConfigResource::new(ConfigResourceType::Broker, &name));
            let known = entries(known.get(CORDONED).map_or("", |value| value));
            let mut lists = R::values(resource).chain(R::appended(resource));
            kind == ConfigResourceType::Broker as i8
                && lists.any(|(name, list)| name == CORDONED && !entries(list).is_subset(&known))
        };
        let message = format!(
            "When updating {CORDONED} via controllers, entries can only be removed, because a controller cannot check a \
             broker's paths. Send the request to that broker."
        );
        self.0.push((resources.iter().filter(adds_entry).map(R::key).collect(), message));
        self
    }

    /// Returns why a resource's configs must not be set.
    pub fn message(&self, resource: &ResourceKey) -> Option<&str> {
        self.0.iter().find(|(resources, _)| resources.contains(resource)).map(|(_, message)| &**message)
    }
}

/// Returns whether a value adds a pause or an order to the `known` configs of a group.
fn restricts(known: &ConfigMap, (name, value): (&str, &str)) -> bool {
    let before = known.get(name).map_or("", |value| value.trim());
    match name {
        pauses::NAME => {
            !BTreeSet::from_iter(Pause::parse_list(value)).is_subset(&Pause::parse_list(before).collect())
        }
        ORDER => value.trim() == "key" && before != "key",
        _ => false,
    }
}

/// Returns why no topic may get a delay or a schedule now.
pub async fn objection_to_delays(node: &Node) -> Option<String> {
    let id = first_without(node, DELAYS_VERSION).await?;
    Some(format!(
        "Broker {id} does not support delivery.delay.ms and delivery.mode, and would deliver records before they are \
         due. It runs Apache Kafka or an older release of Ottla."
    ))
}

/// Returns a broker that responds, and does not advertise this version of the API that every Ottla node has.
async fn first_without(node: &Node, version: i16) -> Option<NodeId> {
    let image = Arc::clone(&node.image());
    let others = image.cluster.alive_brokers().filter(|broker| broker.id != node.id());
    let probes = others.flat_map(|broker| ways_to(node, broker).into_iter().map(|way| (broker.id, way)));
    let probes = Vec::from_iter(probes.map(|(id, (network, address))| async move {
        let client_id = format!("node-{}-support", node.id());
        let client = NodeClient::connect(&network, &address, &client_id, TIMEOUT).await.ok()?;
        let listed =
            client.peer().api_keys.iter().find(|api| api.api_key == PrivateKey::OF_EVERY_NODE as i16);
        listed.is_none_or(|api| api.max_version < version).then_some(id)
    }));
    groups::all(probes.into_iter()).await.into_iter().flatten().next()
}

/// Returns how this node can request a broker's API versions.
///
/// A node that is only a controller knows neither the inter-broker listener nor its login, which that request does not
/// need. It tries each listener, and for TLS uses the stores of its own connections.
fn ways_to(node: &Node, broker: &BrokerRegistration) -> Vec<(Arc<RpcNetwork>, NodeAddress)> {
    let config = &node.broker().context.config;
    let ways = broker.listeners.iter().filter_map(|listener| {
        let network = if config.roles.broker {
            (*listener.name == *config.inter_broker_listener).then(|| node.security().to_brokers())?
        } else {
            let (own, with_tls) =
                (node.security().to_controllers(), [SecurityProtocol::Ssl, SecurityProtocol::SaslSsl]);
            let is_tls = with_tls.iter().any(|protocol| *protocol as i16 == listener.security_protocol);
            let tls = if is_tls { Some(own.security().tls?) } else { None };
            own.secured(Security { tls, sasl: None, ..own.security() })
        };
        Some((network, NodeAddress { host: listener.host.to_string(), port: listener.port }))
    });
    ways.collect()
}
