//! Assembles the parts of a broker.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::Guard;
use ottla_metadata::MetadataImage;
use ottla_model::Uuid;
use ottla_rpc::RpcNetwork;
use ottla_runtime::clock;
use parking_lot::Mutex;

use super::context::BrokerContext;
use super::context::auto_topics::AutoTopics;
use super::context::schemas::SchemaValidator;
use super::context::session::Session;
use super::coordinators::groups::{self, GroupCoordinators};
use super::coordinators::producer_ids::ProducerIds;
use super::coordinators::share_groups::{ShareGroups, StateClient};
use super::coordinators::share_state::ShareState;
use super::coordinators::transactions::Transactions;
use super::coordinators::verification::Verifier;
use super::fetch_session::{FetchSessions, SessionIds};
use super::lag::NextRecords;
use super::leadership::LeadershipListeners;
use super::log_dirs::{BrokerDir, LogDirMoves, LogDirs, Scrubs};
use super::mirror::{MirrorAccess, Mirrors};
use super::partition::{PartitionHandle, Partitions, ReadBudget};
use super::peers::callers::CallerProofs;
use super::reconcile::Reconciler;
use super::remote_replication::{MissingStore, RemoteReplication};
use super::repair::{RepairSignals, Repairs};
use super::replication::Replication;
use super::share_leader::ShareLeader;
use super::tiering::{StoreAccess, Tiering};
use crate::metadata::MetadataHandle;
use crate::quotas::Client;

/// The parts of a broker that request handlers work with. A node that is only a controller has them too, but empty.
pub struct Broker {
    pub context: Arc<BrokerContext>,
    pub partitions: Arc<Partitions>,
    pub replication: Replication,
    /// The mirror partitions that this broker leads.
    pub mirrors: Arc<Mirrors>,
    pub log_dirs: Arc<LogDirs>,
    pub log_dir_moves: Arc<LogDirMoves>,
    /// The scrubs of the log directories, and of the metadata log on any node.
    pub scrubs: Arc<Scrubs>,
    pub repairs: Arc<Repairs>,
    /// The coordinators of the partitions of `__transaction_state` that this broker leads.
    pub(crate) transactions: Arc<Transactions>,
    /// The coordinators of the partitions of `__consumer_offsets` that this broker leads.
    pub groups: Arc<GroupCoordinators>,
    /// Finds the next records of groups, for their lag in time.
    pub(crate) lag: NextRecords,
    /// The coordinators of the partitions of `__share_group_state` that this broker leads.
    pub(crate) share_state: Arc<ShareState>,
    pub(crate) share_groups: Arc<ShareGroups>,
    /// The share sessions, and the delivery state of the share-partitions that this broker leads.
    pub(crate) share_leader: Arc<ShareLeader>,
    /// Verifies transactional writes with their coordinators.
    pub(crate) verifier: Arc<Verifier>,
    /// Proves and verifies the addresses of the callers of hosted services.
    pub(crate) caller_proofs: Arc<CallerProofs>,
    /// Set with `remote.log.storage.system.enable`.
    pub tiering: Option<Arc<Tiering>>,
    /// Set on a broker with an object store.
    pub remote_replication: Option<Arc<RemoteReplication>>,
    /// Set if the node can validate schemas.
    pub(crate) schemas: Option<Arc<dyn SchemaValidator>>,
    pub reconciler: Arc<Mutex<Reconciler>>,
    pub(crate) consumer_sessions: Arc<FetchSessions>,
    pub(crate) follower_sessions: Arc<FetchSessions>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    pub(crate) auto_topics: AutoTopics,
    /// The session with the controller.
    pub session: Arc<Session>,
}

impl Broker {
    /// Returns a broker without partitions. Must be called inside a runtime.
    pub fn new(
        context: Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        dirs: Vec<BrokerDir>,
        unopened_dirs: Vec<PathBuf>,
        store: Option<(StoreAccess, MetadataHandle)>,
        schemas: Option<Arc<dyn SchemaValidator>>,
        mirror_access: MirrorAccess,
    ) -> Arc<Self> {
        // Fetch session ids must differ from those of an earlier run.
        let seed = clock::now().0 as u64;
        let partitions = Partitions::new(context.node_id, context.shared_image());
        let auto_topics = AutoTopics::new(context.clone());
        let remote =
            store.as_ref().map(|(access, _)| RemoteReplication::new(context.clone(), access.clone()));
        let tiering = store.filter(|_| context.config.tiering.is_some()).map(|it| {
            Tiering::new(context.clone(), partitions.clone(), network.clone(), auto_topics.clone(), it)
        });
        let replication = Replication::new(context.clone(), network.clone(), tiering.clone(), remote.clone());
        let mirrors = Mirrors::new(context.clone(), mirror_access);
        let groups = groups::runtime(&context);
        let producer_ids = ProducerIds::new(context.clone());
        let transactions = Transactions::new(
            &context,
            network.clone(),
            partitions.clone(),
            groups.clone(),
            producer_ids.clone(),
        );
        let share_state = ShareState::new(&context);
        let state_client =
            StateClient::new(context.clone(), network.clone(), share_state.clone(), auto_topics.clone());
        let share_groups = ShareGroups::new(groups.clone(), state_client);
        let share_leader = Arc::new(ShareLeader::new(
            context.clone(),
            &network,
            partitions.clone(),
            share_state.clone(),
            mirrors.clone(),
        ));
        let lag = NextRecords::new(&context, network.clone(), partitions.clone());
        let caller_proofs = CallerProofs::new(context.clone(), network.clone());
        let verifier = Verifier::new(context.clone(), network.clone(), transactions.clone());
        let (scrubs, repair_signals) = (Scrubs::new(context.clone()), Arc::<RepairSignals>::default());
        let mut listeners = LeadershipListeners(vec![
            replication.fetchers.clone(),
            mirrors.clone(),
            groups.clone(),
            transactions.coordinators.clone(),
            share_state.coordinators.clone(),
            share_leader.clone(),
            scrubs.clone(),
            repair_signals.clone(),
        ]);
        // A follower's first fetch may need the tier.
        listeners.0.splice(..0, tiering.iter().map(|it| it.clone() as _));
        listeners.0.push(match &remote {
            Some(remote) => remote.clone(),
            None => Arc::<MissingStore>::default(),
        });
        let log_dirs =
            LogDirs::new(context.clone(), partitions.clone(), listeners.clone(), dirs, unopened_dirs);
        let log_dir_moves = LogDirMoves::new(context.clone(), partitions.clone(), log_dirs.clone());
        let repairs =
            Repairs::new(context.clone(), network, partitions.clone(), log_dirs.clone(), repair_signals);
        let reconciler = Reconciler::new(
            context.clone(),
            partitions.clone(),
            log_dirs.clone(),
            log_dir_moves.clone(),
            replication.fetchers.tiered_topics.clone(),
            listeners,
        );
        let slots_max = context.config.fetch.session_cache_slots_max.max(0) as usize;
        let bytes_max = context.config.resources.budgets().fetch_sessions;
        let ids = if context.authorizer.is_some() { SessionIds::Random } else { SessionIds::From(seed) };
        Arc::new(Self {
            partitions,
            replication,
            mirrors,
            log_dirs,
            log_dir_moves,
            scrubs,
            repairs,
            transactions,
            groups,
            lag,
            share_state,
            share_groups,
            share_leader,
            verifier,
            caller_proofs,
            tiering,
            remote_replication: remote,
            schemas,
            reconciler: Arc::new(Mutex::new(reconciler)),
            consumer_sessions: FetchSessions::new(slots_max, bytes_max, ids),
            follower_sessions: FetchSessions::new(usize::MAX, bytes_max, SessionIds::From(seed)),
            producer_ids,
            auto_topics,
            session: Session::new(&context.config),
            context,
        })
    }

    /// Returns the newest cluster metadata that this node has.
    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.context.image()
    }

    /// Returns the size limits of a fetch: those of its request, capped by `fetch.max.bytes` and a client's quota.
    pub(crate) fn read_budget(
        &self,
        min_bytes: i32,
        max_bytes: i32,
        client: Option<Client<'_>>,
    ) -> ReadBudget {
        let max_bytes = max_bytes.min(self.context.config.fetch.bytes_max).max(0) as u64;
        let quota = client.map_or(u64::MAX, |client| self.context.quotas.fetch_bytes_max(client));
        ReadBudget::new(min_bytes.max(0) as usize, max_bytes.min(quota) as usize)
    }

    /// Starts to move a partition to the log directory `to`.
    pub fn start_move(&self, partition: &Arc<PartitionHandle>, to: Uuid) {
        self.log_dir_moves.start(partition, to, None, self.reconciler.clone());
    }
}
