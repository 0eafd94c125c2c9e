//! Reads the snapshots of both clusters. A part that cannot be read is left out.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::mirrors::{MirrorState, PartitionSet, STATE};
use ottla_mirroring::receipts::{self, Receipt};
use ottla_mirroring::snapshot::{Destination, Group, LocalTopic, Reading, Source, SourceTopic};
use ottla_mirroring::status::WRITABLE_PREFIX;
use ottla_mirroring::{Scope, coordinators};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::list_groups::ListGroupsRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};
use tokio::time::timeout;

use super::Orders;
use super::peer::{GROUP_TIMEOUT, Peer};
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::mirroring::requests::{Offsets, describe, fetch_offsets, preview};
use crate::cluster::topics::OFFSETS_TOPIC;

const DYNAMIC_TOPIC_CONFIG: i8 = 1;

type Groups = BTreeMap<String, Group>;

/// Returns `None` if the source does not respond.
pub async fn source(peer: &mut Peer, local: &mut Peer, orders: &Orders, scope: &Scope) -> Option<Source> {
    let (known, mut source) = (metadata(peer).await?, Source::default());
    let mut request = DescribeConfigsRequest::default();
    for topic in known.topics.iter().filter(|topic| !topic.is_internal) {
        let (name, partition_count) = (topic.name.as_deref()?, topic.partitions.len() as i32);
        let read = SourceTopic { id: Some(topic.topic_id), partition_count, configs: Reading::Unknown };
        source.topics.insert(name.to_owned(), read);
        request.resources.extend((orders.is_synced(name) || scope.starts(name)).then(|| {
            DescribeConfigsResource {
                resource_type: ConfigResourceType::Topic as i8,
                resource_name: name.into(),
                configuration_keys: None,
            }
        }));
    }
    let results = peer.ask(&request).await.map(|response| response.results).unwrap_or_default();
    for result in results.into_iter().filter(|result| result.error_code == 0) {
        let configs = result.configs.iter().filter_map(|it| {
            let value = (it.value.as_deref()?.to_owned(), it.config_source == DYNAMIC_TOPIC_CONFIG);
            Some((it.name.to_string(), value))
        });
        source.topics.get_mut(result.resource_name.as_str())?.configs = Reading::Known(configs.collect());
    }

    let (mut wanted, is_listed) = list_groups(peer, &known).await;
    // The destination knows the groups of earlier rounds.
    if (!is_listed || !scope.verified.is_empty())
        && let Some(known) = metadata(local).await
    {
        for id in list_groups(local, &known).await.0.into_keys() {
            wanted.entry(id).or_default();
        }
    }
    let found = offsets_of(peer, wanted.keys().cloned().collect()).await;
    source.has_all_groups = is_listed && found.iter().all(Option::is_some);
    for ((id, group), offsets) in wanted.into_iter().zip(found) {
        let offsets = offsets.filter(|offsets| group.exists || !offsets.is_empty());
        source.groups.extend(offsets.map(|offsets| (id, Group { offsets, ..group })));
    }
    Some(source)
}

/// Returns `None` if no broker responds. The configs come from `image`.
pub async fn destination(
    peer: &mut Peer,
    (mirror, image): (&str, &MetadataImage),
    orders: &Orders,
    source: Option<&Source>,
) -> Option<Destination> {
    let (known, mut destination) = (metadata(peer).await?, Destination::default());
    let request = MirrorsRequest { mirror: Some(mirror.into()), ..Default::default() };
    let responses = describe(&peer.actor, &brokers(&known), &request).await;
    for topic in &known.topics {
        let name = topic.name.as_deref()?;
        let partitions = vec![None; topic.partitions.len()];
        let mut local = LocalTopic { id: topic.topic_id, configs: BTreeMap::new(), partitions };
        if orders.states.contains_key(name) {
            let own = image.configs.topic(name);
            local.configs = own.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            for it in &topic.partitions {
                let reports =
                    responses.iter().filter_map(|all| report(all, (name, &local), it.partition_index));
                let newest = reports.max_by_key(|report| report.leader_epoch).cloned();
                local.partitions[it.partition_index as usize] =
                    newest.filter(|report| report.leader_epoch >= it.leader_epoch);
            }
        }
        destination.topics.insert(name.to_owned(), local);
    }

    if source.is_some() && orders.has(MirrorState::Stopping) {
        add_common_prefixes(peer, (mirror, &known), orders, &mut destination).await;
    }

    let topics: BTreeSet<_> =
        orders.states.keys().filter(|it| orders.is_synced(it)).chain(&orders.pending).cloned().collect();
    if topics.is_empty() {
        return Some(destination);
    }
    let (mut wanted, is_listed) = list_groups(peer, &known).await;
    for (id, remote) in source.iter().flat_map(|source| &source.groups) {
        if remote.offsets.keys().any(|of| topics.contains(&*of.topic)) {
            wanted.entry(id.clone()).or_default();
        }
    }
    let count = wanted.len();
    let found = offsets_of(peer, wanted.keys().cloned().collect()).await;
    let stored = offsets_of(peer, wanted.keys().map(|id| receipts::group_of(id)).collect()).await;
    for (((id, group), offsets), stored) in wanted.into_iter().zip(found).zip(stored) {
        let Some((offsets, stored)) = offsets.zip(stored) else { continue };
        let receipts = stored.into_iter().filter_map(|(of, it)| Some((of, Receipt::decode(&it)?))).collect();
        destination.groups.insert(id, Group { offsets, receipts, ..group });
    }
    destination.has_all_groups = is_listed && destination.groups.len() == count;
    Some(destination)
}

/// Has the leaders of `STOPPING` topics compare their logs with the source, and adds the results to their reports.
async fn add_common_prefixes(
    peer: &Peer,
    (mirror, known): (&str, &MetadataResponse),
    orders: &Orders,
    destination: &mut Destination,
) {
    let stopping = orders.states.iter().filter(|(_, state)| **state == MirrorState::Stopping);
    let request = preview(mirror, stopping.map(|(topic, _)| topic.as_str()));
    for topic in describe(&peer.actor, &brokers(known), &request).await.into_iter().flat_map(|it| it.topics) {
        let Some(local) = destination.topics.get_mut(topic.name.as_str()) else { continue };
        for compared in topic.partitions {
            if let Some(report) = &mut local.partitions[compared.partition_index as usize] {
                report.alignment_offset = compared.alignment_offset;
            }
        }
    }
}

/// Returns a broker's report about a partition, if the broker sees it in the state that it has in `local`.
fn report<'a>(
    response: &'a MirrorsResponse,
    (name, local): (&str, &LocalTopic),
    index: i32,
) -> Option<&'a MirrorPartition> {
    let topic = response.topics.iter().find(|topic| topic.name == name)?;
    let mut configs = response.mirrors.iter().flat_map(|mirror| &mirror.configs);
    let writable = configs.find(|it| it.key.strip_prefix(WRITABLE_PREFIX) == Some(name));
    let writable = writable.and_then(|it| PartitionSet::parse(it.value.as_deref()?)).unwrap_or_default();
    let is_current = topic.state.as_deref() == local.get(STATE)
        && writable.contains(index) == local.writable().contains(index);
    topic.partitions.iter().find(|report| is_current && report.partition_index == index)
}

async fn metadata(peer: &mut Peer) -> Option<MetadataResponse> {
    peer.ask(&MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() }).await
}

fn brokers(metadata: &MetadataResponse) -> Vec<i32> {
    let ids: BTreeSet<_> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
    ids.into_iter().collect()
}

/// Returns the leader and the leader epoch of each partition of the offsets topic.
fn leaders(metadata: &MetadataResponse) -> BTreeMap<i32, (i32, i32)> {
    let topics = metadata.topics.iter().filter(|topic| topic.name.as_deref() == Some(OFFSETS_TOPIC));
    let partitions = topics.flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition_index, (it.leader_id, it.leader_epoch))).collect()
}

/// Returns the groups without their offsets, and whether the list is complete. That needs a response of every broker,
/// and the same live coordinators before and after, also in their own metadata.
async fn list_groups(peer: &mut Peer, before: &MetadataResponse) -> (Groups, bool) {
    let (brokers, mut calls) = (brokers(before), Vec::new());
    for (lane, broker) in peer.lanes(brokers.len()).iter_mut().zip(brokers) {
        calls.push(async move {
            let (view, list) = ([coordinators::request(OFFSETS_TOPIC)], [ListGroupsRequest::default()]);
            let first = lane.client.ask_all(broker, CLIENT_PORT, &view, None).await.pop()?;
            let response = lane.client.ask_all(broker, CLIENT_PORT, &list, None).await.pop();
            let response = response.filter(|response| response.error_code == 0)?;
            let last = lane.client.ask_all(broker, CLIENT_PORT, &view, None).await.pop()?;
            Some((response.groups, coordinators::held(NodeId(broker), &first, &last)))
        });
    }
    let (mut groups, mut held, mut is_complete) = (Groups::new(), BTreeSet::new(), true);
    for response in join_all(calls).await {
        is_complete &= response.is_some();
        let (listed, partitions) = response.unwrap_or_default();
        held.extend(partitions);
        for it in listed {
            let has_members = !["Empty", "Dead"].contains(&it.group_state.as_str());
            groups.insert(it.group_id.to_string(), Group { exists: true, has_members, ..Group::default() });
        }
    }
    let before = leaders(before);
    is_complete &= before.iter().all(|(index, (leader, _))| *leader > 0 && held.contains(index));
    (groups, is_complete && metadata(peer).await.is_some_and(|after| leaders(&after) == before))
}

/// Reads the offsets of all groups at once. Those of a group are `None` if they cannot be read in time.
async fn offsets_of(peer: &mut Peer, ids: Vec<String>) -> Vec<Option<Offsets>> {
    let mut calls = Vec::new();
    for (lane, id) in peer.lanes(ids.len()).iter_mut().zip(&ids) {
        calls.push(timeout(GROUP_TIMEOUT, fetch_offsets(lane, id)));
    }
    join_all(calls).await.into_iter().map(|result| result.ok()?.ok()).collect()
}
