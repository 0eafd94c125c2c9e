//! Tests a cluster of in-process nodes: elections, failover, leadership handover, rejection of invalid requests, and
//! recovery of a wiped node from a snapshot.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_commit_log::RealDisk;
use ottla_model::{ErrorCode, Millis, Offset, Uuid};
use ottla_poll::pause;
use ottla_protocol::api::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponsePartitionData};
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use ottla_protocol::api::vote::{VoteRequest, VoteRequestPartitionData, VoteRequestTopicData};
use ottla_rpc::{NodeAddress, NodeClient, RpcNetwork};
use ottla_runtime::random;
use ottla_server::config::{Properties, ServerConfig};
use ottla_server::environment::Environment;
use ottla_server::node::RunningNode;
use ottla_server::quorum::snapshot;
use ottla_server::storage::{self, FormatOptions, Quorum};
use ottla_timers::Timer;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::node::QuorumGuard;
use crate::quorum::id;
use crate::requests::{create, describe_quorum_request};

/// A generous timeout that only a hang reaches.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeouts short enough that a test continues soon after losing a leader.
const SHORT_TIMEOUTS: &str = "controller.quorum.fetch.timeout.ms=600\ncontroller.quorum.election.timeout.ms=300\n\
    broker.heartbeat.interval.ms=100\nbroker.session.timeout.ms=1500\noffsets.topic.replication.factor=1\n";

/// Prevents a slow machine from causing an election. A leader that shuts down still hands over.
const LONG_FETCH_TIMEOUT: &str = "controller.quorum.fetch.timeout.ms=10000\n";

/// Combined nodes 1, 2, … in temporary directories.
pub struct Cluster {
    pub dir: TempDir,
    format: FormatOptions,
    /// The controller port and the client port of each node.
    ports: Vec<(u16, u16)>,
    _held: Vec<TcpSocket>,
    quorum: Voters,
    /// The configs that nodes get at their next start, beside those of every cluster.
    pub extra: String,
    environment: Environment,
    nodes: Vec<Option<RunningNode>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().flatten().map(QuorumGuard::of).for_each(drop);
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Voters {
    Static,
    Dynamic,
}

fn new_id() -> String {
    random::uuid().to_string()
}

/// Reserves a port by binding it without listening. A node can still bind it, but the OS assigns it to no other socket.
pub fn hold_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

impl Cluster {
    pub async fn start(count: usize, quorum: Voters, extra: &str) -> Self {
        Self::start_with(count, quorum, FormatOptions::default(), extra).await
    }

    /// Starts nodes that are formatted with `format`. In `extra`, `{client}` and `{controller}` are a node's ports,
    /// `{node}` is its id, and `{index}` is one less.
    pub async fn start_with(count: usize, quorum: Voters, format: FormatOptions, extra: &str) -> Self {
        Self::start_all(count, (quorum, format), Environment::default(), extra).await
    }

    /// Starts nodes that share `environment`.
    pub async fn start_in(count: usize, environment: Environment, extra: &str) -> Self {
        Self::start_all(count, (Voters::Static, FormatOptions::default()), environment, extra).await
    }

    async fn start_all(
        count: usize,
        (quorum, format): (Voters, FormatOptions),
        environment: Environment,
        extra: &str,
    ) -> Self {
        let held: Vec<_> = (0..2 * count).map(|_| hold_port()).collect();
        let port = |held: &TcpSocket| held.local_addr().unwrap().port();
        let ports = held.chunks(2).map(|pair| (port(&pair[0]), port(&pair[1]))).collect();
        let nodes = (0..count).map(|_| None).collect();
        let mut cluster = Self {
            dir: TempDir::new().unwrap(),
            format: FormatOptions { cluster_id: new_id(), ..format },
            ports,
            _held: held,
            quorum,
            extra: extra.to_owned(),
            environment,
            nodes,
        };
        for node in 1..=count {
            cluster.format(node, cluster.initial());
        }
        cluster.launch_all().await;
        cluster
    }

    /// Starts all nodes at once, and waits until each knows the others.
    pub async fn launch_all(&mut self) {
        let starts = (1..=self.nodes.len())
            .map(|node| RunningNode::start_in(self.environment.clone(), self.config(node)));
        let starts: Vec<_> = starts.map(tokio::spawn).collect();
        for (node, start) in starts.into_iter().enumerate() {
            self.nodes[node] = Some(start.await.unwrap().unwrap());
        }
        let newest = self.running().map(|(_, it)| it.node.image().provenance.offset).max().unwrap();
        for (_, running) in self.running() {
            within(running.node.metadata().wait_for(newest)).await;
        }
    }

    pub fn config(&self, node: usize) -> ServerConfig {
        let (controller, client) = self.ports[node - 1];
        let list = |entry: &dyn Fn(usize, u16) -> String| {
            let entries = self.ports.iter().enumerate().map(|(index, (port, _))| entry(index + 1, *port));
            entries.collect::<Vec<_>>().join(",")
        };
        let quorum = match self.quorum {
            Voters::Static => {
                format!("controller.quorum.voters={}", list(&|node, port| format!("{node}@127.0.0.1:{port}")))
            }
            Voters::Dynamic => format!(
                "controller.quorum.bootstrap.servers={}",
                list(&|_, port| format!("127.0.0.1:{port}"))
            ),
        };
        let text = format!(
            "node.id={node}\nprocess.roles=broker,controller\n\
             listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\n{quorum}\nlog.dirs={}\n{SHORT_TIMEOUTS}{}",
            self.dir.path().join(node.to_string()).display(),
            self.extra
                .replace("{node}", &node.to_string())
                .replace("{index}", &(node - 1).to_string())
                .replace("{client}", &client.to_string())
                .replace("{controller}", &controller.to_string())
        );
        ServerConfig::from_properties(&Properties::parse("test", &text).unwrap()).unwrap().0
    }

    fn initial(&self) -> Quorum {
        match self.quorum {
            Voters::Static => Quorum::Configured,
            Voters::Dynamic => {
                let voter = |(index, (port, _)): (usize, &(u16, u16))| {
                    let node = index + 1;
                    format!("{node}@127.0.0.1:{port}:{}", id(node as u128)).parse().unwrap()
                };
                Quorum::Initial(self.ports.iter().enumerate().map(voter).collect())
            }
        }
    }

    fn format(&self, node: usize, quorum: Quorum) {
        let options = FormatOptions { quorum, ..self.format.clone() };
        let mut next = 500 + 10 * node as u128;
        let new_id = || {
            next += 1;
            id(next)
        };
        storage::format(&RealDisk, &self.config(node), &options, Millis(1_795_364_503_039), new_id).unwrap();
    }

    pub fn node(&self, node: usize) -> &RunningNode {
        self.nodes[node - 1].as_ref().expect("the node is running")
    }

    pub fn running(&self) -> impl Iterator<Item = (usize, &RunningNode)> {
        self.nodes.iter().enumerate().filter_map(|(index, node)| Some((index + 1, node.as_ref()?)))
    }

    pub async fn stop(&mut self, node: usize) {
        self.nodes[node - 1].take().expect("the node is running").stop().await;
    }

    /// Stops the running nodes together, so that none waits for a successor.
    pub async fn stop_all(&mut self) {
        join_all(self.nodes.iter_mut().filter_map(Option::take).map(RunningNode::stop)).await;
    }

    pub async fn launch(&mut self, node: usize) {
        self.nodes[node - 1] =
            Some(RunningNode::start_in(self.environment.clone(), self.config(node)).await.unwrap());
    }

    /// Waits for the active controller.
    pub async fn active(&self) -> usize {
        let mut waits = JoinSet::new();
        for (node, running) in self.running() {
            let mut leader = running.node.controller().leader().clone();
            waits.spawn(async move {
                leader.wait_for(|leader| leader.is_active).await.expect("the node is running");
                node
            });
        }
        within(waits.join_next()).await.expect("a node is running").unwrap()
    }

    pub async fn client(&self, node: usize) -> NodeClient {
        connect(self.ports[node - 1].1).await
    }

    async fn controller_client(&self, node: usize) -> NodeClient {
        connect(self.ports[node - 1].0).await
    }

    /// Creates a topic through `broker`, and waits until it is in the metadata of all running nodes.
    pub async fn create_topic(&self, broker: usize, name: &str) {
        let request = create(name, 1);
        let response = within(self.client(broker).await.call(&request)).await.unwrap();
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        for (node, _) in self.running() {
            self.await_topic(node, name).await;
        }
    }

    async fn await_topic(&self, node: usize, name: &str) {
        let mut metadata = self.node(node).node.metadata().clone();
        within(async {
            while metadata.peek().topics.by_name(name).is_none() {
                metadata.changed().await;
            }
        })
        .await;
    }

    async fn describe_quorum(&self, broker: usize) -> DescribeQuorumResponsePartitionData {
        let request = describe_quorum_request();
        let mut response = within(self.client(broker).await.call(&request)).await.unwrap();
        response.topics[0].partitions.remove(0)
    }

    /// Sends each version of DescribeQuorum to each controller. Returns a node once per response in which it is leader.
    async fn claimed_leaders(&self) -> Vec<usize> {
        let request = describe_quorum_request();
        let mut claimed_leaders = Vec::new();
        for (node, _) in self.running() {
            let mut client = self.controller_client(node).await;
            for version in 0..=2 {
                client.send_version(&request, version).unwrap();
                let response = within(client.receive::<DescribeQuorumRequest>()).await.unwrap();
                let partition = &response.topics[0].partitions[0];
                match ErrorCode::from_code(partition.error_code) {
                    Some(ErrorCode::None) => claimed_leaders.push(node),
                    code => assert_eq!(code, Some(ErrorCode::NotLeaderOrFollower)),
                }
            }
        }
        claimed_leaders
    }
}

async fn connect(port: u16) -> NodeClient {
    let address = NodeAddress { host: "127.0.0.1".into(), port };
    NodeClient::connect(&RpcNetwork::new(), &address, "test", TIMEOUT).await.unwrap()
}

pub async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("the operation completes before the timeout")
}

/// Checks that a stopping leader hands over, that any broker forwards requests to the active controller, and that a
/// restarted node catches up as a follower.
async fn fail_over(quorum: Voters) {
    let mut cluster = Cluster::start(3, quorum, LONG_FETCH_TIMEOUT).await;
    let mut epoch = 0;
    for round in 0..3 {
        let active = cluster.active().await;
        let broker = active % 3 + 1;
        cluster.create_topic(broker, &format!("topic-{round}")).await;
        let described = cluster.describe_quorum(broker).await;
        assert_eq!((described.error_code, described.leader_id), (0, active as i32));
        assert!(described.leader_epoch > epoch, "{} after {epoch}", described.leader_epoch);
        epoch = described.leader_epoch;
        let voters: Vec<i32> = described.current_voters.iter().map(|voter| voter.replica_id).collect();
        assert_eq!((voters, described.observers.len()), (vec![1, 2, 3], 0));
        assert_eq!(cluster.claimed_leaders().await, [active; 3]);
        cluster.stop(active).await;
        assert_ne!(cluster.active().await, active);
        cluster.create_topic(broker, &format!("without-{round}")).await;
        cluster.launch(active).await;
        cluster.await_topic(active, &format!("without-{round}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_quorum_fails_over_when_the_leader_stops() {
    fail_over(Voters::Dynamic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn static_quorum_fails_over_when_the_leader_stops() {
    fail_over(Voters::Static).await;
}

/// kraft.version can be upgraded only after every voter has reported its directory id to the leader. The voter set is
/// then stored in the log, and `controller.quorum.voters` is no longer needed.
#[tokio::test(flavor = "multi_thread")]
async fn static_quorum_becomes_dynamic_after_kraft_version_upgrade() {
    let mut cluster = Cluster::start(3, Voters::Static, "").await;
    let active = cluster.active().await;
    let change = |level, upgrade_type| UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "kraft.version".into(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    };
    const UPGRADE: i8 = 1;
    const SAFE_DOWNGRADE: i8 = 2;
    let mut client = cluster.client(active % 3 + 1).await;
    let rejected = ErrorCode::InvalidUpdateVersion.code();
    within(async {
        loop {
            let response = client.call(&change(1, UPGRADE)).await.unwrap();
            if response.error_code == 0 {
                return;
            }
            assert_eq!(response.error_code, rejected, "{response:?}");
            pause().await;
        }
    })
    .await;
    let response = within(client.call(&change(0, SAFE_DOWNGRADE))).await.unwrap();
    assert_eq!(response.error_code, rejected, "{response:?}");
    let described = cluster.describe_quorum(active).await;
    assert!(described.current_voters.iter().all(|voter| !voter.replica_directory_id.is_zero()));
    assert!(described.observers.is_empty(), "{:?}", described.observers);
    cluster.quorum = Voters::Dynamic;
    cluster.stop(active).await;
    cluster.launch(active).await;
    cluster.create_topic(active, "after").await;
}

/// A controller that lost its disk returns as an observer. It rejects the first snapshot, which is truncated, and waits
/// for a complete one. It replaces its former voter entry once auto-join is enabled.
#[tokio::test(flavor = "multi_thread")]
async fn wiped_controller_recovers_from_a_complete_snapshot() {
    let extra = format!("{LONG_FETCH_TIMEOUT}metadata.log.max.record.bytes.between.snapshots=2000\n");
    let mut cluster = Cluster::start(3, Voters::Dynamic, &extra).await;
    let active = cluster.active().await;
    let (wiped, other) = (active % 3 + 1, (active + 1) % 3 + 1);
    let metadata_dir = |node: usize| cluster.dir.path().join(node.to_string()).join("__cluster_metadata-0");
    let (of_active, of_wiped) = (metadata_dir(active), metadata_dir(wiped));
    let mut topics = 0;
    while newest_snapshot(&of_active) == Offset::ZERO {
        cluster.create_topic(other, &format!("topic-{topics}")).await;
        topics += 1;
    }
    cluster.stop(wiped).await;
    std::fs::remove_dir_all(cluster.dir.path().join(wiped.to_string())).unwrap();
    cluster.format(wiped, Quorum::None);
    let newest = snapshot::list(&RealDisk, &of_active).unwrap().pop().unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(of_active.join(newest.file_name())).unwrap();
    file.set_len(file.metadata().unwrap().len() - 5).unwrap();

    // The leader finds the damage, and writes a new snapshot before it is due.
    cluster.launch(wiped).await;
    cluster.create_topic(other, "later").await;
    cluster.await_topic(wiped, "later").await;
    assert!(newest_snapshot(&of_wiped) > newest.end, "the truncated snapshot must be rejected");
    let described = cluster.describe_quorum(wiped).await;
    assert_eq!(described.observers.iter().map(|o| o.replica_id).collect::<Vec<_>>(), [wiped as i32]);

    cluster.extra = "controller.quorum.auto.join.enable=true\n".to_owned();
    cluster.stop(wiped).await;
    cluster.launch(wiped).await;
    let old_directory = id(wiped as u128);
    within(async {
        let voters = || async { cluster.describe_quorum(other).await.current_voters };
        while !voters()
            .await
            .iter()
            .any(|v| v.replica_id == wiped as i32 && v.replica_directory_id != old_directory)
        {
            pause().await;
        }
    })
    .await;
}

fn newest_snapshot(directory: &Path) -> Offset {
    snapshot::list(&RealDisk, directory).unwrap().last().map_or(Offset::ZERO, |id| id.end)
}

/// Each kind of invalid request fails with its own error code, and the leader and epoch stay the same.
#[tokio::test(flavor = "multi_thread")]
async fn controller_rejects_foreign_and_malformed_requests() {
    let mut cluster = Cluster::start(1, Voters::Dynamic, "").await;
    let before = cluster.describe_quorum(1).await;
    let mut client = cluster.controller_client(1).await;
    let vote = |cluster_id: &str, voter: i32, directory: Uuid| VoteRequest {
        cluster_id: Some(cluster_id.into()),
        voter_id: voter,
        topics: vec![VoteRequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![VoteRequestPartitionData {
                replica_epoch: before.leader_epoch,
                replica_id: 9,
                replica_directory_id: id(9),
                voter_directory_id: directory,
                last_offset: 1,
                pre_vote: true,
                ..Default::default()
            }],
        }],
    };
    let response = client.call(&vote("anotherClusterAAAAAAAA", 1, id(1))).await.unwrap();
    assert_eq!((response.error_code, response.topics.len()), (ErrorCode::InconsistentClusterId.code(), 0));
    let mut wrong_topic = vote(&cluster.format.cluster_id, 1, id(1));
    wrong_topic.topics[0].topic_name = "orders".into();
    assert_eq!(client.call(&wrong_topic).await.unwrap().error_code, ErrorCode::InvalidRequest.code());
    for (voter, directory) in [(2, id(1)), (1, id(7))] {
        let response = client.call(&vote(&cluster.format.cluster_id, voter, directory)).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::InvalidVoterKey.code());
    }
    // Every version gets a response, including those without a field for the leader's endpoint.
    for version in 0..=2 {
        let mut late = vote(&cluster.format.cluster_id, 1, id(1));
        late.topics[0].partitions[0].pre_vote = false;
        client.send_version(&late, version).unwrap();
        let response = client.receive::<VoteRequest>().await.unwrap();
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id, partition.vote_granted), (0, 1, false));
        assert_eq!(response.node_endpoints.len(), usize::from(version > 0));
    }
    let fetch = FetchRequest { max_wait_ms: 0, ..Default::default() };
    assert_eq!(client.call(&fetch).await.unwrap().error_code, ErrorCode::InvalidRequest.code());

    let principal = Some(bytes::Bytes::from_static(b"\0\0\x05User\x0aANONYMOUS\0\0"));
    let envelope = |request_data: &'static [u8], request_principal, address: &'static [u8]| EnvelopeRequest {
        request_data: bytes::Bytes::from_static(request_data),
        request_principal,
        client_host_address: bytes::Bytes::from_static(address),
    };
    // Metadata cannot be forwarded to a controller, and 300 is not an API key.
    let metadata = b"\0\x03\0\x01\0\0\0\x05\0\x01c\xff\xff\xff\xff";
    for (request, error) in [
        (envelope(metadata, principal.clone(), &[127, 0, 0, 1]), ErrorCode::InvalidRequest),
        (
            envelope(b"\x01\x2c\0\0\0\0\0\0\0\0", principal.clone(), &[127, 0, 0, 1]),
            ErrorCode::UnsupportedVersion,
        ),
        (envelope(metadata, None, &[127, 0, 0, 1]), ErrorCode::PrincipalDeserializationFailure),
        (envelope(metadata, principal, &[127]), ErrorCode::InvalidRequest),
    ] {
        assert_eq!(client.call(&request).await.unwrap().error_code, error.code());
    }
    let after = cluster.describe_quorum(1).await;
    assert_eq!((after.leader_id, after.leader_epoch), (before.leader_id, before.leader_epoch));
    cluster.stop(1).await;
}

/// When all nodes stop at once, no successor is available, and shutdown must not wait for one.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_is_fast_when_all_nodes_stop_at_once() {
    let _timer = Timer::Handover.set_ms(3_600_000);
    let mut cluster = Cluster::start(3, Voters::Static, "").await;
    cluster.create_topic(1, "orders").await;

    let [first, second, third] = [0, 1, 2].map(|node| cluster.nodes[node].take().unwrap().stop());
    within(async { tokio::join!(first, second, third) }).await;

    for node in 1..=3 {
        let clean = cluster.dir.path().join(node.to_string()).join(".kafka_cleanshutdown");
        assert!(clean.exists());
    }
}

/// With its own address, it would forward a change of configs to itself until it ran out of descriptors.
#[tokio::test(flavor = "multi_thread")]
async fn resigned_leader_knows_no_address_of_an_active_controller() {
    let cluster = Cluster::start_in(1, Environment::default(), "").await;
    let controller = cluster.node(1).node.controller();
    controller.hand_over().await;
    let mut leaders = controller.leader().clone();
    within(leaders.wait_for(|known| known.leader.is_none())).await.unwrap();
    assert_eq!(leaders.borrow().address, None);
}
