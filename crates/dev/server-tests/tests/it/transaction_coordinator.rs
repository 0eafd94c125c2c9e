//! The APIs of the transaction coordinator on real nodes: its topic and configs, error codes by version, and markers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_model::ErrorCode;
use ottla_poll::pause;
use ottla_protocol::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use ottla_protocol::api::describe_producers::{DescribeProducersRequest, TopicRequest};
use ottla_protocol::api::describe_transactions::{DescribeTransactionsRequest, TransactionState};
use ottla_protocol::api::end_txn::EndTxnRequest;
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::list_transactions::ListTransactionsRequest;
use ottla_record::Batches;
use ottla_runtime::clock;

use crate::cluster::{Cluster, Voters, within};
use crate::cluster_apis::AdjustableClock;
use crate::exactly_once::connect;
use crate::node::{Client, TestNode};
use crate::requests::create;
use crate::requests::transactions::error;

const STATE: &str = "__transaction_state";
const ONE_NODE: &str = "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
    transaction.state.log.num.partitions=1\noffsets.topic.replication.factor=1\noffsets.topic.num.partitions=3\n";
const TIMEOUT_MS: i32 = 600_000;

/// A transactional id with its producer id and epoch.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Producer<'a>(&'a str, i64, i16);

/// Starts a node with a transaction coordinator and a topic `t` of three partitions.
async fn start(extra: &str) -> (TestNode, Client) {
    let node = TestNode::start(&format!("{ONE_NODE}{extra}")).await;
    let mut client = node.client().await;
    create_topic(&mut client).await;
    coordinator(&mut client).await;
    await_state(&mut client, "unknown", "").await;
    (node, client)
}

async fn create_topic(client: &mut Client) {
    let request = create("t", 3);
    assert_eq!(client.send(&request, 7).await.topics[0].error_code, 0);
}

/// Returns the broker that coordinates all transactional ids, once there is one.
async fn coordinator(client: &mut Client) -> usize {
    let request = FindCoordinatorRequest { key_type: 1, key: "a".into(), ..Default::default() };
    within(async {
        loop {
            let response = client.send(&request, 3).await;
            match error(response.error_code) {
                ErrorCode::None => return response.node_id as usize,
                error => assert_eq!(error, ErrorCode::CoordinatorNotAvailable),
            }
            pause().await;
        }
    })
    .await
}

async fn init<'a>(
    client: &mut Client,
    id: &'a str,
    transaction_timeout_ms: i32,
) -> Result<Producer<'a>, ErrorCode> {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms,
        ..Default::default()
    };
    let response = client.send(&request, 5).await;
    match error(response.error_code) {
        ErrorCode::None => Ok(Producer(id, response.producer_id, response.producer_epoch)),
        error => Err(error),
    }
}

/// Returns the description of an id once it satisfies `condition`.
async fn await_description(
    client: &mut Client,
    id: &str,
    condition: impl Fn(&TransactionState) -> bool,
) -> TransactionState {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    within(async {
        loop {
            let described = client.send(&request, 0).await.transaction_states.remove(0);
            let is_loaded =
                matches!(error(described.error_code), ErrorCode::None | ErrorCode::TransactionalIdNotFound);
            if is_loaded && condition(&described) {
                return described;
            }
            pause().await;
        }
    })
    .await
}

/// Waits until an id is in `state`. An unknown id has the empty state.
async fn await_state(client: &mut Client, id: &str, state: &str) -> TransactionState {
    await_description(client, id, |described| described.transaction_state == state).await
}

fn topics_of(partitions: &[(&str, i32)]) -> Vec<AddPartitionsToTxnTopic> {
    let topic = |(name, index): &(&str, i32)| AddPartitionsToTxnTopic {
        name: (*name).into(),
        partitions: vec![*index],
    };
    partitions.iter().map(topic).collect()
}

fn errors_of(topics: &[AddPartitionsToTxnTopicResult]) -> Vec<ErrorCode> {
    let partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
    partitions.map(|partition| error(partition.partition_error_code)).collect()
}

impl Producer<'_> {
    async fn add(self, client: &mut Client, version: i16, partitions: &[(&str, i32)]) -> Vec<ErrorCode> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.0.into(),
            v3_and_below_producer_id: self.1,
            v3_and_below_producer_epoch: self.2,
            v3_and_below_topics: topics_of(partitions),
            transactions: Vec::new(),
        };
        errors_of(&client.send(&request, version).await.results_by_topic_v3_and_below)
    }

    fn for_broker(self, verify_only: bool, partitions: &[(&str, i32)]) -> AddPartitionsToTxnTransaction {
        let Self(id, producer_id, producer_epoch) = self;
        let (transactional_id, topics) = (id.into(), topics_of(partitions));
        AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only, topics }
    }

    async fn add_offsets(self, client: &mut Client, version: i16, group: &str) -> ErrorCode {
        let Self(id, producer_id, producer_epoch) = self;
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            group_id: group.into(),
        };
        error(client.send(&request, version).await.error_code)
    }

    async fn commit(self, client: &mut Client, version: i16) -> Result<Self, ErrorCode> {
        let Self(id, producer_id, producer_epoch) = self;
        let request =
            EndTxnRequest { transactional_id: id.into(), producer_id, producer_epoch, committed: true };
        let response = client.send(&request, version).await;
        match error(response.error_code) {
            ErrorCode::None => Ok(Self(id, response.producer_id, response.producer_epoch)),
            error => Err(error),
        }
    }
}

/// Returns the producer epoch and the coordinator epoch of the last marker in a partition of `t`.
async fn last_marker(client: &mut Client, partition: i32) -> (i32, i32) {
    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![partition] }];
    let response = client.send(&DescribeProducersRequest { topics }, 0).await;
    let producer = &response.topics[0].partitions[0].active_producers[0];
    (producer.producer_epoch, producer.coordinator_epoch)
}

#[tokio::test(flavor = "multi_thread")]
async fn first_lookup_creates_the_state_topic_as_kafka_does() {
    let (node, mut client) = start("transaction.state.log.segment.bytes=2000000\n").await;
    let image = node.running.node.metadata().image();
    assert_eq!(image.features.level(TRANSACTION_VERSION), 2);
    let configs = image.configs.topic(STATE);
    assert_eq!(
        configs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
        [
            "cleanup.policy=compact",
            "compression.type=uncompressed",
            "min.insync.replicas=1",
            "segment.bytes=2000000",
            "unclean.leader.election.enable=false"
        ]
    );
    init(&mut client, "a", TIMEOUT_MS).await.unwrap();
    let log = std::fs::read(node.data_dir().join(format!("{STATE}-0/00000000000000000000.log"))).unwrap();
    let header = Batches::new(log.into()).next().unwrap().unwrap().header;
    assert_eq!((header.producer_id.0, header.base_sequence), (-1, -1));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_producer_gets_the_error_that_its_version_knows() {
    let (node, mut client) = start("").await;
    let fenced = init(&mut client, "a", TIMEOUT_MS).await.unwrap();
    assert_eq!(init(&mut client, "a", TIMEOUT_MS).await, Ok(Producer("a", fenced.1, 1)));
    let request = InitProducerIdRequest {
        transactional_id: Some("a".into()),
        transaction_timeout_ms: TIMEOUT_MS,
        producer_id: fenced.1,
        producer_epoch: fenced.2,
        ..Default::default()
    };
    for (version, expected) in [(1, ErrorCode::InvalidProducerEpoch), (2, ErrorCode::ProducerFenced)] {
        assert_eq!(fenced.add(&mut client, version, &[("t", 0)]).await, [expected]);
        assert_eq!(fenced.add_offsets(&mut client, version, "g").await, expected);
        assert_eq!(fenced.commit(&mut client, version).await, Err(expected));
        let response = client.send(&request, version + 2).await;
        assert_eq!(
            (error(response.error_code), response.producer_id, response.producer_epoch),
            (expected, -1, -1)
        );
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_added_all_or_none_and_verified_one_by_one() {
    use ErrorCode::{
        OperationNotAttempted, TopicAuthorizationFailed, TransactionAbortable, UnknownTopicOrPartition,
    };
    let (node, mut client) = start("").await;
    let a = init(&mut client, "a", TIMEOUT_MS).await.unwrap();
    let b = init(&mut client, "b", TIMEOUT_MS).await.unwrap();
    assert_eq!(
        a.add(&mut client, 3, &[(STATE, 0), ("t", 0), ("t", 3), ("t", 0), ("u", 0)]).await,
        [TopicAuthorizationFailed, OperationNotAttempted, UnknownTopicOrPartition, UnknownTopicOrPartition]
    );
    assert_eq!(a.add(&mut client, 3, &[("t", 1), ("t", 1)]).await, [ErrorCode::None; 2]);
    let transactions = vec![
        a.for_broker(true, &[("t", 0), ("t", 1), ("t", 1)]),
        b.for_broker(false, &[("t", 2)]),
        Producer("", a.1, a.2).for_broker(true, &[("t", 1)]),
    ];
    let response = client.send(&AddPartitionsToTxnRequest { transactions, ..Default::default() }, 5).await;
    assert_eq!(
        response.results_by_transaction.iter().map(|it| errors_of(&it.topic_results)).collect::<Vec<_>>(),
        [vec![TransactionAbortable, ErrorCode::None], vec![ErrorCode::None], vec![ErrorCode::InvalidRequest]]
    );
    assert_eq!(b.commit(&mut client, 5).await, Ok(Producer("b", b.1, 1)));
    await_state(&mut client, "b", "CompleteCommit").await;
    assert_eq!(last_marker(&mut client, 2).await, (1, 0));
    assert_eq!(init(&mut client, "c", TIMEOUT_MS).await.unwrap().1, b.1 + 1, "a commit takes no producer id");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_added_before_the_offsets_topic_exists() {
    let (node, mut client) = start("").await;
    let producer = init(&mut client, "a", TIMEOUT_MS).await.unwrap();
    assert_eq!(producer.add_offsets(&mut client, 4, "g").await, ErrorCode::None);
    let topics = await_state(&mut client, "a", "Ongoing").await.topics;
    // The hash of "g" is 103.
    assert_eq!((&*topics[0].topic, &topics[0].partitions[..]), ("__consumer_offsets", &[1][..]));
    producer.commit(&mut client, 4).await.unwrap();
    await_state(&mut client, "a", "CompleteCommit").await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_applies_all_filters_and_reports_invalid_ones() {
    let (node, mut client) = start("").await;
    let open = init(&mut client, "app-1", TIMEOUT_MS).await.unwrap();
    open.add(&mut client, 3, &[("t", 0)]).await;
    let idle = init(&mut client, "my-app-2", TIMEOUT_MS).await.unwrap();
    let all = ListTransactionsRequest::default;
    let in_states = |names: &[&str]| ListTransactionsRequest {
        state_filters: names.iter().map(|name| (*name).into()).collect(),
        ..all()
    };
    let matching =
        |pattern: &str| ListTransactionsRequest { transactional_id_pattern: Some(pattern.into()), ..all() };
    for (request, expected) in [
        (all(), &["app-1", "my-app-2"][..]),
        (matching(""), &["app-1", "my-app-2"]),
        (matching(r"app-\d"), &["app-1"]),
        (in_states(&["Ongoing", "other"]), &["app-1"]),
        (in_states(&["other"]), &[]),
        (ListTransactionsRequest { producer_id_filters: vec![idle.1], ..all() }, &["my-app-2"]),
        (ListTransactionsRequest { duration_filter: TIMEOUT_MS.into(), ..all() }, &["my-app-2"]),
    ] {
        let listed = client.send(&request, 2).await.transaction_states;
        assert_eq!(
            listed.iter().map(|it| &*it.transactional_id).collect::<Vec<_>>(),
            expected,
            "{request:?}"
        );
    }
    let response = client.send(&in_states(&["ongoing", "Dead", "Empty", "ongoing"]), 0).await;
    assert_eq!(response.unknown_state_filters, ["ongoing"]);
    assert_eq!(error(client.send(&matching("("), 2).await.error_code), ErrorCode::InvalidRegularExpression);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_limit_the_timeout_and_the_life_of_an_id() {
    let configs =
        "transaction.max.timeout.ms=1\ntransaction.abort.timed.out.transaction.cleanup.interval.ms=1\n";
    let (node, mut client) = start(configs).await;
    assert_eq!(init(&mut client, "a", 2).await, Err(ErrorCode::InvalidTransactionTimeout));
    let producer = init(&mut client, "a", 1).await.unwrap();
    producer.add(&mut client, 3, &[("t", 0)]).await;
    await_state(&mut client, "a", "CompleteAbort").await;
    assert_eq!(last_marker(&mut client, 0).await, (1, 0));
    assert_eq!(producer.commit(&mut client, 4).await, Err(ErrorCode::ProducerFenced));
    node.running.stop().await;

    let configs =
        "transactional.id.expiration.ms=1\ntransaction.remove.expired.transaction.cleanup.interval.ms=1\n";
    let (node, mut client) = start(configs).await;
    let producer = init(&mut client, "a", 1).await.unwrap();
    await_state(&mut client, "a", "").await;
    assert_eq!(producer.commit(&mut client, 4).await, Err(ErrorCode::InvalidProducerIdMapping));
    node.running.stop().await;
}

/// The runtime has a single thread, so that the coordinator uses the test's clock.
#[tokio::test]
async fn transaction_times_out_after_the_wall_clock_was_set_forward_or_back() {
    const DAY_MS: i64 = 86_400_000;
    let wall = Arc::new(AdjustableClock::default());
    clock::set_for_thread(Some(wall.clone()));
    let (node, mut client) = start("transaction.abort.timed.out.transaction.cleanup.interval.ms=1\n").await;
    // The timer now waits a week, for this id to expire.
    init(&mut client, "idle", 1).await.unwrap();
    for (id, ahead_ms) in [("forward", 8 * DAY_MS), ("back", 0)] {
        wall.0.store(ahead_ms, Ordering::Relaxed);
        init(&mut client, id, 1).await.unwrap().add(&mut client, 3, &[("t", 0)]).await;
        await_state(&mut client, id, "CompleteAbort").await;
    }
    node.running.stop().await;
    clock::set_for_thread(None);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_ids_are_rejected_at_an_eighth_of_the_memory() {
    let (node, mut client) = start("memory.limit.bytes=67108864\n").await;
    let id = |number: usize| format!("{number:032448}");
    // Each id counts as 32 KiB.
    for number in 0..256 {
        init(&mut client, &id(number), TIMEOUT_MS).await.unwrap();
    }
    assert_eq!(init(&mut client, "new", TIMEOUT_MS).await, Err(ErrorCode::PolicyViolation));
    assert_eq!(init(&mut client, &id(0), TIMEOUT_MS).await.unwrap().2, 1);
    node.running.stop().await;
}

/// Each node has the only replica of one partition, so the coordinator's partition has no leader while it is stopped.
#[tokio::test(flavor = "multi_thread")]
async fn new_coordinator_writes_markers_in_its_epoch_and_waits_for_a_partition_without_leader() {
    let configs = "transaction.state.log.num.partitions=1\nbroker.session.timeout.ms=30000\n";
    let mut cluster = Cluster::start(3, Voters::Dynamic, configs).await;
    let mut client = connect(&cluster, 1).await;
    let first = coordinator(&mut client).await;
    let mut client = connect(&cluster, first).await;
    create_topic(&mut client).await;
    await_state(&mut client, "a", "").await;
    let mut metadata = cluster.node(first).node.metadata().clone();
    while metadata.peek().topics.by_name("t").is_none() {
        within(metadata.changed()).await;
    }
    let topic = metadata.peek().topics.by_name("t").unwrap().clone();
    let led_by = |node: usize| *topic.partitions.iter().find(|(_, it)| it.leader.0 == node as i32).unwrap().0;
    let producer = init(&mut client, "a", TIMEOUT_MS).await.unwrap();
    assert_eq!(producer.add(&mut client, 3, &[("t", 0), ("t", 1), ("t", 2)]).await, [ErrorCode::None; 3]);

    cluster.stop(first).await;
    let mut client = connect(&cluster, first % 3 + 1).await;
    let second = within(async {
        loop {
            match coordinator(&mut client).await {
                node if node != first => return node,
                _ => {}
            }
            pause().await;
        }
    })
    .await;
    let mut client = connect(&cluster, second).await;
    await_state(&mut client, "a", "Ongoing").await;
    producer.commit(&mut client, 4).await.unwrap();
    let waits_for_first = |it: &TransactionState| it.topics[0].partitions == [led_by(first)];
    assert_eq!(await_description(&mut client, "a", waits_for_first).await.transaction_state, "PrepareCommit");

    cluster.launch(first).await;
    await_state(&mut client, "a", "CompleteCommit").await;
    let epoch = cluster.node(second).node.broker().partitions.by_name(STATE, 0).unwrap().leader_epoch();
    assert!(epoch.0 > 0);
    for node in 1..=3 {
        assert_eq!(last_marker(&mut connect(&cluster, node).await, led_by(node)).await, (0, epoch.0));
    }
}
