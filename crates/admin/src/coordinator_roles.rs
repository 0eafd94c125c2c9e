//! Confirms that a list of groups or transactions was collected while every coordinator was in its place.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Target};
use ottla_mirroring::coordinators;
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::metadata::MetadataResponse;

use crate::reach::Coordinated;

/// The coordinators' own metadata before a list.
#[derive(Debug)]
pub struct Roles {
    topic: &'static str,
    partition_count: i32,
    views: Vec<(NodeId, MetadataResponse)>,
}

impl Roles {
    /// Asks the coordinators that `metadata` names. It names none if the topic is hidden, or does not exist yet.
    pub async fn ask(admin: &Admin, list: Coordinated, metadata: &Metadata) -> Self {
        let topic = list.topic();
        let partitions = metadata.topic(topic).map_or(&[][..], |it| &it.partitions);
        let leaders = BTreeSet::from_iter(partitions.iter().filter_map(|it| it.leader));
        let mut calls = Vec::new();
        for id in leaders {
            calls.push(async move { Some((id, view(admin, id, topic).await?)) });
        }
        let views = join_all(calls).await.into_iter().flatten().collect();
        Self { topic, partition_count: partitions.len() as i32, views }
    }

    /// Asks them again after the list. Returns a partition whose entries the list may lack.
    pub async fn unconfirmed(&self, admin: &Admin) -> Option<TopicPartition> {
        let mut calls = Vec::new();
        for (id, before) in &self.views {
            calls.push(
                async move { Some(coordinators::held(*id, before, &view(admin, *id, self.topic).await?)) },
            );
        }
        let held = BTreeSet::from_iter(join_all(calls).await.into_iter().flatten().flatten());
        let index = (0..self.partition_count).find(|index| !held.contains(index))?;
        Some(TopicPartition::new(self.topic, index))
    }
}

/// Does not repeat a failed request, because the broker may have left the cluster.
async fn view(admin: &Admin, broker: NodeId, topic: &'static str) -> Option<MetadataResponse> {
    let call = admin.client().call(Target::Node(broker), coordinators::request(topic));
    admin.client().within(admin.client().api_timeout(), "fetching metadata", call).await.ok()
}
