//! The check that no Apache Kafka broker is in the cluster when a mirror is created. It would accept writes to the
//! mirror's topics.
//!
//! The metadata does not tell the two implementations apart, so this queries the brokers that are reachable now.

use std::time::Duration;

use ottla_auth::acl::Operation;
use ottla_metadata::{BrokerRegistration, ConfigResource, mirrors};
use ottla_model::NodeId;
use ottla_protocol::PrivateKey;
use ottla_rpc::{NodeAddress, NodeClient};

use super::groups;
use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::roles::Node;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns why the configs with these `names` must not be set, if they create a mirror.
pub async fn objection(node: &Node, context: &RequestContext, names: Vec<&str>) -> Option<String> {
    let image = node.image().clone();
    let known = image.configs.of(&ConfigResource::default_broker());
    let creates = |name: &&str| {
        mirrors::split_config_name(name).is_some_and(|(_, key)| key == "bootstrap.servers")
            && !known.contains_key(*name)
    };
    if !names.iter().any(creates)
        || !Access::new(node.broker(), context).quiet().allows_cluster(Operation::Alter)
    {
        return None;
    }
    let others = image.cluster.alive_brokers().filter(|broker| broker.id != node.id());
    let probes: Vec<_> = others.map(|broker| if_foreign(node, broker)).collect();
    let id = groups::all(probes.into_iter()).await.into_iter().flatten().next()?;
    Some(format!(
        "Broker {id} is not an Ottla broker that supports mirrors, and would accept writes to their topics."
    ))
}

/// Returns the id of a broker that responds, and does not advertise the private API that every Ottla node does.
async fn if_foreign(node: &Node, broker: &BrokerRegistration) -> Option<NodeId> {
    let listener = broker.listener(&node.broker().context.config.inter_broker_listener)?;
    let address = NodeAddress { host: listener.host.to_string(), port: listener.port };
    let client_id = format!("broker-{}-mirrors", node.id());
    let client =
        NodeClient::connect(&node.security().to_brokers(), &address, &client_id, TIMEOUT).await.ok()?;
    (!PrivateKey::OF_EVERY_NODE.is_listed_in(&client.peer().api_keys)).then_some(broker.id)
}
