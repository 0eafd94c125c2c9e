//! The files that a report has for each node: `configs/ID.json` and `metrics/ID.txt`.

use anyhow::{Result, anyhow, bail};
use futures_util::future::{join, join_all};
use ottla_admin::health::{Health, NodeState, Quorum};
use ottla_admin::{configs, load, voters};
use ottla_client::admin::{ConfigEntry, ConfigResourceType, Resource};
use ottla_client::{Admin, ClientConfig, Peers};
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::DiagnoseRequest;
use serde_json::{Value, json};

use super::{Contents, TIMEOUT, limited};
use crate::exit;

/// Adds the files of the nodes in `health`, and of the voters that are only controllers. `config` is that of `admin`.
pub async fn collect(admin: &Admin, config: &ClientConfig, health: &Health, contents: &mut Contents) {
    let reach = |state: &NodeState| match state {
        NodeState::Up => Ok(admin),
        NodeState::Fenced => Err("the broker is fenced".to_owned()),
        NodeState::Unreachable(reason) => Err(format!("the node cannot be reached: {reason}")),
    };
    let mut nodes: Vec<_> = health.nodes.iter().map(|(id, node)| (*id, reach(&node.state))).collect();
    let separate: Vec<_> = match &health.quorum {
        Quorum::Active(view) if health.peers == Peers::Brokers => {
            let voters = view.quorum.current_voters.iter().map(|voter| NodeId(voter.replica_id));
            voters.filter(|id| !health.nodes.contains_key(id)).collect()
        }
        _ => Vec::new(),
    };
    let controllers;
    if !separate.is_empty() {
        controllers = limited(voters::connect_to_controllers(admin, config)).await.map_err(|error| {
            format!("the controllers cannot be reached ({}); use --bootstrap-controller", exit::text(&error))
        });
        nodes.extend(separate.into_iter().map(|id| (id, controllers.as_ref().map_err(Clone::clone))));
    }
    let fetched = join_all(nodes.iter().map(async |(id, admin)| match admin {
        Ok(admin) => join(describe_configs(admin, *id), fetch_metrics(admin, *id)).await,
        Err(reason) => (Err(anyhow!("{reason}")), Err(anyhow!("{reason}"))),
    }));
    for ((id, _), (configs, metrics)) in nodes.iter().zip(fetched.await) {
        let configs = configs.map(|configs| to_json(configs, metrics.as_deref().ok()));
        contents.add_json(&format!("configs/{id}.json"), configs);
        contents.add(&format!("metrics/{id}.txt"), metrics.map(String::into_bytes));
    }
}

async fn describe_configs(admin: &Admin, id: NodeId) -> Result<Vec<ConfigEntry>> {
    limited(admin.describe_configs(&Resource { kind: ConfigResourceType::Broker, name: id.to_string() }))
        .await
}

async fn fetch_metrics(admin: &Admin, id: NodeId) -> Result<String> {
    let request = DiagnoseRequest { metrics: true, ..Default::default() };
    match load::diagnose(admin.client(), id, &request, TIMEOUT).await {
        Err(error) if error.is_unsupported() => {
            bail!("the node reports no metrics, as Apache Kafka does not")
        }
        Err(error) => Err(error.into()),
        Ok(response) if response.metrics.is_empty() => bail!("the node is starting or stopping"),
        Ok(response) => Ok(String::from_utf8_lossy(&response.metrics).into_owned()),
    }
}

fn to_json(mut entries: Vec<ConfigEntry>, metrics: Option<&str>) -> Value {
    configs::redact_node(&mut entries, metrics);
    let entry = |it: ConfigEntry| json!({"name": it.name, "value": it.value, "source": it.source, "sensitive": it.sensitive});
    entries.into_iter().map(entry).collect()
}
