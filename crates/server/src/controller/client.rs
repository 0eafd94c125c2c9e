//! The client through which this node's components reach the active controller, local or remote.
//!
//! A local controller is reached through its handle, a remote one through its listener. A request is retried until a
//! controller handles it or the timeout expires, so callers see neither elections nor broken connections. As with
//! Apache Kafka's brokers, a request whose connection broke may already have been applied.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use ottla_commit_log::METADATA_TOPIC;
use ottla_model::{ErrorCode, NodeId, Offset};
use ottla_protocol::api::allocate_producer_ids::AllocateProducerIdsRequest;
use ottla_protocol::api::alter_configs::AlterConfigsRequest;
use ottla_protocol::api::alter_partition::AlterPartitionRequest;
use ottla_protocol::api::api_versions::ApiVersion;
use ottla_protocol::api::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::BrokerRegistrationRequest;
use ottla_protocol::api::controller_registration::ControllerRegistrationRequest;
use ottla_protocol::api::create_topics::CreateTopicsRequest;
use ottla_protocol::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::api::report_logs::ExtendedReportLogsRequest;
use ottla_protocol::api::watch_broker::WatchBrokerRequest;
use ottla_protocol::{ApiKey, Request, Versions};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::handle::{ControllerError, ControllerHandle, QuorumLeader};
use super::watches::Watches;
use crate::config::ServerConfig;
use crate::{negotiation, security};
use ottla_rpc::{self as rpc, NodeAddress, NodeClient, RpcError, RpcNetwork};

/// How long a request is retried.
const RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The backoff after an attempt that reached no active controller; a leader change ends it early. It starts short,
/// because a new leader becomes active within milliseconds, and then doubles.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(50);
/// How long a report of logs may take, after which the next one uses a new connection.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of idle connections. Each request in flight has its own connection, so none blocks another.
const IDLE_CONNECTIONS_MAX: usize = 8;

/// Reaches the active controller. Cheap to clone.
#[derive(Clone)]
pub struct ControllerClient(Arc<Inner>);

struct Inner {
    node_id: NodeId,
    local: ControllerHandle,
    watching: Arc<Mutex<Vec<NodeAddress>>>,
    /// Whether the last report of logs has reached a controller that knows the request.
    takes_log_reports: AtomicBool,
    network: Arc<RpcNetwork>,
    client_id: String,
    request_timeout: Duration,
    idle: Mutex<Vec<(NodeAddress, NodeClient)>>,
    /// The API versions of the controller that was last reached.
    served: ArcSwapOption<(NodeAddress, Vec<ApiVersion>)>,
}

/// Adapts a request to a version of its API. `None` for a request that every version can express.
type Adapt<R> = Option<fn(&mut R, i16)>;

macro_rules! requests {
    (@adapt) => { None };
    (@adapt $adapt:path) => { Some($adapt) };
    ($($(#[$doc:meta])* $name:ident($request:ident $(, $adapt:path)?), $code:expr;)*) => {
        $($(#[$doc])*
        pub async fn $name(
            &self,
            request: $request,
        ) -> Result<<$request as Request>::Response, ControllerError> {
            let adapt: Adapt<$request> = requests!(@adapt $($adapt)?);
            self.reach(request, adapt, |local, request| async move { local.$name(request).await }, $code).await
        })*
    };
}

impl ControllerClient {
    pub fn new(config: &ServerConfig, local: ControllerHandle, network: Arc<RpcNetwork>) -> Self {
        Self(Arc::new(Inner {
            watching: Arc::default(),
            takes_log_reports: AtomicBool::default(),
            node_id: config.node_id,
            local,
            network,
            client_id: config.node_id.to_string(),
            request_timeout: Duration::from_millis(config.network.controller_socket_timeout_ms.max(1) as u64),
            idle: Mutex::new(Vec::new()),
            served: ArcSwapOption::empty(),
        }))
    }

    /// Returns the controller of this node, which fails requests unless it is the active one.
    pub fn local(&self) -> &ControllerHandle {
        &self.0.local
    }

    /// Returns whether this node is the active controller.
    pub fn is_local(&self) -> bool {
        self.0.local.active_epoch().is_some()
    }

    /// Returns the versions of `key` that the active controller supports, if it is remote and has been contacted.
    pub fn served(&self, key: ApiKey) -> Option<Versions> {
        let served = self.0.served.load();
        let (address, keys) = served.as_deref()?;
        let leader = self.0.local.leader().borrow();
        let is_reached = leader.leader != Some(self.0.node_id) && leader.address.as_ref() == Some(address);
        is_reached.then(|| rpc::range_of(keys, key))
    }

    /// Waits until the voter on this node has been cut off for `period`; for ever if there is none.
    pub async fn cut_off_for(&self, period: Duration) {
        let mut leaders = self.0.local.leader().clone();
        loop {
            // An error means that the quorum thread has stopped.
            let lost = leaders.wait_for(|known| known.is_cut_off).await.is_ok();
            let found = leaders.wait_for(|known| !known.is_cut_off);
            if !lost || !matches!(timeout(period, found).await, Ok(Ok(_))) {
                return;
            }
        }
    }

    /// Keeps a broker's watch connections to all controllers open, until the future is dropped.
    pub async fn keep_watched(self, request: WatchBrokerRequest) {
        let (network, quorum) = (Arc::clone(&self.0.network), self.0.local.leader().clone());
        Watches { network, quorum, request, accepting: Arc::clone(&self.0.watching) }.keep().await;
    }

    /// Returns whether the active controller would detect this broker's exit, or a successor if that is this node.
    pub fn is_watched(&self) -> bool {
        let (known, watching) = (self.0.local.leader().borrow().clone(), self.0.watching.lock());
        match known.leader == Some(self.0.node_id) {
            true => !watching.is_empty(),
            false => known.address.is_some_and(|leader| watching.contains(&leader)),
        }
    }

    /// Makes one attempt to send a report, which the caller repeats in any case. Sends nothing to a controller without
    /// the API. The caller keeps the `connection` between its reports.
    pub async fn report_logs(
        &self,
        connection: &mut Option<(NodeAddress, NodeClient)>,
        request: ExtendedReportLogsRequest,
    ) {
        let (leader, inner) = (self.leader(), &self.0);
        if leader.leader == Some(inner.node_id) {
            inner.takes_log_reports.store(true, Ordering::Relaxed);
            if let Err(error) = inner.local.report_logs(request).await {
                tracing::debug!(%error, "cannot report logs to the local controller");
            }
            return;
        }
        let Some(address) = leader.address else { return };
        let call = async {
            let mut client = match connection.take().filter(|(known, _)| *known == address) {
                Some((_, client)) => client,
                None => security::connect(&inner.network, &address, &inner.client_id, REPORT_TIMEOUT).await?,
            };
            client.call_private(&request).await?;
            *connection = Some((address.clone(), client));
            Ok::<_, RpcError>(())
        };
        let mut leaders = inner.local.leader().clone();
        tokio::select! {
            biased;
            result = call => {
                inner.takes_log_reports.store(result.is_ok(), Ordering::Relaxed);
                if let Err(error) = result {
                    tracing::debug!(%address, %error, "cannot report logs to the controller");
                }
            }
            _ = leaders.wait_for(|known| known.leader != leader.leader) => {}
        }
    }

    /// Returns whether the last [report of logs](Self::report_logs) has reached a controller that elects by them.
    pub fn takes_log_reports(&self) -> bool {
        self.0.takes_log_reports.load(Ordering::Relaxed)
    }

    /// Makes later requests use new connections. If one connection got no response, the idle ones may be dead too.
    pub fn drop_idle_connections(&self) {
        self.0.idle.lock().clear();
    }

    requests! {
        register_broker(BrokerRegistrationRequest), |response| response.error_code;
        heartbeat(BrokerHeartbeatRequest, negotiation::heartbeat), |response| response.error_code;
        alter_partition(AlterPartitionRequest, negotiation::alter_partition), |response| response.error_code;
        allocate_producer_ids(AllocateProducerIdsRequest), |response| response.error_code;
        assign_replicas_to_dirs(AssignReplicasToDirsRequest), |response| response.error_code;
        register_controller(ControllerRegistrationRequest), |response| response.error_code;
        create_topics(CreateTopicsRequest),
            |response| response.topics.first().map_or(0, |topic| topic.error_code);
        alter_configs(AlterConfigsRequest),
            |response| response.responses.first().map_or(0, |resource| resource.error_code);
        incremental_alter_configs(IncrementalAlterConfigsRequest),
            |response| response.responses.first().map_or(0, |resource| resource.error_code);
    }

    /// Returns an offset of the metadata log that is at or after every committed record, according to the node that
    /// this one takes for the active controller.
    pub async fn last_offset(&self) -> Option<Offset> {
        let leader = self.leader();
        if leader.is_active {
            return Some(self.0.local.describe_quorum().await.ok()?.high_watermark + -1);
        }
        let partitions = vec![DescribeQuorumRequestPartitionData { partition_index: 0 }];
        let topics = vec![DescribeQuorumRequestTopicData { topic_name: METADATA_TOPIC.into(), partitions }];
        let response = self.remote(&leader, &DescribeQuorumRequest { topics }, None).await?;
        let quorum = response.topics.first()?.partitions.first().filter(|it| it.error_code == 0)?;
        // A new leader's high watermark may lag behind, but its log is complete.
        let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)?;
        Some(Offset(leader.log_end_offset.max(quorum.high_watermark) - 1))
            .filter(|last| *last >= Offset::ZERO)
    }

    /// Forwards a client's request and returns the response, including its header. Returns `None` if the controller is
    /// in this process or none is found in time.
    pub async fn forward(&self, envelope: &EnvelopeRequest) -> Option<Bytes> {
        let deadline = Instant::now() + RETRY_WINDOW;
        let mut pause = RETRY_BACKOFF;
        loop {
            let leader = self.leader();
            if leader.is_active {
                return None;
            }
            if let Some(response) = self.remote(&leader, envelope, None).await {
                match ErrorCode::from_wire(response.error_code) {
                    ErrorCode::None => return response.response_data,
                    ErrorCode::NotController => {}
                    error => {
                        tracing::warn!(%error, "the controller rejected a forwarded request");
                        return None;
                    }
                }
            }
            self.wait_for_another(&leader, deadline, &mut pause).await.ok()?;
        }
    }

    async fn reach<R: Request, F>(
        &self,
        request: R,
        adapt: Adapt<R>,
        decide: impl Fn(ControllerHandle, R) -> F,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ControllerError>
    where
        F: Future<Output = Result<R::Response, ControllerError>>,
    {
        let deadline = Instant::now() + RETRY_WINDOW;
        let mut pause = RETRY_BACKOFF;
        loop {
            let leader = self.leader();
            let outcome = if leader.leader == Some(self.0.node_id) {
                match decide(self.0.local.clone(), request.clone()).await {
                    Err(ControllerError::NotController) => None,
                    Err(error) => return Err(error),
                    Ok(response) => Some(response),
                }
            } else {
                self.remote(&leader, &request, adapt).await
            };
            if let Some(response) = outcome
                && code(&response) != ErrorCode::NotController.code()
            {
                return Ok(response);
            }
            self.wait_for_another(&leader, deadline, &mut pause).await?;
        }
    }

    fn leader(&self) -> QuorumLeader {
        self.0.local.leader().borrow().clone()
    }

    /// Makes one attempt on a remote node. The attempt is abandoned when the leader changes.
    async fn remote<R: Request>(
        &self,
        leader: &QuorumLeader,
        request: &R,
        adapt: Adapt<R>,
    ) -> Option<R::Response> {
        let address = leader.address.as_ref().filter(|_| leader.leader != Some(self.0.node_id))?;
        let mut leaders = self.0.local.leader().clone();
        let result = tokio::select! {
            biased;
            result = self.call(address, request, adapt) => result,
            _ = leaders.wait_for(|known| known.leader != leader.leader) => return None,
        };
        if let Err(error) = &result {
            tracing::debug!(%address, %error, "request to the controller failed");
            negotiation::log_if_unsendable(address, R::KEY.name(), error);
        }
        result.ok()
    }

    async fn call<R: Request>(
        &self,
        address: &NodeAddress,
        request: &R,
        adapt: Adapt<R>,
    ) -> Result<R::Response, RpcError> {
        loop {
            let kept = {
                let mut idle = self.0.idle.lock();
                idle.retain(|(known, _)| known == address);
                idle.pop().map(|(_, client)| client)
            };
            let (inner, was_kept) = (&self.0, kept.is_some());
            let mut client = match kept {
                Some(client) => client,
                None => {
                    let (client_id, timeout) = (&inner.client_id, inner.request_timeout);
                    let client = security::connect(&inner.network, address, client_id, timeout).await?;
                    inner.served.store(Some(Arc::new((address.clone(), client.peer().api_keys.clone()))));
                    client
                }
            };
            let mut request = Cow::Borrowed(request);
            if let Some((adapt, version)) = adapt.zip(client.version_of(R::KEY)) {
                adapt(request.to_mut(), version);
            }
            let response = match client.call(&*request).await {
                // The controller has been restarted since.
                Err(RpcError::Io(_)) if was_kept => continue,
                response => response?,
            };
            let mut idle = inner.idle.lock();
            // A throttled connection would delay its next request, which may be a heartbeat.
            if idle.len() < IDLE_CONNECTIONS_MAX && !client.is_throttled() {
                idle.push((address.clone(), client));
            }
            return Ok(response);
        }
    }

    /// Waits until the next attempt is due. Fails with `NotController` when the timeout expires, or with `Stopping`.
    async fn wait_for_another(
        &self,
        tried: &QuorumLeader,
        deadline: Instant,
        pause: &mut Duration,
    ) -> Result<(), ControllerError> {
        if Instant::now() >= deadline {
            return Err(ControllerError::NotController);
        }
        let mut leaders = self.0.local.leader().clone();
        tokio::select! {
            biased;
            changed = leaders.wait_for(|known| known != tried) => {
                changed.map(drop).map_err(|_| ControllerError::Stopping)
            }
            () = sleep(*pause) => {
                *pause = RETRY_BACKOFF_MAX.min(*pause * 2);
                Ok(())
            }
        }
    }
}
