//! Writes this broker's own records to a partition, wherever its leader is.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::TopicImage;
use ottla_model::{ErrorCode, NodeId, Offset, Uuid};
use ottla_protocol::Records;
use ottla_protocol::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use ottla_record::{Batch, validate};
use ottla_runtime::log_limit::unknown_error;
use ottla_runtime::{clock, loops};

use super::partition::Partitions;
use super::peers::PeerClient;

/// How long the leader waits for its replicas. It is shorter than the timeout of a request to another broker.
const WRITE_TIMEOUT_MS: i32 = 20_000;

/// A partition and its leader.
pub struct Destination {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub index: i32,
    pub leader: NodeId,
}

impl Destination {
    /// Errors: LEADER_NOT_AVAILABLE.
    pub fn new(topic: &TopicImage, index: i32) -> Result<Self, ErrorCode> {
        let leader = topic.partitions.get(&index).map(|it| it.leader).filter(|leader| leader.is_some());
        let leader = leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        Ok(Self { topic: topic.name.clone(), topic_id: topic.id, index, leader })
    }

    /// Appends a batch once, as a producer with `acks=all` would, and returns its base offset. After an error the batch
    /// may be in the log all the same. Schemas are not validated.
    pub async fn produce(
        &self,
        client: &PeerClient,
        partitions: &Partitions,
        batch: Bytes,
    ) -> Result<Offset, ErrorCode> {
        let request = self.request(batch.clone());
        let local = |_| async move {
            let (error, offset) =
                self.append(partitions, batch).await.unwrap_or_else(|it| (it, Offset::NONE));
            let partition = PartitionProduceResponse {
                error_code: error.code(),
                base_offset: offset.0,
                ..Default::default()
            };
            let topic = TopicProduceResponse { partition_responses: vec![partition], ..Default::default() };
            ProduceResponse { responses: vec![topic], ..Default::default() }
        };
        Self::outcome(client.call(self.leader, request, local).await)
    }

    /// As [`Self::produce`], but through a connection even to this broker, so that the ACLs of its principal apply.
    pub async fn produce_as_client(&self, client: &PeerClient, batch: Bytes) -> Result<Offset, ErrorCode> {
        Self::outcome(client.call_remote(self.leader, self.request(batch)).await)
    }

    fn request(&self, batch: Bytes) -> ProduceRequest {
        let partition_data =
            vec![PartitionProduceData { index: self.index, records: Some(Records::Bytes(batch)) }];
        let topic_data =
            vec![TopicProduceData { name: (&*self.topic).into(), topic_id: self.topic_id, partition_data }];
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: WRITE_TIMEOUT_MS, topic_data }
    }

    fn outcome(response: Result<ProduceResponse, ErrorCode>) -> Result<Offset, ErrorCode> {
        let response = response.map_err(|_| ErrorCode::NetworkException)?;
        let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
        partition.map_or_else(
            || Err(unknown_error("the leader returned no result for a partition")),
            |it| checked(it.error_code).map(|()| Offset(it.base_offset)),
        )
    }

    async fn append(&self, partitions: &Partitions, batch: Bytes) -> Result<(ErrorCode, Offset), ErrorCode> {
        let handle = partitions.by_id(self.topic_id, self.index)?;
        let batch = Batch::parse(&batch).expect("invariant: a newly built batch is valid");
        let validate = || validate::produce_batch(batch, &handle.rules.load(), &handle.name, clock::now());
        let batch = loops::run_long_here(validate).map_err(|invalid| invalid.error)?;
        let outcome = handle.produce(batch, clock::steady() + i64::from(WRITE_TIMEOUT_MS)).await;
        Ok((outcome.error, outcome.base_offset))
    }
}

/// Converts the error code of a response.
pub fn checked(error_code: i16) -> Result<(), ErrorCode> {
    match error_code {
        0 => Ok(()),
        code => Err(ErrorCode::from_wire(code)),
    }
}
