//! A transaction coordinator on a fake broker. The test decides when and how it responds, which a real one would not
//! allow.

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::api::create_topics::CreatableReplicaAssignment;
use ottla_protocol::{ApiKey, Decoder, Message, RequestHeader, Segment, encode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use crate::cluster::within;
use crate::node::TestNode;
use crate::replication::Peer;
use crate::requests::{PEER, create};

/// The coordinator of every transactional id.
pub struct FakeCoordinator {
    queries: mpsc::UnboundedReceiver<Query>,
    _peer: Peer,
}

/// An AddPartitionsToTxn request. Dropping it closes its connection.
pub struct Query {
    pub transactions: Vec<AddPartitionsToTxnTransaction>,
    response: oneshot::Sender<AddPartitionsToTxnResponse>,
}

impl FakeCoordinator {
    /// Registers the fake broker, and makes it the leader of `__transaction_state`.
    pub async fn start(node: &TestNode) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = Peer::register(node, PEER, listener.local_addr().unwrap().port()).await;
        let mut request = create("__transaction_state", -1);
        request.topics[0].assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![PEER] }];
        assert_eq!(node.client().await.send(&request, 7).await.topics[0].error_code, 0);
        let (sender, queries) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, sender.clone()));
            }
        });
        Self { queries, _peer: peer }
    }

    pub async fn next(&mut self) -> Query {
        within(self.queries.recv()).await.unwrap()
    }

    pub fn is_idle(&self) -> bool {
        self.queries.is_empty()
    }
}

impl Query {
    /// Responds with `error` for every partition.
    pub fn respond(self, error: ErrorCode) {
        let results = self.transactions.into_iter().map(|transaction| {
            let topics = transaction.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter().map(|partition_index| {
                    AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: error.code() }
                });
                AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition: partitions.collect() }
            });
            let transactional_id = transaction.transactional_id;
            AddPartitionsToTxnResult { transactional_id, topic_results: topics.collect() }
        });
        let response =
            AddPartitionsToTxnResponse { results_by_transaction: results.collect(), ..Default::default() };
        self.response.send(response).unwrap();
    }

    /// Responds with a top-level `error` and no results.
    pub fn fail(self, error: ErrorCode) {
        self.response
            .send(AddPartitionsToTxnResponse { error_code: error.code(), ..Default::default() })
            .unwrap();
    }
}

async fn serve(mut stream: TcpStream, queries: mpsc::UnboundedSender<Query>) -> Option<()> {
    loop {
        let mut frame = vec![0; stream.read_i32().await.ok()? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let mut body = Decoder::new(Bytes::from(frame));
        let (key, header) = RequestHeader::decode_frame(&mut body).unwrap();
        let (version, correlation_id) = (header.request_api_version, header.correlation_id);
        let segments = if key == ApiKey::ApiVersions {
            let row =
                ApiVersion { api_key: ApiKey::AddPartitionsToTxn as i16, min_version: 0, max_version: 5 };
            let response = ApiVersionsResponse { api_keys: vec![row], ..Default::default() };
            encode_response(key, version, correlation_id, &response)
        } else {
            let transactions = AddPartitionsToTxnRequest::decode(&mut body, version).unwrap().transactions;
            let (response, received) = oneshot::channel();
            queries.send(Query { transactions, response }).ok()?;
            encode_response(key, version, correlation_id, &received.await.ok()?)
        };
        for segment in segments.unwrap() {
            let Segment::Bytes(bytes) = segment else { unreachable!("the response has no records") };
            stream.write_all(&bytes).await.ok()?;
        }
    }
}
