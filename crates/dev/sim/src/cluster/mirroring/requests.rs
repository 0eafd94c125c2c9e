//! The requests that the operator, the consumers and the sync loop have in common.

use std::collections::BTreeMap;
use std::future::poll_fn;

use futures_util::future::join_all;
use ottla_metadata::configs::AlterOperation;
use ottla_mirroring::snapshot::GroupOffset;
use ottla_model::{ConfigResourceType, ErrorCode, TopicPartition};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::api::mirrors::{MirrorsRequest, MirrorsResponse};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::{Segment, decode_private_response, encode_private_request};
use ottla_transport::Stream;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::state::{Actor, SiteState};
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::session::{Partition, Session, error_code, group_coordinator};

pub type Offsets = BTreeMap<TopicPartition, GroupOffset>;
/// The configs to set, or with `None` to remove.
pub type Edits = Vec<(String, Option<String>)>;

/// The member id and the member epoch of a commit from outside the group.
pub const NO_MEMBER: (&str, i32) = ("", -1);

/// Returns all offsets of a group. One that does not exist has none.
pub async fn fetch_offsets(session: &mut Session<SiteState>, group: &str) -> Result<Offsets, ErrorCode> {
    let wanted = OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![wanted], ..Default::default() };
    let response = session.call(group_coordinator(group), &request, |it| it.groups[0].error_code).await?;
    let mut offsets = Offsets::new();
    for topic in &response.groups[0].topics {
        for it in &topic.partitions {
            if it.error_code != 0 {
                return Err(error_code(it.error_code));
            }
            let (offset, metadata) = (it.committed_offset, it.metadata.as_deref().unwrap_or_default().into());
            let of = TopicPartition::new(topic.name.as_str(), it.partition_index);
            offsets.extend((offset >= 0).then_some((of, GroupOffset { offset, metadata })));
        }
    }
    Ok(offsets)
}

/// Commits offsets without a leader epoch.
pub async fn commit_offsets(
    session: &mut Session<SiteState>,
    group: &str,
    (member_id, member_epoch): (&str, i32),
    offsets: &Offsets,
) -> Result<(), ErrorCode> {
    let mut request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: member_epoch,
        member_id: member_id.into(),
        ..Default::default()
    };
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (of, it) in offsets {
        topics.entry(&of.topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: of.partition,
            committed_offset: it.offset,
            committed_metadata: Some(it.metadata.as_str().into()),
            ..Default::default()
        });
    }
    for (name, partitions) in topics {
        request.topics.push(OffsetCommitRequestTopic { name: name.into(), partitions, ..Default::default() });
    }
    let committing = session.call(group_coordinator(group), &request, |response| {
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        codes.find(|code| *code != 0).unwrap_or(0)
    });
    committing.await.map(drop)
}

/// Sends one Fetch request for at least one batch, and backs off after an error.
pub async fn fetch(
    session: &mut Session<SiteState>,
    partition: Partition,
    fetch_offset: i64,
    partition_max_bytes: i32,
) -> Result<PartitionData, ErrorCode> {
    let partitions = vec![FetchPartition {
        partition: partition.index,
        current_leader_epoch: session.leader(partition).epoch,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    }];
    let topic_id = session.topic_id(partition.topic);
    let topics = vec![FetchTopic { topic: partition.topic.into(), topic_id, partitions }];
    let response = session.send(partition, &[FetchRequest { topics, ..Default::default() }]).await.pop();
    let error = match response.and_then(|mut it| it.responses.pop()?.partitions.pop()) {
        Some(data) if data.error_code == 0 => return Ok(data),
        Some(data) => error_code(data.error_code),
        None => ErrorCode::NetworkException,
    };
    session.back_off(partition, error).await;
    Err(error)
}

/// Returns the request that edits the configs of several resources of one type.
pub fn alter_configs(kind: ConfigResourceType, edits: &[(&str, Edits)]) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): &(String, Option<String>)| AlterableConfig {
        name: name.as_str().into(),
        config_operation: if value.is_some() { AlterOperation::Set } else { AlterOperation::Delete } as i8,
        value: value.as_deref().map(Into::into),
    };
    let resources = edits.iter().map(|(name, edits)| AlterConfigsResource {
        resource_type: kind as i8,
        resource_name: (*name).into(),
        configs: edits.iter().map(config).collect(),
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false }
}

/// Returns the request for a preview of the alignment of these topics.
pub fn preview<'a>(mirror: &str, topics: impl Iterator<Item = &'a str>) -> MirrorsRequest {
    let (mirror, topics) = (Some(mirror.into()), Some(topics.map(Into::into).collect()));
    MirrorsRequest { mirror, topics, preview_alignment: true, ..Default::default() }
}

/// Sends a Mirrors request to these brokers at once, and returns the responses that arrive in time.
pub async fn describe(actor: &Actor, brokers: &[i32], request: &MirrorsRequest) -> Vec<MirrorsResponse> {
    let mut calls = Vec::new();
    for broker in brokers {
        calls.push(timeout(actor.session.client.request_timeout, describe_at(actor, *broker, request)));
    }
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

/// Uses a connection of its own, because a broker advertises the API only while it knows a mirror.
async fn describe_at(actor: &Actor, broker: i32, request: &MirrorsRequest) -> Option<MirrorsResponse> {
    let mut stream = actor.net.of(actor.host).connect(&format!("node{broker}"), CLIENT_PORT).await.ok()?;
    for segment in encode_private_request(request, 0, 0, None).expect("the request is valid") {
        // An empty pipe accepts a small request at once.
        let (Stream::Pipe(pipe), Segment::Bytes(bytes)) = (&stream, segment) else { return None };
        poll_fn(|cx| pipe.poll_write(cx, &bytes)).await.ok()?;
    }
    let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
    stream.read_exact(&mut frame).await.ok()?;
    Some(decode_private_response::<MirrorsRequest>(frame.into(), 0).expect("the response is valid").1)
}
