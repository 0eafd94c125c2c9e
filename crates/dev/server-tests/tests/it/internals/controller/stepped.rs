use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_commit_log::{FileCache, LogContext, SimDisk, TailBudget};
use ottla_metadata::features::{SUPPORTED, SupportedFeature};
use ottla_metadata::{MetadataChanges, MetadataImage};
use ottla_model::{ConfigResourceType, LeaderEpoch, Monotonic, NodeId, Now, Uuid};
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature};
use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_quorum::snapshot;
use ottla_quorum::snapshot::SnapshotId;
use ottla_raft::{BeginQuorumEpoch, Endpoint, Outgoing, Request};
use ottla_rpc::RpcNetwork;
use ottla_server::config::{Properties, ServerConfig};
use ottla_server::controller::{ControllerError, Options, Stepped};
use ottla_server::metadata::Publisher;
use ottla_server::storage;
use ottla_server::storage::{FormatOptions, Quorum};

const CLUSTER: &str = "DFF4aVFKT9OXlxhwrJUsDg";
const START: Now = Now::at(1_795_364_503_039);

/// Starts the only controller of a new cluster.
fn alone(disk: &SimDisk, more: &str) -> Stepped {
    let text = format!(
        "node.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://node1:9093\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=node1:9093\nlog.dirs=/data\n{more}"
    );
    let config = ServerConfig::from_properties(&Properties::parse("test", &text).unwrap()).unwrap().0;
    let cluster_id = CLUSTER.into();
    let format = FormatOptions { cluster_id, quorum: Quorum::Standalone, ..FormatOptions::default() };
    storage::format(disk, &config, &format, START.wall, || Uuid::from_u128(7 << 64 | 7)).unwrap();
    let files = FileCache::new(Arc::new(disk.clone()), 100);
    let context = LogContext { files, tails: TailBudget::new(1 << 20) };
    let directories = storage::open(&context, &config, || panic!("the directory has an id")).unwrap();
    let options = Options {
        config: &config,
        directories: &directories,
        incarnation: Uuid::from_u128(1),
        seed: [1, 2],
        opened_ports: Vec::new(),
        network: RpcNetwork::new(),
    };
    Stepped::open(&options, START).unwrap()
}

/// Lets the node do what is due before `until`. Returns how often it synced.
fn live(node: &mut Stepped, until: Monotonic) -> usize {
    let mut syncs = 0;
    while node.deadline() < until {
        let now = node.deadline();
        node.pass(Now::at(now.0)).unwrap();
        while let Some(job) = node.take_sync() {
            node.sync(job);
            node.pass(Now::at(now.0)).unwrap();
            syncs += 1;
        }
    }
    syncs
}

fn is_ready<T>(request: &mut Pin<Box<impl Future<Output = T>>>) -> bool {
    request.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// A client's request that changes something.
fn keep_for(hours: i32) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: "log.retention.hours".into(),
        value: Some(hours.to_string().into()),
        ..Default::default()
    };
    let resource_type = ConfigResourceType::Broker as i8;
    let resource = AlterConfigsResource { resource_type, configs: vec![config], ..Default::default() };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

#[test]
fn requests_that_arrive_during_a_sync_share_the_next_sync() {
    let mut node = alone(&SimDisk::new(), "");
    let controller = node.controller.clone();
    let set = |hours| Box::pin(controller.incremental_alter_configs(keep_for(hours)));
    let mut first = set(1);
    assert!(!is_ready(&mut first));
    node.pass(START).unwrap();
    let job = node.take_sync().unwrap();
    let mut others: Vec<_> = (2..6).map(set).collect();
    for other in &mut others {
        assert!(!is_ready(other));
        node.pass(START).unwrap();
        assert!(node.take_sync().is_none(), "one at a time");
    }
    node.sync(job);
    node.pass(START).unwrap();
    assert!(is_ready(&mut first));
    assert!(!others.iter_mut().any(is_ready));
    let job = node.take_sync().unwrap();
    node.sync(job);
    node.pass(START).unwrap();
    assert!(others.iter_mut().all(is_ready));
    assert!(node.take_sync().is_none());
}

#[test]
fn full_inbox_rejects_only_clients_until_it_is_drained() {
    /// Submits a request and abandons it, like a client that disconnects. Returns its immediate error.
    fn submit<T>(request: impl Future<Output = Result<T, ControllerError>>) -> Option<ControllerError> {
        match Box::pin(request).as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result.err(),
            Poll::Pending => None,
        }
    }
    let mut node = alone(&SimDisk::new(), "");
    let controller = node.controller.clone();
    let mut first = Box::pin(controller.incremental_alter_configs(keep_for(1)));
    assert!(!is_ready(&mut first));
    node.pass(START).unwrap();
    let (_, limit) = controller.inbox_usage();
    (0..limit).for_each(|_| assert_eq!(submit(controller.describe_quorum()), None));
    assert_eq!(controller.inbox_usage(), (limit, limit));

    let of_clients = || {
        [
            submit(controller.incremental_alter_configs(keep_for(2))),
            submit(controller.create_topics(Default::default())),
            submit(controller.update_features(Default::default())),
            submit(controller.describe_quorum()),
        ]
    };
    assert_eq!(of_clients(), [Some(ControllerError::InboxFull); 4]);
    assert!(ControllerError::InboxFull.error_code().is_retriable());
    let stale = BeginQuorumEpoch { epoch: LeaderEpoch(0), leader: NodeId(2), voter: None, endpoints: vec![] };
    let of_nodes = [
        submit(controller.call_quorum(Request::BeginQuorumEpoch(stale))),
        submit(controller.heartbeat(Default::default())),
        submit(controller.register_broker(Default::default())),
        submit(controller.register_controller(Default::default())),
        submit(controller.alter_partition(Default::default())),
        submit(controller.assign_replicas_to_dirs(Default::default())),
        submit(controller.allocate_producer_ids(Default::default())),
        submit(controller.quorum_status()),
    ];
    assert_eq!(of_nodes, [None; 8]);
    let job = node.take_sync().unwrap();
    node.sync(job);

    while !node.thread.inbox.is_empty() {
        node.pass(START).unwrap();
    }
    assert!(is_ready(&mut first), "the result of the sync has arrived");
    assert_eq!(controller.inbox_usage(), (0, limit));
    assert_eq!(of_clients(), [None; 4]);
}

struct Idle;

impl Publisher for Idle {
    fn publish(&mut self, _: &MetadataChanges, _: &Arc<MetadataImage>) {}
}

/// Applying a change can be slow, such as creating a thousand logs. Brokers would be fenced if their heartbeats
/// waited for it.
#[tokio::test]
async fn broker_requests_complete_at_the_commit_without_waiting_for_publishers() {
    let mut node = alone(&SimDisk::new(), "");
    let controller = node.controller.clone();
    // In a single-threaded runtime, no publisher runs until the test awaits.
    let mut added = Box::pin(controller.add_publisher(Box::new(Idle)));
    let mut changed = Box::pin(controller.incremental_alter_configs(keep_for(1)));
    let feature = |feature: &SupportedFeature| Feature {
        name: feature.name.into(),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
    };
    let mut registered = Box::pin(controller.register_broker(BrokerRegistrationRequest {
        broker_id: 2,
        cluster_id: CLUSTER.into(),
        incarnation_id: Uuid::from_u128(2 << 64),
        features: SUPPORTED.iter().map(feature).collect(),
        log_dirs: vec![Uuid::from_u128(8 << 64)],
        ..Default::default()
    }));
    assert!(!is_ready(&mut added) && !is_ready(&mut changed) && !is_ready(&mut registered));
    node.pass(START).unwrap();
    let job = node.take_sync().unwrap();
    node.sync(job);
    node.pass(START).unwrap();
    assert!(!is_ready(&mut changed));
    let broker_epoch = registered.await.unwrap().broker_epoch;
    let request =
        BrokerHeartbeatRequest { broker_id: 2, broker_epoch, want_fence: true, ..Default::default() };
    let mut alive = Box::pin(controller.heartbeat(request));
    assert!(!is_ready(&mut alive));
    node.pass(START).unwrap();
    assert!(is_ready(&mut alive) && !is_ready(&mut changed));

    added.await.unwrap();
    node.pass(START).unwrap();
    assert!(is_ready(&mut changed));
}

/// No-op records show followers that the leader is alive, and do not justify an immediate sync.
#[test]
fn idle_log_gets_no_op_records_with_deferred_syncs() {
    let mut node = alone(&SimDisk::new(), "metadata.max.idle.interval.ms=500\n");
    let before = node.raft().end().offset;
    let syncs = live(&mut node, START + 20_000);
    assert_eq!((node.raft().end().offset.0 - before.0, syncs), (39, 3));
}

/// A replica must sync its log before it fetches, and it does not acknowledge records that it has not fetched.
#[test]
fn a_controller_that_was_replaced_follows_its_successor_at_once() {
    // Test both before the next no-op record is due and when it would be appended.
    for now in [START + 900, START + 1_000] {
        let mut node = alone(&SimDisk::new(), "metadata.max.idle.interval.ms=500\n");
        live(&mut node, START + 600);
        let endpoint = Endpoint { listener: "CONTROLLER".into(), host: "node2".into(), port: 9093 };
        let (epoch, leader) = (LeaderEpoch(7), NodeId(2));
        let begin = BeginQuorumEpoch { epoch, leader, voter: None, endpoints: vec![endpoint] };
        let controller = node.controller.clone();
        let mut begin_epoch = Box::pin(controller.call_quorum(Request::BeginQuorumEpoch(begin)));
        assert!(!is_ready(&mut begin_epoch));
        node.pass(Now::at(now.0)).unwrap();
        let job = node.take_sync().expect("the deferred sync is started");
        node.sync(job);
        node.pass(Now::at(now.0)).unwrap();
        assert!(matches!(node.take_requests()[..], [Outgoing { request: Request::Fetch(_), .. }]));
    }
}

#[test]
fn snapshots_are_written_on_a_timer_and_deleted_by_age() {
    let disk = SimDisk::new();
    let mut node =
        alone(&disk, "metadata.log.max.snapshot.interval.ms=20000\nmetadata.max.retention.ms=100000\n");
    let snapshots = || {
        let mut all = snapshot::list(&disk, Path::new("/data/__cluster_metadata-0")).unwrap();
        all.retain(|id| *id != SnapshotId::BOOTSTRAP);
        all
    };
    live(&mut node, START + 20_000);
    assert_eq!(snapshots(), []);
    live(&mut node, START + 30_000);
    let [first] = snapshots()[..] else { panic!("{:?}", snapshots()) };
    live(&mut node, START + 100_000);
    assert!(snapshots().len() > 2 && snapshots().contains(&first), "{:?}", snapshots());
    live(&mut node, START + 200_000);
    assert!(snapshots().len() > 2 && !snapshots().contains(&first), "{:?}", snapshots());
}
