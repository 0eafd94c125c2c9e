//! Builds and starts the thread that owns the quorum, the controller and the metadata images.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI16;
use std::time::Duration;

use ottla_commit_log::disk::DirEntry;
use ottla_commit_log::{LogConfig, LogDir, METADATA_TOPIC, StorageError, names};
use ottla_controller::{ControllerConfig, ExitDetector, ProbeTicket, WatchEvent};
use ottla_metadata::ReplayError;
use ottla_metadata::broker_key;
use ottla_model::{Now, Offset, Uuid};
use ottla_protocol::Str;
use ottla_quorum::snapshot::SnapshotId;
use ottla_raft::{
    Address, FirstElection, Identity, Outgoing, Part, RaftConfig, ReplicaKey, RequestId, VoterSet,
};
use tokio::sync::{mpsc, watch};

use super::event_loop::{ControllerThread, Fault, RunInBackground};
use super::handle::{ControllerHandle, Message, QuorumLeader};
use super::known_controllers::KnownControllers;
use super::leadership::Intervals;
use super::probe::probe;
use super::status::QuorumMeter;
use super::syncer::Syncer;
use crate::config::ServerConfig;
use crate::metadata::{MetadataHandle, MetadataLoader};
use crate::quorum::peers::{OutcomeCallback, PeerTraffic, Peers};
use crate::quorum::snapshots::{SnapshotLimits, Snapshots};
use crate::quorum::wire::ask::Requester;
use crate::quorum::{
    Driver, DriverOptions, KRAFT_VERSIONS, QuorumError, configured_voters, controller_endpoints, open_log,
};
use crate::security::StoredUsers;
use crate::storage::Directories;
use crate::storage::RESTORED;
use ottla_rpc::RpcNetwork;
use ottla_runtime::clock;
use ottla_runtime::loops;

/// The inputs of [`start`].
pub struct Options<'a> {
    pub config: &'a ServerConfig,
    pub directories: &'a Directories,
    /// A random id, different for every process.
    pub incarnation: Uuid,
    pub seed: [u64; 2],
    /// The bound ports of listeners configured with port 0, by listener name.
    pub opened_ports: Vec<(String, u16)>,
    pub network: Arc<RpcNetwork>,
}

/// The running quorum, with the controller if this node has that role.
pub struct Running {
    pub controller: ControllerHandle,
    pub metadata: MetadataHandle,
    /// The fault that stopped the thread, unless [`ControllerHandle::stop`] did. The node must then stop.
    pub fault: watch::Receiver<Option<String>>,
    /// The SCRAM users on this node's disk, if a controller listener uses SASL.
    pub stored_users: StoredUsers,
    pub peer_traffic: Arc<PeerTraffic>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("the metadata log is inconsistent: {0}")]
    Replay(#[from] ReplayError),
    #[error("{0}; see \"Repairing the metadata log\" in docs/operations/controllers.md")]
    Damaged(QuorumError),
    #[error(
        "this node is the only voter, but the quorum knows it by the directory id {0}: restore that directory.id in the \
         meta.properties of the metadata log's directory, or see docs/operations/lost-quorum.md"
    )]
    OtherDirectory(Uuid),
    #[error("cannot start the controller's thread: {0}")]
    Thread(std::io::Error),
}

impl From<Fault> for StartError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Quorum(error) => Self::Quorum(error),
            Fault::Replay(error) => Self::Replay(error),
            Fault::Encode(error) => Self::Quorum(QuorumError::Encode(error)),
            Fault::Thread(error) => Self::Thread(error),
        }
    }
}

/// The thread's connections to its environment.
pub(super) struct Surroundings {
    pub now: Now,
    pub inbox: (mpsc::UnboundedSender<Message>, mpsc::UnboundedReceiver<Message>),
    pub send_request: Box<dyn FnMut(Outgoing) + Send>,
    pub run_in_background: RunInBackground,
    pub start_probe: Box<dyn FnMut(ProbeTicket) + Send>,
}

/// The thread's state before it runs, and the handles to it.
pub(super) struct Prepared {
    pub thread: ControllerThread,
    pub controller: ControllerHandle,
    pub metadata: MetadataHandle,
    pub stored_users: StoredUsers,
}

/// Opens the metadata log and starts the thread; must be called inside a runtime. If this node is the only voter, it is
/// the leader when this returns and its whole log is published. Otherwise the first image is published once a leader
/// has reported the high watermark.
pub fn start(options: Options<'_>) -> Result<Running, StartError> {
    let inbox = mpsc::unbounded_channel();
    let runtime = tokio::runtime::Handle::current();
    let mut peers = peers(&options, &runtime, inbox.0.clone());
    let peer_traffic = peers.traffic();
    let (network, outcomes) = (Arc::clone(&options.network), inbox.0.clone());
    let start_probe = Box::new(move |ticket: ProbeTicket| {
        let (network, outcomes) = (Arc::clone(&network), outcomes.clone());
        runtime.spawn(async move {
            let outcome = probe(&network, ticket.address).await;
            // The send fails only if the thread has already stopped.
            let _ = outcomes.send(Message::Watch(WatchEvent::Probed(ticket, outcome)));
        });
    });
    let surroundings = Surroundings {
        now: clock::read(),
        inbox,
        send_request: Box::new(move |outgoing| peers.send(outgoing)),
        run_in_background: Box::new(|work| {
            loops::spawn("metadata-snapshot", async move { work(clock::now()) }).map(drop)
        }),
        start_probe,
    };
    let Prepared { mut thread, controller, metadata, stored_users } = prepare(&options, surroundings)?;
    thread.syncer = Some(Syncer::spawn(thread.self_sender.clone()).map_err(StartError::Thread)?);
    let (fault_sender, fault) = watch::channel(None);
    let run = async move {
        if let Err(fault) = thread.run().await {
            tracing::error!(%fault, "stopping the controller after a fatal error");
            fault_sender.send_replace(Some(fault.to_string()));
        }
    };
    loops::spawn("controller", run).map_err(StartError::Thread)?;
    Ok(Running { controller, metadata, fault, stored_users, peer_traffic })
}

/// Builds everything without starting the thread.
pub(super) fn prepare(options: &Options<'_>, surroundings: Surroundings) -> Result<Prepared, StartError> {
    let Surroundings { now, inbox: (inbox_sender, inbox), send_request, run_in_background, start_probe } =
        surroundings;
    let config = options.config;
    let log_config = LogConfig {
        segment_bytes: config.metadata_log.segment_bytes.max(0) as u32,
        segment_ms: config.metadata_log.segment_ms,
        ..LogConfig::metadata_log()
    };
    let log_dir = &options.directories.metadata.log_dir;
    let disk = log_dir.shared_disk();
    let configured_voters = configured_voters(config);
    let mut raft = raft_config(options);
    if let Some(witness) = witness_of_cluster(options.directories) {
        check_not_emptied(log_dir, witness, config, &raft, &configured_voters)?;
        if witness.path() != log_dir.path() {
            raft.first_election = FirstElection::Never;
        }
    }
    let is_majority_chosen = config
        .static_broker
        .get(broker_key!("controller.quorum.first.election").name())
        .is_some_and(|it| it.trim() == "majority");
    if config.roles.controller && !is_majority_chosen && has_only_migrated_state(log_dir) {
        raft.awaits_longest_seed = true;
        tracing::info!(
            "the first election after a migration waits until all voters run, so that the latest zxid wins; if one is \
             lost for good, set controller.quorum.first.election=majority"
        );
    }
    let log = open_log(log_dir, log_config, &raft, now.wall)?;
    if config.roles.controller && log.log_end_offset() == Offset::ZERO {
        report_empty_log(raft.first_election);
    }
    let listener = raft.listener.clone();
    let (driver, mut recovered) =
        Driver::open(DriverOptions { config: raft, configured_voters, disk, log }, now).map_err(|error| {
            match error {
                QuorumError::StateFile { .. }
                | QuorumError::Snapshot(_)
                | QuorumError::SnapshotMissing { .. } => StartError::Damaged(error),
                error => error.into(),
            }
        })?;
    if let Some(moved) = crate::quorum::moved_voter(config, driver.raft().voters()) {
        tracing::warn!("{moved}");
    }
    // With the address of another controller, the voters may have changed since.
    let is_own = |(_, port): &(String, u16)| config.controller_listeners().any(|it| it.port == *port);
    if let Some(voter) = driver.raft().voter_with_other_directory()
        && driver.raft().voters().len() == 1
        && matches!(&config.quorum.bootstrap_servers[..], [only] if is_own(only))
    {
        return Err(StartError::OtherDirectory(voter.directory));
    }
    let from_4_3 = log_dir.path().join(crate::storage::BOOTSTRAP_CHECKPOINT);
    // An earlier leader may never have become active. Once a controller has, these records are no longer used.
    if recovered.snapshot.is_none() && from_4_3.exists() {
        let content =
            crate::quorum::snapshot::read(&**driver.disk(), &from_4_3).map_err(QuorumError::from)?;
        recovered.bootstrap = content.records;
    }
    let stored_users = match config.controller_listeners().any(|endpoint| endpoint.protocol.is_sasl()) {
        true => StoredUsers::new(
            recovered.records.iter().chain(driver.undelivered_records()),
            &recovered.bootstrap,
        ),
        false => StoredUsers::default(),
    };

    let (mut loader, metadata) = MetadataLoader::new();
    if let Some((id, timestamp)) = recovered.snapshot {
        loader.load_snapshot(id, timestamp, &recovered.records)?;
    }
    let limits = SnapshotLimits {
        after_bytes: config.metadata_log.snapshot_after_bytes,
        after_ms: config.metadata_log.snapshot_after_ms,
        retention_bytes: config.metadata_log.retention_bytes,
        retention_ms: config.metadata_log.retention_ms,
    };
    let kraft_version = Arc::new(AtomicI16::new(driver.raft().history().kraft_version()));
    let (leader, leader_receiver) = ottla_runtime::watch::channel(QuorumLeader::default());
    let controller = ControllerHandle::new(inbox_sender.clone(), kraft_version.clone(), leader_receiver);
    let mut thread = ControllerThread {
        snapshots: Snapshots::new(limits, recovered.snapshot, now),
        driver,
        loader,
        send_request,
        run_in_background,
        start_probe,
        exits: ExitDetector::default(),
        known_controllers: KnownControllers::new(config.node_id, &config.quorum.bootstrap_servers),
        active: None,
        controller_config: controller_config(options),
        seed: options.seed,
        bootstrap: recovered.bootstrap,
        registered_at: BTreeMap::new(),
        waiting: BTreeMap::new(),
        next_token: 0,
        inbox,
        self_sender: inbox_sender,
        kraft_version,
        leader,
        conflicting_voter: None,
        intervals: Intervals::new(config),
        is_controller: config.roles.controller,
        next_broker_sync: now.steady,
        deferred_sync: None,
        syncer: None,
        listener,
        handing_over: None,
        meter: QuorumMeter::default(),
        has_lost_quorum: false,
    };
    if let Some((id, _)) = recovered.snapshot {
        thread.note_snapshot(id.end, &recovered.records);
    }
    thread.driver.start(now)?;
    thread.settle(now)?;
    Ok(Prepared { thread, controller, metadata, stored_users })
}

/// Returns a directory whose listing shows that the cluster has existed.
fn witness_of_cluster(directories: &Directories) -> Option<&LogDir> {
    let own = &directories.metadata.log_dir;
    let mut others = directories.data.iter().map(|it| &it.log_dir).filter(|it| it.path() != own.path());
    let has_listed_end = own.listed_metadata_end() > Some(Offset::ZERO);
    has_listed_end.then_some(own).or_else(|| others.find(|it| it.has_listed_logs()))
}

/// Returns whether the metadata log has only the snapshot of a migration from ZooKeeper.
fn has_only_migrated_state(log_dir: &LogDir) -> bool {
    let files =
        log_dir.shared_disk().list(&log_dir.path().join(format!("{METADATA_TOPIC}-0"))).unwrap_or_default();
    let newest =
        files.iter().filter_map(|it| SnapshotId::parse(&it.name)).max_by_key(|id| (id.epoch, id.end));
    newest.is_some_and(|id| id == SnapshotId::seed(id.end) && id.end > RESTORED.end)
        && !files.iter().any(|it| it.len > 0 && it.name.ends_with(names::LOG))
}

/// Fails if the only controller has lost its metadata log. It would start a cluster without topics.
fn check_not_emptied(
    log_dir: &LogDir,
    witness: &LogDir,
    config: &ServerConfig,
    raft: &RaftConfig,
    voters: &VoterSet,
) -> Result<(), StorageError> {
    let is_own =
        |it: &Address| raft.me.endpoints.iter().any(|own| (&own.host, own.port) == (&it.host, it.port));
    // No other node can find a controller that takes any free port, so its bootstrap servers are placeholders.
    let has_no_peers =
        config.controller_listeners().all(|it| it.port == 0) || raft.bootstrap.iter().all(is_own);
    let is_alone = voters.ids().all(|id| id == raft.me.key.id) && has_no_peers;
    let path = log_dir.path().join(format!("{METADATA_TOPIC}-0"));
    let has_records = |it: &DirEntry| {
        it.len > 0 && it.name.ends_with(names::LOG)
            || SnapshotId::parse(&it.name).is_some_and(|id| id.end > Offset::ZERO)
    };
    if is_alone
        && raft.part == Part::Controller
        && !log_dir.shared_disk().list(&path).unwrap_or_default().iter().any(has_records)
    {
        let reason = format!(
            "the only controller has lost its log: restore the directory, or see docs/operations/lost-quorum.md. \
             Deleting {} accepts the loss of all topics",
            witness.path().join(names::CHECKS).display()
        );
        return Err(StorageError::Corrupt { path, reason });
    }
    Ok(())
}

/// Logs what a controller with an empty log waits for.
fn report_empty_log(first_election: FirstElection) {
    match first_election {
        FirstElection::Majority => {}
        FirstElection::All => tracing::info!(
            "the metadata log is empty, so this voter waits for a leader, or until all voters run; if one is lost \
             for good, see docs/operations/lost-quorum.md"
        ),
        FirstElection::Never => tracing::warn!(
            "the metadata log is empty, but the cluster has existed, so this voter waits for a leader, or until all \
             voters run and one has the log; if none has it, see docs/operations/lost-quorum.md"
        ),
    }
}

fn raft_config(options: &Options<'_>) -> RaftConfig {
    let config = options.config;
    let quorum = &config.quorum;
    let is_controller = config.roles.controller;
    let me = Identity {
        key: ReplicaKey::new(config.node_id, options.directories.metadata.id),
        endpoints: match is_controller {
            true => controller_endpoints(config, &options.opened_ports),
            false => Vec::new(),
        },
        kraft_version: KRAFT_VERSIONS,
    };
    let address = |(host, port): &(String, u16)| Address { host: host.clone(), port: *port };
    RaftConfig {
        part: if is_controller { Part::Controller } else { Part::Broker },
        listener: config.controller_listener_names.first().cloned().unwrap_or_default(),
        bootstrap: quorum.bootstrap_servers.iter().map(address).collect(),
        election_timeout_ms: quorum.election_timeout_ms.into(),
        fetch_timeout_ms: quorum.fetch_timeout_ms.into(),
        election_backoff_ms_max: quorum.election_backoff_ms_max.into(),
        request_timeout_ms: quorum.request_timeout_ms.into(),
        request_backoff_ms: quorum.retry_backoff_ms.into(),
        fetch_bytes_max: quorum.fetch_bytes_max.max(1) as u32,
        fetch_snapshot_bytes_max: quorum.fetch_snapshot_bytes_max.max(1) as u32,
        auto_join: quorum.auto_join,
        first_election: quorum.first_election,
        seed: options.seed[0] ^ options.seed[1],
        ..RaftConfig::new(me)
    }
}

fn peers(
    options: &Options<'_>,
    runtime: &tokio::runtime::Handle,
    inbox: mpsc::UnboundedSender<Message>,
) -> Peers {
    let config = options.config;
    let requester = Requester {
        cluster_id: Str::from(options.directories.cluster_id.as_str()),
        listener: config.controller_listener_names.first().cloned().unwrap_or_default(),
        timeout_ms: config.quorum.request_timeout_ms,
    };
    let on_outcome: OutcomeCallback = Arc::new(move |id: RequestId, result| {
        // The send fails only if the thread has already stopped.
        let _ = inbox.send(Message::Answered(id, result));
    });
    let client_id = format!("raft-client-{}", config.node_id);
    let timeout = Duration::from_millis(config.quorum.request_timeout_ms.max(1) as u64);
    Peers::new(runtime.clone(), Arc::clone(&options.network), requester, client_id, timeout, on_outcome)
}

fn controller_config(options: &Options<'_>) -> ControllerConfig {
    let config = options.config;
    ControllerConfig {
        node_id: config.node_id,
        incarnation: config.roles.broker.then_some(options.incarnation),
        cluster_id: Str::from(options.directories.cluster_id.as_str()),
        static_broker: config.static_broker.clone(),
        default_partitions: config.topic_defaults.num_partitions,
        default_replication_factor: config.topic_defaults.replication_factor as i16,
        session_timeout_ms: config.lifecycle.session_timeout_ms.into(),
        delete_topic_enable: config.topic_defaults.delete_enabled,
        heartbeat_interval_ms: config.lifecycle.heartbeat_interval_ms.into(),
        tokens: config.tokens.clone(),
    }
}
