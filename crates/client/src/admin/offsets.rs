//! Offset lookups (log start, log end, by timestamp) and record deletion.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicPartition};
use ottla_protocol::api::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use ottla_protocol::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use parking_lot::Mutex;

use super::{Admin, by_topic, checked, missing};
use crate::client::Target;
use crate::consumer::OffsetAndTimestamp;
use crate::error::{Error, Result};
use crate::state::metadata::Metadata;
use crate::state::reset_policy::OffsetSpec;

/// The result of one lookup; `None` if no record matches.
type Found = Result<Option<OffsetAndTimestamp>>;

/// The treatment of a partition that fresh metadata does not contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown {
    Fail,
    Retry,
}

impl Admin {
    /// Looks up an offset of each partition at its leader. The result is `Ok(None)` if no record matches `spec`.
    ///
    /// # Errors
    /// Each partition has its own result, and one failure does not affect the others. A partition that does not exist
    /// fails immediately with UNKNOWN_TOPIC_OR_PARTITION. A partition whose leader does not respond within
    /// `default.api.timeout.ms` fails with [`Error::TimedOut`], and one whose leader is too old for `spec` with
    /// UNSUPPORTED_VERSION.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> BTreeMap<TopicPartition, Found> {
        let send = |leader, requested: Vec<_>| self.list_offsets_at(leader, requested.into_iter(), spec);
        self.request_leaders(partitions, Unknown::Fail, "listing offsets", send).await
    }

    /// Calls `send` concurrently for each leader with its partitions, and again for those with a retriable error.
    async fn request_leaders<'a, T, F>(
        &self,
        partitions: &'a [TopicPartition],
        unknown: Unknown,
        what: &str,
        send: impl Fn(NodeId, Vec<&'a TopicPartition>) -> F,
    ) -> BTreeMap<TopicPartition, Result<T>>
    where
        F: Future<Output = Result<BTreeMap<TopicPartition, Result<T>>>>,
    {
        let found = Mutex::new(BTreeMap::new());
        let attempt = async |_| {
            let metadata = self.metadata().await?;
            let last = Mutex::new(None);
            let settle = |place: &TopicPartition, result: Result<T>| match result {
                Err(error) if error.is_retriable() => *last.lock() = Some(error),
                result => drop(found.lock().insert(place.clone(), result)),
            };
            let mut leaders = BTreeMap::<_, Vec<&TopicPartition>>::new();
            for place in partitions {
                match leader(&metadata, place) {
                    _ if found.lock().contains_key(place) => {}
                    Err(error)
                        if unknown == Unknown::Fail
                            && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
                    {
                        found.lock().insert(place.clone(), Err(error));
                    }
                    Err(error) => settle(place, Err(error)),
                    Ok(leader) => leaders.entry(leader).or_default().push(place),
                }
            }
            let (settle, send) = (&settle, &send);
            at_once(leaders.into_iter().map(|(leader, requested)| async move {
                let mut response = send(leader, requested.clone()).await;
                for place in requested {
                    settle(
                        place,
                        match &mut response {
                            Ok(response) => response.remove(place).unwrap_or_else(missing),
                            Err(error) => Err(error.clone()),
                        },
                    );
                }
            }))
            .await;
            last.into_inner().map_or(Ok(()), Err)
        };
        let ended = self.client.retry(self.client.api_timeout(), what, attempt).await;
        let mut found = found.into_inner();
        if let Err(error) = ended {
            for place in partitions {
                found.entry(place.clone()).or_insert_with(|| Err(error.clone()));
            }
        }
        found
    }

    async fn list_offsets_at(
        &self,
        leader: NodeId,
        partitions: impl Iterator<Item = &TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Found>> {
        let topics = by_topic(partitions).into_iter().map(|(name, partitions)| ListOffsetsTopic {
            name: name.into(),
            partitions: partitions
                .into_iter()
                .map(|partition_index| ListOffsetsPartition {
                    partition_index,
                    current_leader_epoch: -1,
                    timestamp: spec.timestamp(),
                })
                .collect(),
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response: ListOffsetsResponse = self.client.request(Target::Node(leader), request).await?;
        let mut found = BTreeMap::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let offset = OffsetAndTimestamp {
                    offset: Offset(partition.offset),
                    timestamp: Millis(partition.timestamp),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                };
                let offset =
                    checked(partition.error_code).map(|()| (partition.offset >= 0).then_some(offset));
                found.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), offset);
            }
        }
        Ok(found)
    }

    /// Deletes the records below the offset `before`, or up to the high watermark if it is `None`. Returns the
    /// partition's new log start offset.
    ///
    /// # Errors
    /// Fails without retrying if the partition does not exist (UNKNOWN_TOPIC_OR_PARTITION) or has no leader
    /// (LEADER_NOT_AVAILABLE).
    pub async fn delete_records(&self, partition: &TopicPartition, before: Option<Offset>) -> Result<Offset> {
        let records = DeleteRecordsPartition {
            partition_index: partition.partition,
            offset: before.map_or(-1, |before| before.0),
        };
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic { name: (&*partition.topic).into(), partitions: vec![records] }],
            timeout_ms: self.timeout_ms(),
        };
        let check = |response: &DeleteRecordsResponse| {
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            partition.map_or_else(missing, |partition| checked(partition.error_code))
        };
        let response = self.request_leader(partition, request, check).await?;
        Ok(Offset(response.topics[0].partitions[0].low_watermark))
    }

    /// Deletes the records below an offset in each partition, with one request per leader. Offset -1 stands for the
    /// high watermark. Returns the new log start offsets.
    ///
    /// # Errors
    /// Each partition has its own result. As in the Java client, a partition that does not exist or has no leader is
    /// retried until `default.api.timeout.ms` has passed, and then fails with [`Error::TimedOut`].
    pub async fn delete_records_of(
        &self,
        before: &BTreeMap<TopicPartition, Offset>,
    ) -> BTreeMap<TopicPartition, Result<Offset>> {
        let partitions: Vec<_> = before.keys().cloned().collect();
        let send = |leader, requested| self.delete_records_at(leader, requested, before);
        self.request_leaders(&partitions, Unknown::Retry, "deleting records", send).await
    }

    async fn delete_records_at(
        &self,
        leader: NodeId,
        partitions: Vec<&TopicPartition>,
        before: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<BTreeMap<TopicPartition, Result<Offset>>> {
        let mut request = DeleteRecordsRequest { topics: Vec::new(), timeout_ms: self.timeout_ms() };
        for (name, indexes) in by_topic(partitions) {
            let partitions = indexes.into_iter().map(|partition_index| DeleteRecordsPartition {
                partition_index,
                offset: before[&TopicPartition::new(name, partition_index)].0,
            });
            request.topics.push(DeleteRecordsTopic { name: name.into(), partitions: partitions.collect() });
        }
        let response: DeleteRecordsResponse = self.client.request(Target::Node(leader), request).await?;
        let mut starts = BTreeMap::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let start = checked(partition.error_code).map(|()| Offset(partition.low_watermark));
                starts.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), start);
            }
        }
        Ok(starts)
    }
}

/// Runs the futures concurrently until all have completed.
async fn at_once<F: Future<Output = ()>>(futures: impl Iterator<Item = F>) {
    let mut pending: Vec<_> = futures.map(Box::pin).collect();
    poll_fn(|cx| {
        pending.retain_mut(|future| future.as_mut().poll(cx).is_pending());
        if pending.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await
}

pub(super) fn leader(metadata: &Metadata, place: &TopicPartition) -> Result<NodeId> {
    let Some(known) = metadata.partition(&place.topic, place.partition) else {
        return Err(Error::broker(ErrorCode::UnknownTopicOrPartition, Some(place.to_string())));
    };
    known.leader.ok_or_else(|| ErrorCode::LeaderNotAvailable.into())
}
