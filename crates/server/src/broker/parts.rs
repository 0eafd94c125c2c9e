//! Assembles the parts of a broker.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::Guard;
use ottla_metadata::MetadataImage;
use ottla_model::Uuid;
use ottla_rpc::RpcNetwork;
use ottla_runtime::clock;
use ottla_transport::Stalls;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::auto_topics::AutoTopics;
use super::context::BrokerContext;
use super::fetch_session::FetchSessions;
use super::groups::{self, GroupCoordinators};
use super::leadership::LeadershipListeners;
use super::log_dirs::{BrokerDir, LogDirMoves, LogDirs};
use super::partition::{PartitionHandle, Partitions};
use super::producer_ids::ProducerIds;
use super::reconcile::Reconciler;
use super::replication::Replication;
use super::session::Session;
use super::share_groups::{ShareGroups, StateClient};
use super::share_leader::ShareLeader;
use super::share_state::ShareState;
use super::transactions::Transactions;
use super::verification::Verifier;
use crate::counters::Usage;

const CONSUMER_READS_MAX: usize = 128;

/// The parts of a broker that request handlers work with. A node that is only a controller has them too, but empty.
pub struct Broker {
    pub context: Arc<BrokerContext>,
    pub partitions: Arc<Partitions>,
    pub replication: Replication,
    pub log_dirs: Arc<LogDirs>,
    pub log_dir_moves: Arc<LogDirMoves>,
    /// The coordinators of the partitions of `__transaction_state` that this broker leads.
    pub transactions: Arc<Transactions>,
    /// The coordinators of the partitions of `__consumer_offsets` that this broker leads.
    pub groups: Arc<GroupCoordinators>,
    /// The coordinators of the partitions of `__share_group_state` that this broker leads.
    pub share_state: Arc<ShareState>,
    pub share_groups: Arc<ShareGroups>,
    /// The share sessions, and the delivery state of the share-partitions that this broker leads.
    pub share_leader: Arc<ShareLeader>,
    /// Verifies transactional writes with their coordinators.
    pub verifier: Arc<Verifier>,
    pub reconciler: Arc<Mutex<Reconciler>>,
    /// The fetch sessions of consumers.
    pub fetch_sessions: FetchSessions,
    pub producer_ids: Arc<ProducerIds>,
    pub auto_topics: AutoTopics,
    /// The session with the controller.
    pub session: Arc<Session>,
    /// Detects slow disk reads of fetches on systems that cannot tell what is in the page cache.
    pub reads: Stalls,
    /// Limits the consumer fetches that read at the same time. Each one that waits for the disk occupies a thread.
    pub consumer_reads: Semaphore,
}

impl Broker {
    /// Returns a broker without partitions. Must be called inside a runtime.
    pub fn new(
        context: Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        dirs: Vec<BrokerDir>,
        unopened_dirs: Vec<PathBuf>,
    ) -> Arc<Self> {
        // Fetch session ids must differ from those of an earlier run.
        let seed = clock::now().0 as u64;
        let partitions = Partitions::new(context.node_id, context.shared_image());
        let replication = Replication::new(context.clone(), network.clone(), seed);
        let groups = groups::runtime(&context);
        let producer_ids = ProducerIds::new(context.clone());
        let transactions = Transactions::new(
            &context,
            network.clone(),
            partitions.clone(),
            groups.clone(),
            producer_ids.clone(),
        );
        let auto_topics = AutoTopics::new(context.clone());
        let share_state = ShareState::new(&context);
        let state_client =
            StateClient::new(context.clone(), network.clone(), share_state.clone(), auto_topics.clone());
        let share_groups = ShareGroups::new(groups.clone(), state_client);
        let share_leader =
            Arc::new(ShareLeader::new(context.clone(), &network, partitions.clone(), share_state.clone()));
        let verifier = Verifier::new(context.clone(), network, transactions.clone());
        let listeners = LeadershipListeners(vec![
            replication.fetchers.clone(),
            groups.clone(),
            transactions.coordinators.clone(),
            share_state.coordinators.clone(),
            share_leader.clone(),
        ]);
        let log_dirs =
            LogDirs::new(context.clone(), partitions.clone(), listeners.clone(), dirs, unopened_dirs);
        let log_dir_moves = LogDirMoves::new(context.clone(), partitions.clone(), log_dirs.clone());
        let reconciler = Reconciler::new(
            context.clone(),
            partitions.clone(),
            log_dirs.clone(),
            log_dir_moves.clone(),
            replication.fetchers.tiered_topics.clone(),
            listeners,
        );
        let slots_max = context.config.fetch.session_cache_slots_max.max(0) as usize;
        let sessions = FetchSessions::new(slots_max, context.config.resources.budgets().fetch_sessions, seed);
        Arc::new(Self {
            partitions,
            replication,
            log_dirs,
            log_dir_moves,
            transactions,
            groups,
            share_state,
            share_groups,
            share_leader,
            verifier,
            reconciler: Arc::new(Mutex::new(reconciler)),
            fetch_sessions: if context.authorizer.is_some() { sessions.with_random_ids() } else { sessions },
            producer_ids,
            auto_topics,
            session: Session::new(&context.config),
            reads: Stalls::default(),
            consumer_reads: Semaphore::new(CONSUMER_READS_MAX),
            context,
        })
    }

    /// Returns the newest cluster metadata that this node has.
    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.context.image()
    }

    /// Returns the number of consumer fetches that are reading, and their limit.
    pub fn consumer_read_usage(&self) -> Usage {
        (CONSUMER_READS_MAX - self.consumer_reads.available_permits(), CONSUMER_READS_MAX)
    }

    /// Starts to move a partition to the log directory `to`.
    pub fn start_move(&self, partition: &Arc<PartitionHandle>, to: Uuid) {
        self.log_dir_moves.start(partition, to, None, self.reconciler.clone());
    }
}
