//! Runs transactions from the producer to the read-committed consumer in both protocols: on one node, where
//! verification and markers stay in the process, and on three.

use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::Request;
use ottla_protocol::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;

use crate::cluster::{Cluster, Voters, within};
use crate::node::Client;
use crate::requests::transactions::*;
use crate::requests::{create, fetch_committed};

const PARTITIONS: i32 = 3;
const OFFSETS: &str = "__consumer_offsets";
const TRANSACTION_STATE: &str = "__transaction_state";

/// Starts a cluster in which every node has a replica of every partition, and creates the topics.
async fn start(nodes: usize) -> Cluster {
    let cluster = Cluster::start(nodes, Voters::Dynamic, &configs(nodes)).await;
    create_topics(&cluster).await;
    cluster
}

pub fn configs(nodes: usize) -> String {
    format!(
        "default.replication.factor={nodes}\noffsets.topic.replication.factor={nodes}\n\
         transaction.state.log.replication.factor={nodes}\ntransaction.state.log.min.isr=1\n\
         offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\nbroker.session.timeout.ms=30000\n\
         replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n"
    )
}

pub async fn create_topics(cluster: &Cluster) {
    let mut client = connect(cluster, 1).await;
    let request = create("t", PARTITIONS);
    assert_eq!(client.send(&request, 7).await.topics[0].error_code, 0);
    find_coordinator(&mut client, 0, "g").await;
    find_coordinator(&mut client, 1, "any").await;
}

/// Connects to a node's client listener, and logs in if that uses SASL.
pub async fn connect(cluster: &Cluster, node: usize) -> Client {
    let (_, address) = cluster.node(node).addresses.iter().find(|(name, _)| name == "PLAINTEXT").unwrap();
    let mut client = Client::connect(*address).await.unwrap();
    let config = &cluster.node(node).node.broker().context.config;
    if config.security_protocol("PLAINTEXT").is_some_and(|protocol| protocol.is_sasl()) {
        assert_eq!(crate::security::log_in(&mut client, "alice").await.error_code, 0);
    }
    client
}

/// Returns the running node that leads a partition.
async fn leader_of(cluster: &Cluster, topic: &str, partition: i32) -> usize {
    within(async {
        loop {
            let leader = cluster.running().find(|(_, running)| {
                running
                    .node
                    .broker()
                    .partitions
                    .by_name(topic, partition)
                    .is_ok_and(|it| it.leadership().leads)
            });
            match leader {
                Some((node, _)) => return node,
                None => pause().await,
            }
        }
    })
    .await
}

/// Sends a request to the leader of a partition until it succeeds. As a client does, it repeats the request after a
/// retriable error.
async fn call<R: Request>(
    cluster: &Cluster,
    (topic, partition): (&str, i32),
    (request, version): (&R, i16),
    error_code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    within(async {
        loop {
            let mut client = connect(cluster, leader_of(cluster, topic, partition).await).await;
            let response = client.send(request, version).await;
            match error(error_code(&response)) {
                ErrorCode::None => return response,
                error => assert!(error.is_retriable(), "{} failed with {error}", std::any::type_name::<R>()),
            }
            pause().await;
        }
    })
    .await
}

/// A transactional producer of either protocol.
struct Session {
    producer: Producer,
    is_v2: bool,
    sequence: i32,
}

impl Session {
    async fn init(cluster: &Cluster, is_v2: bool) -> Self {
        let name = i64::from(is_v2);
        let transactional_id = Some(Producer::new(name, 0).transactional_id().into());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 600_000, ..Default::default() };
        let response = call(cluster, (TRANSACTION_STATE, 0), (&request, 4), |it| it.error_code).await;
        Self {
            producer: Producer { name, id: response.producer_id, epoch: response.producer_epoch },
            is_v2,
            sequence: 0,
        }
    }

    /// Writes `value` to every partition, and commits `offset` for the group.
    async fn write(&mut self, cluster: &Cluster, value: &str, offset: i64) {
        let producer = self.producer;
        if !self.is_v2 {
            let topic = AddPartitionsToTxnTopic { name: "t".into(), partitions: (0..PARTITIONS).collect() };
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: producer.transactional_id().into(),
                v3_and_below_producer_id: producer.id,
                v3_and_below_producer_epoch: producer.epoch,
                v3_and_below_topics: vec![topic],
                transactions: Vec::new(),
            };
            call(cluster, (TRANSACTION_STATE, 0), (&request, 3), |it| {
                it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })
            .await;
            let request = AddOffsetsToTxnRequest {
                transactional_id: producer.transactional_id().into(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                group_id: "g".into(),
            };
            call(cluster, (TRANSACTION_STATE, 0), (&request, 3), |it| it.error_code).await;
        }
        let (produce_version, commit_version) = if self.is_v2 { (PRODUCE_V2, 5) } else { (PRODUCE_V1, 4) };
        for partition in 0..PARTITIONS {
            let request = producer.produce_to(&[partition], self.sequence, value);
            call(cluster, ("t", partition), (&request, produce_version), |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await;
        }
        self.sequence += 1;
        let request = producer.commit_offset(Uuid::ZERO, offset);
        call(cluster, (OFFSETS, 0), (&request, commit_version), |it| commit_error(it).code()).await;
    }

    async fn end(&mut self, cluster: &Cluster, committed: bool) {
        let request = EndTxnRequest {
            transactional_id: self.producer.transactional_id().into(),
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            committed,
        };
        let version = if self.is_v2 { 5 } else { 4 };
        let response = call(cluster, (TRANSACTION_STATE, 0), (&request, version), |it| it.error_code).await;
        if self.is_v2 {
            (self.producer.id, self.producer.epoch) = (response.producer_id, response.producer_epoch);
            self.sequence = 0;
        }
    }
}

/// Waits until every running replica, leader or follower, delivers `expected` to a read-committed consumer. None may
/// deliver anything else in the meantime.
async fn await_values(cluster: &Cluster, expected: &[&str]) {
    for (node, _) in cluster.running() {
        let mut client = connect(cluster, node).await;
        for partition in 0..PARTITIONS {
            within(async {
                loop {
                    let response = client.send(&fetch_committed(partition, 0, 100), FETCH_BY_NAME).await;
                    let values = committed_values(&response.responses[0].partitions[0]);
                    let values: Vec<&str> = values.iter().map(String::as_str).collect();
                    assert!(expected.starts_with(&values), "{values:?} in t-{partition} on node {node}");
                    if values == expected {
                        return;
                    }
                    pause().await;
                }
            })
            .await;
        }
    }
}

/// Returns the group's offset once no transaction has a pending one.
async fn await_offset(cluster: &Cluster) -> i64 {
    let mut client = connect(cluster, leader_of(cluster, OFFSETS, 0).await).await;
    within(async {
        loop {
            match stable_offset(&mut client).await {
                Ok(offset) => return offset,
                Err(error) => assert_eq!(error, ErrorCode::UnstableOffsetCommit),
            }
            pause().await;
        }
    })
    .await
}

/// Commits and aborts transactions in both protocols, and returns the committed values.
pub async fn commit_and_abort(cluster: &Cluster) -> Vec<&'static str> {
    let mut expected = Vec::new();
    for (is_v2, values) in [(false, ["a", "b", "c", "d"]), (true, ["e", "f", "g", "h"])] {
        let mut session = Session::init(cluster, is_v2).await;
        // Each transaction begins right after the previous EndTxn, while that one's markers may be in flight.
        for (offset, (value, commits)) in (1..).zip(values.into_iter().zip([true, false, true, false])) {
            session.write(cluster, value, offset).await;
            await_values(cluster, &expected).await;
            session.end(cluster, commits).await;
            expected.extend(commits.then_some(value));
        }
        assert_eq!(await_offset(cluster).await, 3);
    }
    await_values(cluster, &expected).await;
    expected
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_delivers_only_committed_records_and_offsets() {
    let mut cluster = start(1).await;
    commit_and_abort(&cluster).await;
    cluster.stop(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_deliver_only_committed_records_and_offsets_across_a_failover() {
    let mut cluster = start(3).await;
    let mut expected = commit_and_abort(&cluster).await;
    let (mut aborts, mut commits) =
        (Session::init(&cluster, false).await, Session::init(&cluster, true).await);
    aborts.write(&cluster, "aborted", 10).await;
    commits.write(&cluster, "committed", 11).await;

    // This node also leads a partition of `t`.
    let coordinator = leader_of(&cluster, TRANSACTION_STATE, 0).await;
    cluster.stop(coordinator).await;
    await_values(&cluster, &expected).await;
    commits.end(&cluster, true).await;
    aborts.end(&cluster, false).await;
    expected.push("committed");
    await_values(&cluster, &expected).await;
    assert_eq!(await_offset(&cluster).await, 11);
    cluster.launch(coordinator).await;
    await_values(&cluster, &expected).await;
}
