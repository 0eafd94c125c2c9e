//! Finds the directory id and the endpoint with which a controller is added to the voters or removed from them.

use std::time::Duration;

use ottla_client::admin::VoterEndpoint;
use ottla_client::{Admin, ClientConfig, Peers};
use ottla_model::{NodeId, Uuid};
use ottla_timers::Timer;

use crate::health_notes::controller_endpoint;
use crate::quorum::{QuorumView, ReplicaState};

/// A running observer fetches at least twice a second. One that is silent for this long has stopped.
const OBSERVATION: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time to reach a controller whose port may be closed to clients.
const CONTROLLER_TIMEOUT_MS: &str = "5000";

/// Why a voter's directory id or endpoint is not known.
#[derive(Debug, thiserror::Error)]
pub enum VoterError {
    /// The quorum could not be described.
    #[error("cannot describe the quorum")]
    Admin(#[from] crate::Error),
    /// The node is not among the voters, which are listed.
    #[error("controller {0} is not a voter; the voters are {1}")]
    NotAVoter(NodeId, String),
    /// The node is a voter already, and no other replica has its id.
    #[error("controller {0} is already a voter")]
    AlreadyAVoter(NodeId),
    /// The voter with this node id has another directory than the running node.
    #[error(
        "the voter {0} has the former directory {1}; remove it first with `ottla quorum remove-voter {0}`"
    )]
    Replaced(NodeId, Uuid),
    /// No replica with this id is fetching the metadata log.
    #[error(
        "no controller {0} is replicating the metadata log; format it with --no-initial-controllers and start it"
    )]
    NotRunning(NodeId),
    /// Several running nodes have this id. Their directory ids are listed.
    #[error("several running nodes have the id {0}; name one of their directory ids: {1}")]
    Ambiguous(NodeId, String),
    /// Neither the node's configs nor its registration could be read.
    #[error("cannot find the endpoint of controller {0}: {1}; pass --endpoint LISTENER://HOST:PORT")]
    NoEndpoint(NodeId, String),
}

/// Returns the directory id of a voter.
pub async fn directory_of_voter(admin: &Admin, id: NodeId) -> Result<Uuid, VoterError> {
    let voters = QuorumView::fetch(admin).await?.quorum.current_voters;
    let voter = with_id(&voters, id).next().map(|voter| voter.replica_directory_id);
    voter.ok_or_else(|| VoterError::NotAVoter(id, join(voters.iter().map(|voter| voter.replica_id))))
}

/// Returns the directory id of the running observer with this node id.
///
/// The leader lists an observer for minutes after it has stopped, also a removed voter that has lost its disk. Only one
/// that fetches during this call is therefore a candidate. `sleep` is the caller's timer.
pub async fn directory_of_observer(
    admin: &Admin,
    id: NodeId,
    sleep: impl AsyncFn(Duration),
) -> Result<Uuid, VoterError> {
    let mut view = QuorumView::fetch(admin).await?;
    let began = view.leader.last_caught_up_timestamp;
    let is_running = |observer: &ReplicaState| observer.last_fetch_timestamp > began;
    for _ in 0..Timer::QuorumFetch.or(OBSERVATION).div_duration_f32(POLL_INTERVAL) as u32 {
        if with_id(&view.quorum.observers, id).all(is_running) {
            break;
        }
        sleep(POLL_INTERVAL).await;
        view = QuorumView::fetch(admin).await?;
    }
    let running = with_id(&view.quorum.observers, id).filter(|observer| is_running(observer));
    let running: Vec<Uuid> = running.map(|observer| observer.replica_directory_id).collect();
    let voter = with_id(&view.quorum.current_voters, id).next();
    match (&running[..], voter) {
        ([only], None) => Ok(*only),
        ([], None) => Err(VoterError::NotRunning(id)),
        (_, None) => Err(VoterError::Ambiguous(id, join(running))),
        ([], Some(_)) => Err(VoterError::AlreadyAVoter(id)),
        (_, Some(voter)) => Err(VoterError::Replaced(id, voter.replica_directory_id)),
    }
}

/// Returns the endpoint of a controller: from its configs if it is a broker too, and otherwise from its registration.
/// `config` is that of `admin`.
pub async fn endpoint_of(
    admin: &Admin,
    config: &ClientConfig,
    id: NodeId,
) -> Result<VoterEndpoint, VoterError> {
    if admin.client().peers() == Peers::Brokers
        && let Some(endpoint) = configured_endpoint(admin, id).await
    {
        return Ok(endpoint);
    }
    match registered_endpoint(admin, config, id).await {
        Ok(Some(endpoint)) => Ok(endpoint),
        Ok(None) => Err(VoterError::NoEndpoint(id, "it has not registered as a controller".into())),
        Err(error) => Err(VoterError::NoEndpoint(id, format!("the controllers cannot be listed ({error})"))),
    }
}

async fn configured_endpoint(admin: &Admin, id: NodeId) -> Option<VoterEndpoint> {
    let brokers = admin.describe_cluster().await.ok()?.brokers;
    let broker = brokers.iter().find(|broker| broker.broker_id == id.0 && !broker.is_fenced)?;
    controller_endpoint(admin.client(), id, &broker.host).await
}

/// Reads the registration at the active controller, because brokers do not list controllers.
async fn registered_endpoint(
    admin: &Admin,
    config: &ClientConfig,
    id: NodeId,
) -> crate::Result<Option<VoterEndpoint>> {
    let leader = NodeId(admin.describe_quorum().await?.leader_id);
    let listeners = admin.describe_quorum_endpoints().await?.remove(&leader).unwrap_or_default();
    let Some(first) = listeners.first() else { return Ok(None) };
    let controllers = match admin.client().peers() {
        Peers::Controllers => admin.describe_cluster().await?.brokers,
        Peers::Brokers => Admin::new(&to_controller(config, first)?)?.describe_cluster().await?.brokers,
    };
    // The response has the addresses on the listener that received the request, without its name.
    let of = |id: NodeId| controllers.iter().find(|controller| controller.broker_id == id.0);
    let used = listeners.iter().find(|it| of(leader).is_some_and(|known| known.port == i32::from(it.port)));
    Ok(of(id).map(|controller| VoterEndpoint {
        listener: used.unwrap_or(first).listener.clone(),
        host: controller.host.to_string(),
        port: controller.port as u16,
    }))
}

/// Returns a client of the controllers, with the `config` of the brokers' client `admin`. Their listener may reject it.
pub async fn connect_to_controllers(admin: &Admin, config: &ClientConfig) -> crate::Result<Admin> {
    let leader = NodeId(admin.describe_quorum().await?.leader_id);
    let listeners = admin.describe_quorum_endpoints().await?.remove(&leader).unwrap_or_default();
    let controllers =
        Admin::new(&to_controller(config, listeners.first().ok_or(crate::Error::NoQuorumLeader)?)?)?;
    controllers.metadata().await?;
    Ok(controllers)
}

/// Returns `config` with a controller in place of the brokers.
fn to_controller(config: &ClientConfig, at: &VoterEndpoint) -> ottla_client::Result<ClientConfig> {
    let endpoint = crate::quorum::format_endpoint(at);
    let address = endpoint.split_once("://").map_or("", |(_, address)| address);
    let config = config.clone().with("bootstrap.servers", "")?;
    let config = config.with("request.timeout.ms", CONTROLLER_TIMEOUT_MS)?;
    Ok(config
        .with("default.api.timeout.ms", CONTROLLER_TIMEOUT_MS)?
        .with("bootstrap.controllers", address)?)
}

fn with_id(replicas: &[ReplicaState], id: NodeId) -> impl Iterator<Item = &ReplicaState> {
    replicas.iter().filter(move |replica| replica.replica_id == id.0)
}

fn join(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
