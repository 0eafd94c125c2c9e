//! The files of a report that describe the whole cluster.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use futures_util::future::join_all;
use ottla_admin::health::{Health, NodeState, Quorum};
use ottla_admin::reach::Coordinated;
use ottla_admin::survey::{self, Progress};
use ottla_admin::topics::{self, Detail, PartitionView, TopicView};
use ottla_admin::{configs, load};
use ottla_client::admin::{GroupListing, OffsetSpec};
use ottla_client::{Admin, Error, Peers, Target};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use serde_json::{Value, json};

use super::{Contents, TIMEOUT, limited};
use crate::cluster::{broker_table, health};
use crate::load::history::event_table;
use crate::quorum;

const BROKERS: &str = "brokers.json";
const TOPICS: &str = "topics.json";
const GROUPS: &str = "groups.json";

pub async fn collect(admin: &Admin, health: Health, contents: &mut Contents) {
    contents.add_json("quorum.json", describe_quorum(admin, &health).await);
    contents.add_json("events.json", events(admin).await);
    if health.peers == Peers::Brokers {
        contents.add_json(BROKERS, limited(broker_table(admin)).await.map(|table| table.to_json()));
        add_topics(admin, &health, contents).await;
        add_groups(admin, &health, contents).await;
    } else {
        for path in [BROKERS, TOPICS, GROUPS] {
            contents.add_error(path, &anyhow!("controllers do not report this; use --bootstrap"));
        }
    }
    contents.add_json("health.json", Ok(health::with_notes_as_json(admin, health, TIMEOUT).await));
}

/// Uses the response that the health check has received. Without a quorum, another request would block its connection.
async fn describe_quorum(admin: &Admin, health: &Health) -> Result<Value> {
    let view = match &health.quorum {
        Quorum::Active(view) => view,
        Quorum::Missing if health.has_wrong_addresses() => {
            return Err(anyhow!("no broker can be reached at its advertised address"));
        }
        Quorum::Missing => return Err(anyhow!("there is no active controller")),
        Quorum::Unknown(reason) => return Err(anyhow!("{reason}")),
    };
    let mut status = limited(quorum::status(admin, view)).await?.to_json()[0].take();
    status["replicas"] = quorum::replication(view).to_json();
    Ok(status)
}

async fn events(admin: &Admin) -> Result<Value> {
    let events = limited(load::events(admin, None, TIMEOUT / 2)).await?;
    Ok(event_table(events.context("no node reports events, as Apache Kafka does not")?).to_json())
}

async fn add_topics(admin: &Admin, health: &Health, contents: &mut Contents) {
    let all: Vec<_> = health.metadata.topics.values().map(|topic| &**topic).collect();
    let mut views = limited(topics::describe(admin, &all, Detail::Basic)).await.unwrap_or_else(|error| {
        contents.add_error(TOPICS, &error.context("the configs are missing"));
        all.iter().map(|topic| TopicView::from(*topic)).collect()
    });
    views.sort_by(|a, b| a.name.cmp(&b.name));
    let partition = |it: &PartitionView| {
        json!({
            "partition": it.index,
            "leader": it.leader,
            "leader_epoch": it.leader_epoch,
            "replicas": it.replicas,
            "isr": it.isr,
            "offline": it.offline,
        })
    };
    let topic = |view: &TopicView| {
        // The inherited values are among the configs of the nodes.
        let own = view.configs.iter().filter(|config| config.is_override);
        let own = own.map(|it| (it.name.as_str(), configs::redact_topic(&it.name, it.value.as_deref())));
        json!({
            "topic": view.name,
            "id": view.id.to_string(),
            "internal": view.is_internal,
            "configs": Value::from_iter(own),
            "partitions": Value::from_iter(view.partitions.iter().map(partition)),
        })
    };
    contents.add_json(TOPICS, Ok(views.iter().map(topic).collect()));
}

/// Queries each broker by itself, so that one that is down hides only its own groups.
async fn add_groups(admin: &Admin, health: &Health, contents: &mut Contents) {
    let (metadata, mut groups) = (&*health.metadata, BTreeMap::new());
    let responses = join_all(metadata.brokers.keys().map(async |id| {
        let is_up = health.nodes.get(id).is_some_and(|node| node.state == NodeState::Up);
        anyhow::ensure!(is_up, "it cannot be reached");
        let response = limited(admin.client().call(Target::Node(*id), ListGroupsRequest::default())).await?;
        Error::check(response.error_code, None::<&str>)?;
        Ok(response.groups)
    }));
    for (broker, response) in metadata.brokers.keys().zip(responses.await) {
        match response.with_context(|| format!("the groups of broker {broker} are missing")) {
            Err(error) => contents.add_error(GROUPS, &error),
            Ok(listed) => groups.extend(listed.into_iter().map(|it| {
                let [id, kind, protocol, state] =
                    [it.group_id, it.group_type, it.protocol_type, it.group_state].map(String::from);
                (id.clone(), (broker.0, GroupListing { id, kind, protocol, state }))
            })),
        }
    }
    if let Some(omission) = Coordinated::Groups.omission(metadata) {
        contents.add_error(GROUPS, &anyhow!(omission));
    }
    let (coordinators, groups): (Vec<_>, Vec<_>) = groups.into_values().unzip();
    let progress = Progress::fetch(admin, &groups, TIMEOUT).await;
    let mut read: Vec<_> = groups.iter().flat_map(|group| progress.topics_of(&group.id)).collect();
    read.sort();
    read.dedup();
    let ends = survey::offsets(admin, metadata, &read, OffsetSpec::Latest, TIMEOUT).await;
    let group = |(group, coordinator): (&GroupListing, i32)| {
        let lags = progress.lags(&group.id, metadata, &ends).map(BTreeMap::from_iter);
        json!({
            "group": group.id,
            "type": group.kind,
            "protocol": group.protocol,
            "state": group.state,
            "coordinator": coordinator,
            "lag": progress.lag(&group.id, metadata, &ends),
            "lag_by_topic": lags,
        })
    };
    contents.add_json(GROUPS, Ok(groups.iter().zip(coordinators).map(group).collect()));
}
