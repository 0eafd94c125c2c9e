//! The coordinator runtime with a state machine that is not the group coordinator, on a real node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_coordinator::{
    Actions, Append, AppendId, ClientContext, DecodeRecordError, Event, ImageUpdate, Outbound, OutboundId,
    Record, Replayed, StateMachine, Ticket, TransactionResult,
};
use ottla_metadata::MetadataImage;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Now, Offset, ProducerId};
use ottla_poll::pause;
use ottla_protocol::AnyMessage;
use ottla_protocol::api::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_record::Compression;
use ottla_rpc::RpcNetwork;
use ottla_runtime::threads::Threads;
use ottla_server::broker::context::BrokerContext;
use ottla_server::broker::coordinators::coordinator_runtime::{
    CoordinatorRuntime, OutboundResponse, OutboundSender, RuntimeConfig,
};
use ottla_server::broker::leadership::LeadershipListener;
use ottla_server::broker::peers::PeerClient;
use ottla_server::config::ServerConfig;

use crate::node::TestNode;
use crate::requests::create;

/// Counts the records of its partition, and responds with text.
#[derive(Default)]
struct Probe {
    records: usize,
    topics: Vec<String>,
    epochs: Vec<i32>,
}

enum Request {
    Append,
    Count,
    /// Lists the topics of the last image.
    Topics,
    /// Lists the leader epochs that the machine has received.
    Epochs,
    /// Fetches the cluster id from a broker.
    ClusterId(NodeId),
}

impl Probe {
    fn see(&mut self, image: &MetadataImage) -> Actions<String> {
        self.topics = image.topics.iter().map(|topic| topic.name.to_string()).collect();
        self.topics.sort();
        Actions::default()
    }
}

impl StateMachine for Probe {
    const NAME: &'static str = "probe";

    type Config = ();
    type Request = Request;
    type Response = String;

    fn empty((): &(), _: u64) -> Self {
        Self::default()
    }

    fn replay(
        &mut self,
        _: Offset,
        _: Option<ProducerId>,
        _: &Bytes,
        _: Option<&Bytes>,
    ) -> Result<Replayed, DecodeRecordError> {
        self.records += 1;
        Ok(Replayed::Applied)
    }

    fn replay_marker(&mut self, _: ProducerId, _: TransactionResult) {}

    fn on_leader_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs.push(epoch.0);
    }

    fn on_loaded(&mut self, _: Now, image: &Arc<MetadataImage>) -> Actions<String> {
        self.see(image)
    }

    fn on_image(&mut self, _: Now, update: &ImageUpdate<'_>) -> Actions<String> {
        self.see(update.image)
    }

    /// An append or an outbound request gets the number of its ticket as its id.
    fn step(&mut self, _: Now, event: Event<Request>) -> Actions<String> {
        let mut actions = Actions::default();
        match event {
            Event::Request { ticket, request, .. } => match request {
                Request::Append => {
                    let records = vec![Record { key: Bytes::from_static(b"key"), value: None }];
                    actions.appends.push(Append { id: AppendId(ticket.0), producer: None, records });
                }
                Request::Count => actions.replies.push((ticket, self.records.to_string())),
                Request::Topics => actions.replies.push((ticket, self.topics.join(","))),
                Request::Epochs => actions.replies.push((ticket, format!("{:?}", self.epochs))),
                Request::ClusterId(broker) => {
                    let request = AnyMessage::new(DescribeClusterRequest::default());
                    actions.requests.push(Outbound { id: OutboundId(ticket.0), broker, request });
                }
            },
            Event::Committed { append, base_offset } => {
                self.records += 1;
                actions.replies.push((Ticket(append.0), format!("offset {base_offset}")));
            }
            Event::AppendFailed { append, error } => {
                actions.replies.push((Ticket(append.0), error.name().into()))
            }
            Event::Response { request, result } => {
                let text = match result {
                    Ok(response) => {
                        response.downcast_ref::<DescribeClusterResponse>().unwrap().cluster_id.to_string()
                    }
                    Err(error) => error.name().into(),
                };
                actions.replies.push((Ticket(request.0), text));
            }
            Event::Tick | Event::Unload => {}
        }
        actions
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        None
    }
}

/// Sends requests as broker 2, so that those to the node pass through a socket.
struct Sender(PeerClient);

impl OutboundSender for Sender {
    fn send(&self, broker: NodeId, request: AnyMessage) -> OutboundResponse<'_> {
        let request = request.downcast_ref::<DescribeClusterRequest>().unwrap().clone();
        let local =
            |_| async { DescribeClusterResponse { cluster_id: "local".into(), ..Default::default() } };
        Box::pin(async move { self.0.call(broker, request, local).await.map(AnyMessage::new) })
    }
}

async fn create_topic(node: &TestNode, name: &'static str) {
    assert_eq!(node.client().await.send(&create(name, 1), 7).await.topics[0].error_code, 0);
}

/// Returns a runtime that leads the only partition of the topic `probe`.
fn runtime(node: &TestNode) -> CoordinatorRuntime<Probe> {
    let broker = node.running.node.broker();
    let (image, timeout) = (broker.context.shared_image(), Duration::from_secs(60));
    let config = RuntimeConfig {
        topic: "probe",
        partitions: 1,
        compression: Compression::NONE,
        load_buffer_bytes: 1 << 20,
        commit_timeout: timeout,
    };
    let mut other = ServerConfig::clone(&broker.context.config);
    other.node_id = NodeId(2);
    let other = BrokerContext::new(
        other.into(),
        "",
        broker.context.controller.clone(),
        image.clone(),
        Threads::current(),
    );
    let sender = Sender(PeerClient::new(&other, RpcNetwork::new(), "probe".into(), timeout));
    let runtime = CoordinatorRuntime::new(config, (), image, Some(Box::new(sender)));
    let partition = broker.partitions.by_name("probe", 0).unwrap();
    runtime.lead(&partition, partition.leader_epoch());
    runtime
}

/// Returns the first response after the coordinator has loaded.
async fn call(runtime: &CoordinatorRuntime<Probe>, request: impl Fn() -> Request) -> String {
    let loaded = async {
        loop {
            match runtime.request("key", ClientContext::default(), request()).await {
                Err(ErrorCode::CoordinatorLoadInProgress) => pause().await,
                response => return response.unwrap(),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), loaded).await.expect("the coordinator loads")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successor_replays_what_a_machine_appended() {
    let node = TestNode::start("").await;
    create_topic(&node, "probe").await;
    let first = runtime(&node);
    assert_eq!(call(&first, || Request::Append).await, "offset 0");
    assert_eq!(call(&first, || Request::Append).await, "offset 1");
    first.stop();
    assert_eq!(
        first.request("key", ClientContext::default(), Request::Count).await,
        Err(ErrorCode::NotCoordinator)
    );
    assert_eq!(call(&runtime(&node), || Request::Count).await, "2");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_sees_the_image_when_it_loads_and_after_each_change() {
    let node = TestNode::start("").await;
    create_topic(&node, "probe").await;
    let runtime = runtime(&node);
    assert_eq!(call(&runtime, || Request::Topics).await, "probe");
    create_topic(&node, "later").await;
    let image = &node.running.node.metadata().image();
    runtime.on_image(&ImageUpdate { image, changes: &Default::default(), deleted_topics: &[] });
    assert_eq!(call(&runtime, || Request::Topics).await, "later,probe");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_receives_the_outcome_of_its_requests_to_brokers() {
    let node = TestNode::start("").await;
    create_topic(&node, "probe").await;
    let runtime = runtime(&node);
    // The second request reuses the connection of the first.
    for _ in 0..2 {
        assert_eq!(call(&runtime, || Request::ClusterId(NodeId(1))).await, node.running.node.cluster_id());
    }
    assert_eq!(call(&runtime, || Request::ClusterId(NodeId(9))).await, "BROKER_NOT_AVAILABLE");
    assert_eq!(call(&runtime, || Request::ClusterId(NodeId(2))).await, "local");
    node.running.stop().await;
    assert_eq!(call(&runtime, || Request::ClusterId(NodeId(1))).await, "NETWORK_EXCEPTION");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_follows_the_next_leader_epoch_and_is_replaced_after_a_gap() {
    let node = TestNode::start("").await;
    create_topic(&node, "probe").await;
    let runtime = runtime(&node);
    let partition = node.running.node.broker().partitions.by_name("probe", 0).unwrap();
    runtime.lead(&partition, LeaderEpoch(1));
    assert_eq!(call(&runtime, || Request::Epochs).await, "[0, 1]");
    // The partition itself is still in epoch 0.
    assert_eq!(call(&runtime, || Request::Append).await, "NOT_LEADER_OR_FOLLOWER");
    runtime.lead(&partition, LeaderEpoch(3));
    assert_eq!(call(&runtime, || Request::Epochs).await, "[3]");
    node.running.stop().await;
}
