//! Finds the next records of groups, for their lag in time: here, on other Ottla brokers, and on Apache Kafka.
//!
//! Nothing runs between requests, and no connection is opened before the first one.

pub(crate) mod cache;
mod lookup;

use std::future::ready;
use std::sync::Arc;

use ottla_lag::{FetchSearch, FirstRecord, Outcome, Query};
use ottla_model::{ErrorCode, Millis, NodeId, Offset, ProducerId};
use ottla_protocol::api::diagnose::{DiagnoseRequest, NextRecord, NextRecordQuery};
use ottla_protocol::api::fetch::FetchResponse;
use ottla_rpc::RpcNetwork;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

pub use self::cache::{Cleanup, RecordCache};
use super::context::BrokerContext;
use super::partition::Partitions;
use super::peers::PeerClient;
use super::producer::checked;

/// The most queries in one request to a leader. The results of earlier requests are kept if a later one times out.
const QUERIES_PER_REQUEST_MAX: usize = 1_000;

/// The lookups of one broker, as a coordinator and as a leader.
pub struct NextRecords {
    node_id: NodeId,
    partitions: Arc<Partitions>,
    pub peers: PeerClient,
    pub cache: Mutex<RecordCache>,
}

impl NextRecords {
    pub fn new(broker: &BrokerContext, network: Arc<RpcNetwork>, partitions: Arc<Partitions>) -> Self {
        let peers = PeerClient::for_purpose(broker, network, "lag");
        Self { node_id: broker.node_id, partitions, peers, cache: Mutex::default() }
    }

    /// Looks up records in the partitions that this broker leads. It reads from disk on the calling thread.
    pub async fn look_up(&self, queries: &[NextRecordQuery]) -> Vec<NextRecord> {
        lookup::next_records(&self.partitions, queries).await
    }

    /// Returns the outcome of each query from `leader`. Requests to another broker end at `deadline`.
    pub async fn query(&self, leader: NodeId, queries: &[Query], deadline: Instant) -> Vec<Outcome> {
        let convert = |queries: &[Query]| -> Vec<NextRecordQuery> {
            let convert = |it: &Query| NextRecordQuery {
                topic: it.topic.clone(),
                partition_index: it.partition,
                offset: it.offset.0,
            };
            queries.iter().map(convert).collect()
        };
        if leader == self.node_id {
            return queries.iter().zip(&self.look_up(&convert(queries)).await).map(outcome).collect();
        }
        let mut outcomes = Vec::with_capacity(queries.len());
        for chunk in queries.chunks(QUERIES_PER_REQUEST_MAX) {
            let request = DiagnoseRequest { next_records: convert(chunk), ..Default::default() };
            match timeout_at(deadline, self.peers.call_private(leader, &request)).await {
                Ok(Ok(response)) if response.next_records.len() == chunk.len() => {
                    outcomes.extend(chunk.iter().zip(&response.next_records).map(outcome));
                }
                // The leader is Apache Kafka, or this broker lacks DESCRIBE on the cluster.
                Ok(Ok(_) | Err(ErrorCode::UnsupportedVersion)) => {
                    outcomes.extend(self.fetch(leader, &queries[outcomes.len()..], deadline).await);
                    break;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        outcomes.resize(queries.len(), Err(ErrorCode::LeaderNotAvailable));
        outcomes
    }

    async fn fetch(&self, leader: NodeId, queries: &[Query], deadline: Instant) -> Vec<Outcome> {
        let mut search = FetchSearch::new(queries);
        while let Some(request) = search.request() {
            let call = self.peers.call(leader, request.clone(), |_| ready(FetchResponse::default()));
            let Ok(Ok(response)) = timeout_at(deadline, call).await else { break };
            search.receive(&request, &response);
        }
        search.finish()
    }
}

fn outcome((query, found): (&Query, &NextRecord)) -> Outcome {
    checked(found.error_code)?;
    let record = FirstRecord {
        offset: Offset(found.offset),
        timestamp: Millis(found.timestamp_ms),
        producer: Some(ProducerId(found.open_producer_id)).filter(|id| id.is_some()),
    };
    Ok((0..query.end.0).contains(&found.offset).then_some(record))
}
