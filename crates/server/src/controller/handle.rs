//! The handle that passes requests to the controller thread and returns their responses.
//!
//! Only the requests of clients count against the inbox's limit. The cluster's availability depends on the other
//! messages: those of the quorum and of this node's threads, and the nodes' registrations, heartbeats, ISR changes,
//! log reports, directory assignments and producer id allocations. Each node has only a few of them in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};
use std::time::Duration;

use ottla_commit_log::SyncOutcome;
use ottla_controller::{Controller, MutationBudget, Outcome, WatchEvent, kraft_version_rejected};
use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Offset};
use ottla_protocol::api::allocate_producer_ids::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use ottla_protocol::api::alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::api::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ottla_protocol::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::api::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use ottla_protocol::api::create_acls::{CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_protocol::api::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::api::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::api::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::api::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::api::report_logs::{ExtendedReportLogsRequest, ReportLogsResponse};
use ottla_protocol::api::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::api::unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_protocol::api::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{Failure, Raft, Replicas, Request, RequestId, VoterSet};
use ottla_runtime::log_limit::LogLimit;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::events::RetainedLog;
use super::status::QuorumStatus;
use crate::counters::Usage;
use crate::metadata::Publisher;
use crate::quorum::snapshot::SnapshotId;
use crate::quorum::wire::Reply;
use ottla_rpc::NodeAddress;
use ottla_runtime::{clock, watch};

/// The most requests of clients that wait in the inbox. It bounds the work that a heartbeat or a vote queues behind.
const CLIENT_REQUESTS_MAX: usize = 4_096;

/// The reason why the controller did not handle a request. A request that it rejects gets an ordinary error response
/// instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    #[error("this node is not the active controller")]
    NotController,
    #[error("Unable to perform excessively large batch operation.")]
    TooManyRecords,
    #[error(
        "The disk of the active controller is full. Delete topics, lower their retention or enlarge the disk, and \
         then repeat this change."
    )]
    DiskFull,
    #[error("The controller has {CLIENT_REQUESTS_MAX} waiting requests. Nothing was changed; retry later.")]
    InboxFull,
    #[error("the node is stopping")]
    Stopping,
}

impl ControllerError {
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::NotController | Self::Stopping => ErrorCode::NotController,
            // Clients would retry KAFKA_STORAGE_ERROR until their timeout, although an operator must act.
            Self::TooManyRecords | Self::DiskFull => ErrorCode::PolicyViolation,
            // Apache Kafka returns this retriable error for a request that expires in its controller's queue.
            Self::InboxFull => ErrorCode::RequestTimedOut,
        }
    }
}

/// The quorum as DescribeQuorum shows it.
#[derive(Clone, Debug)]
pub struct QuorumInfo {
    pub leader: Option<NodeId>,
    pub epoch: LeaderEpoch,
    pub high_watermark: Offset,
    pub replicas: Replicas,
    pub voters: VoterSet,
    pub kraft_version: i16,
}

/// The quorum's leader, as known to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLeader {
    pub epoch: LeaderEpoch,
    pub leader: Option<NodeId>,
    /// Its `controller.listener.names[0]`.
    pub address: Option<NodeAddress>,
    /// This node is the leader and has replayed all earlier epochs, so it handles controller requests.
    pub is_active: bool,
    /// This node is a voter and reaches too few other voters to elect a leader.
    pub is_cut_off: bool,
    /// The addresses of the controllers that could become active, without this node.
    pub other_controllers: Vec<NodeAddress>,
}

impl Default for QuorumLeader {
    fn default() -> Self {
        Self {
            epoch: LeaderEpoch::NONE,
            leader: None,
            address: None,
            is_active: false,
            is_cut_off: false,
            other_controllers: Vec::new(),
        }
    }
}

/// Whether a decision's records may be written as several batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomicity {
    Atomic,
    Splittable,
}

/// The recipient of a response. A client's response waits until this node has applied the change, so that the client
/// sees it here. Brokers apply their own images, and would be fenced if they had to wait for this node's disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    Client,
    Broker,
}

/// The records that a request produced, and the callback to run when they are committed or abandoned.
pub struct Decision {
    pub recipient: Recipient,
    pub records: Vec<MetadataRecord>,
    pub atomicity: Atomicity,
    pub kraft_version: Option<i16>,
    pub release: Release,
}

pub(super) type Release = Box<dyn FnOnce(Result<(), ControllerError>) + Send>;

/// A queued controller request, which the controller thread runs in turn.
pub(super) type Decide =
    Box<dyn FnOnce(Monotonic, Result<&mut Controller, ControllerError>, &Raft) -> Decision + Send>;

pub enum Message {
    /// A client's request, which holds its place in the inbox even if the client has disconnected.
    Limited(Box<Message>, OwnedSemaphorePermit),
    Decide(Decide),
    /// The connection of a broker of this epoch has ended.
    Lost(NodeId, BrokerEpoch),
    Watch(WatchEvent),
    DescribeQuorum(oneshot::Sender<QuorumInfo>),
    Status(oneshot::Sender<QuorumStatus>),
    RetainedLog(oneshot::Sender<RetainedLog>),
    /// A quorum request from another node or a tool.
    Quorum(Request, oneshot::Sender<Reply>),
    /// The outcome of a quorum request that this node sent.
    Answered(RequestId, Result<Reply, Failure>),
    AddPublisher(Box<dyn Publisher>, oneshot::Sender<()>),
    /// All publishers have applied the image at this offset.
    Published(Offset),
    SnapshotWritten(Option<SnapshotId>),
    /// The metadata log was synced.
    Synced(SyncOutcome),
    /// Gives up leadership before the node stops. The sender is notified when a successor is known.
    HandOver(oneshot::Sender<()>),
    Stop(oneshot::Sender<()>),
}

/// A handle to the controller thread. Cheap to clone.
#[derive(Clone)]
pub struct ControllerHandle {
    inbox: mpsc::UnboundedSender<Message>,
    /// The free places in the inbox for the requests of clients.
    places: Arc<Semaphore>,
    kraft_version: Arc<AtomicI16>,
    leader: watch::Receiver<QuorumLeader>,
}

/// Logs why topic policies have rejected a request, because many clients do not show the message.
fn log_policy_violations(controller: &mut Controller) {
    static WARNINGS: LogLimit<String> = LogLimit::with_keys_max(Duration::from_secs(10), 20);
    for reason in controller.take_policy_violations().into_iter().filter(|it| WARNINGS.is_due(it.clone())) {
        tracing::warn!(reason, "a topic policy has rejected a request");
    }
}

macro_rules! requests {
    ($recipient:ident: $($(#[$doc:meta])* $atomicity:ident $name:ident($request:ident) -> $response:ident;)*) => {
        $($(#[$doc])*
        pub async fn $name(&self, request: $request) -> Result<$response, ControllerError> {
            let decide = move |_, controller: &mut Controller| controller.$name(&request);
            self.decide(Recipient::$recipient, Atomicity::$atomicity, decide).await
        })*
    };
}

/// Defines two methods for each request that the controller mutation quota limits: with a budget, and without.
macro_rules! topic_requests {
    ($($name:ident, $within:ident($request:ident) -> $response:ident;)*) => {$(
        pub async fn $name(&self, request: $request) -> Result<$response, ControllerError> {
            Ok(self.$within(request, MutationBudget::default()).await?.0)
        }

        /// Rejects the topics that exceed `budget`, and returns it with what the others have used.
        pub async fn $within(
            &self,
            request: $request,
            mut budget: MutationBudget,
        ) -> Result<($response, MutationBudget), ControllerError> {
            let decide = move |_, controller: &mut Controller| {
                let Outcome { records, response } = controller.$name(&request, &mut budget);
                Outcome::new(records, (response, budget))
            };
            self.decide(Recipient::Client, Atomicity::Atomic, decide).await
        }
    )*};
}

/// Each method returns when its records are committed and, for client requests, applied on this node.
impl ControllerHandle {
    pub(super) fn new(
        inbox: mpsc::UnboundedSender<Message>,
        kraft_version: Arc<AtomicI16>,
        leader: watch::Receiver<QuorumLeader>,
    ) -> Self {
        Self { inbox, places: Arc::new(Semaphore::new(CLIENT_REQUESTS_MAX)), kraft_version, leader }
    }

    /// Returns the number of clients' requests in the inbox, and their limit.
    pub fn inbox_usage(&self) -> Usage {
        (CLIENT_REQUESTS_MAX - self.places.available_permits(), CLIENT_REQUESTS_MAX)
    }

    /// Returns a watch of the quorum's leader.
    pub fn leader(&self) -> &watch::Receiver<QuorumLeader> {
        &self.leader
    }

    /// The epoch in which this node is the active controller, if it is.
    pub fn active_epoch(&self) -> Option<LeaderEpoch> {
        let leader = self.leader.borrow();
        leader.is_active.then_some(leader.epoch)
    }

    /// The finalized `kraft.version`, which is not among the image's features: the quorum keeps it itself.
    pub fn kraft_version(&self) -> i16 {
        self.kraft_version.load(Ordering::Relaxed)
    }

    topic_requests! {
        create_topics, create_topics_within(CreateTopicsRequest) -> CreateTopicsResponse;
        delete_topics, delete_topics_within(DeleteTopicsRequest) -> DeleteTopicsResponse;
        create_partitions, create_partitions_within(CreatePartitionsRequest) -> CreatePartitionsResponse;
    }

    requests! { Client:
        Splittable elect_leaders(ElectLeadersRequest) -> ElectLeadersResponse;
        Atomic alter_partition_reassignments(AlterPartitionReassignmentsRequest)
            -> AlterPartitionReassignmentsResponse;
        Atomic incremental_alter_configs(IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse;
        Atomic alter_configs(AlterConfigsRequest) -> AlterConfigsResponse;
        Atomic alter_client_quotas(AlterClientQuotasRequest) -> AlterClientQuotasResponse;
        Atomic create_acls(CreateAclsRequest) -> CreateAclsResponse;
        Atomic delete_acls(DeleteAclsRequest) -> DeleteAclsResponse;
        Atomic alter_user_scram_credentials(AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse;
        Splittable unregister_broker(UnregisterBrokerRequest) -> UnregisterBrokerResponse;
        Atomic unregister_controller(UnregisterControllerRequest) -> UnregisterControllerResponse;
    }

    requests! { Broker:
        Splittable alter_partition(AlterPartitionRequest) -> AlterPartitionResponse;
        Atomic allocate_producer_ids(AllocateProducerIdsRequest) -> AllocateProducerIdsResponse;
        Splittable assign_replicas_to_dirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse;
    }

    /// Responds like a client's request, but is exempt from the inbox's limit.
    pub async fn register_controller(
        &self,
        request: ControllerRegistrationRequest,
    ) -> Result<ControllerRegistrationResponse, ControllerError> {
        let decide = move |_, controller: &mut Controller| controller.register_controller(&request);
        let (message, response) = decision(Recipient::Client, Atomicity::Atomic, decide);
        self.send(message)?;
        response.await.unwrap_or(Err(ControllerError::Stopping))
    }

    pub async fn register_broker(
        &self,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, ControllerError> {
        let kraft_version = self.kraft_version();
        let decide =
            move |now, controller: &mut Controller| controller.register_broker(now, &request, kraft_version);
        self.decide(Recipient::Broker, Atomicity::Splittable, decide).await
    }

    pub async fn heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
    ) -> Result<BrokerHeartbeatResponse, ControllerError> {
        let decide = move |now, controller: &mut Controller| controller.heartbeat(now, &request);
        self.decide(Recipient::Broker, Atomicity::Splittable, decide).await
    }

    pub async fn report_logs(
        &self,
        request: ExtendedReportLogsRequest,
    ) -> Result<ReportLogsResponse, ControllerError> {
        let decide =
            move |now, controller: &mut Controller| Outcome::answer(controller.report_logs(now, &request));
        self.decide(Recipient::Broker, Atomicity::Atomic, decide).await
    }

    /// Reports that the connection used by a broker with this epoch has closed; the broker may be down.
    pub fn lost(&self, broker: NodeId, epoch: BrokerEpoch) {
        let _ = self.send(Message::Lost(broker, epoch));
    }

    /// Reports an event of a broker's watch connection.
    pub fn observe(&self, event: WatchEvent) {
        let _ = self.send(Message::Watch(event));
    }

    pub async fn list_partition_reassignments(
        &self,
        request: ListPartitionReassignmentsRequest,
    ) -> Result<ListPartitionReassignmentsResponse, ControllerError> {
        self.decide(Recipient::Client, Atomicity::Atomic, move |_, controller| {
            Outcome::answer(controller.list_partition_reassignments(&request))
        })
        .await
    }

    /// Runs one of the controller's methods for delegation tokens, and passes it the wall-clock time.
    pub async fn change_token<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Controller, Millis) -> Result<Outcome<R>, ErrorCode> + Send + 'static,
    ) -> Result<R, ErrorCode> {
        let decide = move |_, controller: &mut Controller| match change(controller, clock::now()) {
            Ok(Outcome { records, response }) => Outcome::new(records, Ok(response)),
            Err(code) => Outcome::answer(Err(code)),
        };
        self.decide(Recipient::Client, Atomicity::Atomic, decide)
            .await
            .map_err(ControllerError::error_code)?
    }

    pub async fn update_features(
        &self,
        request: UpdateFeaturesRequest,
    ) -> Result<UpdateFeaturesResponse, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        let decide: Decide = Box::new(move |_, controller, raft| {
            let controller = match controller {
                Ok(controller) => controller,
                Err(error) => return failed(sender, error),
            };
            let voters: Vec<_> = raft.voters().ids().collect();
            let mut decided = controller.update_features(&request, raft.history().kraft_version(), &voters);
            if let Some(version) = decided.kraft_version
                && let Err(why) = raft.check_kraft_version(version)
            {
                decided = kraft_version_rejected(version, &why);
            }
            if request.validate_only {
                decided.kraft_version = None;
            }
            Decision {
                recipient: Recipient::Client,
                records: decided.outcome.records,
                atomicity: Atomicity::Atomic,
                kraft_version: decided.kraft_version,
                release: release(sender, decided.outcome.response),
            }
        });
        self.send_limited(Message::Decide(decide))?;
        receiver.await.unwrap_or(Err(ControllerError::Stopping))
    }

    /// The quorum's state now.
    pub async fn describe_quorum(&self) -> Result<QuorumInfo, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.send_limited(Message::DescribeQuorum(sender))?;
        receiver.await.map_err(|_| ControllerError::Stopping)
    }

    /// Returns this node's state in the quorum.
    pub async fn quorum_status(&self) -> Result<QuorumStatus, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.send(Message::Status(sender))?;
        receiver.await.map_err(|_| ControllerError::Stopping)
    }

    /// Returns this node's copy of the metadata log, for reading on another thread.
    pub async fn retained_log(&self) -> Result<RetainedLog, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.send(Message::RetainedLog(sender))?;
        receiver.await.map_err(|_| ControllerError::Stopping)
    }

    /// Handles a quorum request from another node. The response may take as long as the request allows.
    pub async fn call_quorum(&self, request: Request) -> Result<Reply, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.send(Message::Quorum(request, sender))?;
        receiver.await.map_err(|_| ControllerError::Stopping)
    }

    /// Adds a publisher. When this returns it has received the current image, and it receives every later one.
    pub async fn add_publisher(&self, publisher: Box<dyn Publisher>) -> Result<(), ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.send(Message::AddPublisher(publisher, sender))?;
        receiver.await.map_err(|_| ControllerError::Stopping)
    }

    /// Gives up leadership and returns when another leader is known, or immediately if this node is not the leader. The
    /// thread keeps running.
    pub async fn hand_over(&self) {
        let (sender, receiver) = oneshot::channel();
        if self.send(Message::HandOver(sender)).is_ok() {
            let _ = receiver.await;
        }
    }

    /// Gives up leadership, makes the log durable and stops the thread. Returns when that is done.
    pub async fn stop(&self) {
        let (sender, receiver) = oneshot::channel();
        if self.send(Message::Stop(sender)).is_ok() {
            let _ = receiver.await;
        }
    }

    async fn decide<R: Send + 'static>(
        &self,
        recipient: Recipient,
        atomicity: Atomicity,
        decide: impl FnOnce(Monotonic, &mut Controller) -> Outcome<R> + Send + 'static,
    ) -> Result<R, ControllerError> {
        let decide = |now, controller: &mut Controller| {
            let outcome = decide(now, controller);
            log_policy_violations(controller);
            outcome
        };
        let (message, response) = decision(recipient, atomicity, decide);
        match recipient {
            Recipient::Client => self.send_limited(message)?,
            Recipient::Broker => self.send(message)?,
        }
        response.await.unwrap_or(Err(ControllerError::Stopping))
    }

    fn send_limited(&self, message: Message) -> Result<(), ControllerError> {
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| ControllerError::InboxFull)?;
        self.send(Message::Limited(Box::new(message), place))
    }

    fn send(&self, message: Message) -> Result<(), ControllerError> {
        self.inbox.send(message).map_err(|_| ControllerError::Stopping)
    }
}

/// Returns the message that runs `decide` on the active controller, and the channel for its response.
fn decision<R: Send + 'static>(
    recipient: Recipient,
    atomicity: Atomicity,
    decide: impl FnOnce(Monotonic, &mut Controller) -> Outcome<R> + Send + 'static,
) -> (Message, oneshot::Receiver<Result<R, ControllerError>>) {
    let (sender, receiver) = oneshot::channel();
    let decide: Decide = Box::new(move |now, controller, _| {
        let controller = match controller {
            Ok(controller) => controller,
            Err(error) => return failed(sender, error),
        };
        let Outcome { records, response } = decide(now, controller);
        let release = release(sender, response);
        Decision { recipient, records, atomicity, kraft_version: None, release }
    });
    (Message::Decide(decide), receiver)
}

/// Builds the callback that sends the response. The response is dropped if the caller is no longer waiting.
fn release<R: Send + 'static>(sender: oneshot::Sender<Result<R, ControllerError>>, response: R) -> Release {
    Box::new(move |result| drop(sender.send(result.map(|()| response))))
}

fn failed<R: Send + 'static>(
    sender: oneshot::Sender<Result<R, ControllerError>>,
    error: ControllerError,
) -> Decision {
    let release: Release = Box::new(move |_| drop(sender.send(Err(error))));
    let (recipient, atomicity) = (Recipient::Client, Atomicity::Atomic);
    Decision { recipient, records: Vec::new(), atomicity, kraft_version: None, release }
}
