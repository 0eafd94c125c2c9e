//! The requests that tiering sends to the leader of a partition on another broker.

use std::future::ready;

use bytes::Bytes;
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::api::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::{Records, Request};
use ottla_runtime::log_limit::unknown_error;
use ottla_tier::PartitionId;

use crate::broker::peers::PeerClient;
use crate::broker::producer::{Destination, checked};
use crate::metadata::MetadataHandle;

/// Committed batches, and the offsets of their log.
pub struct Fetched {
    pub records: Bytes,
    pub log_start: Offset,
    pub high_watermark: Offset,
}

/// Runs `work`, which waits for the leader of a partition in `epoch`. Returns `None` as soon as that epoch has ended,
/// because a replaced leader may never respond.
pub async fn in_epoch<T>(
    images: &MetadataHandle,
    (partition, epoch): (PartitionId, LeaderEpoch),
    work: impl Future<Output = T>,
) -> Option<T> {
    let is_current = |image: &MetadataImage| {
        let known = image.topics.by_id(partition.topic_id).and_then(|it| it.partitions.get(&partition.index));
        known.is_some_and(|it| it.leader_epoch == epoch)
    };
    let mut images = images.clone();
    let has_ended = async {
        while is_current(&images.peek()) {
            images.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = has_ended => None,
        output = work => Some(output),
    }
}

/// A client of one remote leader.
pub struct Leader<'a> {
    pub peers: &'a PeerClient,
    pub partition: &'a Destination,
    /// This broker and the leader epoch if it is a follower. Otherwise it queries as a consumer.
    pub follower: Option<(NodeId, LeaderEpoch)>,
}

impl Leader<'_> {
    async fn call<R: Request>(&self, request: R) -> Result<R::Response, ErrorCode> {
        self.peers.call(self.partition.leader, request, |_| ready(R::Response::default())).await
    }

    fn ids(&self) -> (i32, i32) {
        self.follower.map_or((-1, -1), |(id, epoch)| (id.0, epoch.0))
    }

    /// Returns the offset for one of the special timestamps of ListOffsets.
    pub async fn list_offset(&self, timestamp: i64) -> Result<Offset, ErrorCode> {
        let (replica_id, current_leader_epoch) = self.ids();
        let partition =
            ListOffsetsPartition { partition_index: self.partition.index, current_leader_epoch, timestamp };
        let response =
            self.call(ListOffsetsRequest::of(replica_id, [(&*self.partition.topic, partition)])).await?;
        let found = response.topics.first().and_then(|it| it.partitions.first());
        found.map_or_else(
            || Err(unknown_error("the leader returned no result for a partition")),
            |it| checked(it.error_code).map(|()| Offset(it.offset)),
        )
    }

    /// Returns the offset after `epoch`, if the leader's log has that epoch.
    pub async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<Offset>, ErrorCode> {
        let (replica_id, current_leader_epoch) = self.ids();
        let partitions = vec![OffsetForLeaderPartition {
            partition: self.partition.index,
            current_leader_epoch,
            leader_epoch: epoch.0,
        }];
        let topics = vec![OffsetForLeaderTopic { topic: (&*self.partition.topic).into(), partitions }];
        let response = self.call(OffsetForLeaderEpochRequest { replica_id, topics }).await?;
        let found = response.topics.first().and_then(|it| it.partitions.first());
        let found = found.ok_or_else(|| unknown_error("the leader returned no result for a partition"))?;
        checked(found.error_code)
            .map(|()| (found.leader_epoch == epoch.0).then_some(Offset(found.end_offset)))
    }

    /// Returns committed batches from `offset` on without waiting.
    pub async fn fetch(&self, offset: Offset, max_bytes: i32) -> Result<Fetched, ErrorCode> {
        let partitions = vec![FetchPartition {
            partition: self.partition.index,
            fetch_offset: offset.0,
            partition_max_bytes: max_bytes,
            ..Default::default()
        }];
        let (topic, topic_id) = ((&*self.partition.topic).into(), self.partition.topic_id);
        let request =
            FetchRequest { topics: vec![FetchTopic { topic, topic_id, partitions }], ..Default::default() };
        let response = self.call(request).await?;
        checked(response.error_code)?;
        // A response has no partitions while the client is throttled.
        let data = response.responses.first().and_then(|it| it.partitions.first());
        let data = data.ok_or(ErrorCode::ThrottlingQuotaExceeded)?;
        checked(data.error_code)?;
        let records =
            if let Some(Records::Bytes(bytes)) = &data.records { bytes.clone() } else { Bytes::new() };
        Ok(Fetched {
            records,
            log_start: Offset(data.log_start_offset),
            high_watermark: Offset(data.high_watermark),
        })
    }
}
