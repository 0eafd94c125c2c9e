//! A partition replica on this broker: the writer inside the shard, and the handle that all other code uses.
//!
//! Owns the log, the role that the metadata assigns to this replica, and the pending acknowledgements.
//! `ottla-replication` implements the replication rules; this module carries out the resulting actions.

mod durability;
mod handle;
mod isr;
mod mirror;
mod tier;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_commit_log::{AppendError, AppendOrigin, Log, Staged, StorageError, VerificationGuard};
use ottla_metadata::configs::mirrors::MirrorState;
use ottla_metadata::{CleanElections, MetadataImage};
use ottla_model::{
    BrokerEpoch, ErrorCode, LeaderEpoch, Millis, Monotonic, NodeId, Offset, PartitionEpoch, ProducerId, Uuid,
};
use ottla_record::validate::ProduceRules;
use ottla_replication::{
    Absence, AlterIsr, FollowerFetch, Leader, LeaderActions, LeaderConfig, LogOffsets, Purgatory,
    Registration,
};
use ottla_runtime::clock;
use ottla_runtime::log_limit::explained;
use parking_lot::Mutex;
use tracing::warn;

pub use self::handle::PartitionHandle;
pub use self::mirror::{MirrorWriteError, write_rejection};
use super::append::{Acks, AppendOutcome, Appended, Completion, Durability, StagedAppend};
use super::follower_task::{HeldResult, QueuedTask, ShardResults};
use super::leadership::{LeadershipState, ReplicaSets};
use super::settings::TopicSettings;
use super::shard::{self, ShardedPartition, Slot};
use super::waiters::{Change, Subscribers};
use super::{committer, syncer};
use crate::counters::{Counters, TrafficTable};

/// The error message for a producer whose partition is on a full disk.
const DISK_FULL: &str = "The broker's disk is full.";

/// A shard of this broker's partitions.
pub type Shard = shard::Shard<Partition>;
/// The partitions of a [`Shard`].
pub type ShardState = shard::ShardState<Partition>;
/// An entry of a [`Shard`]'s queue.
pub type Work = shard::Work<Partition>;
/// Runs the journal of one log directory.
pub type Committer = committer::Committer<Partition>;

/// The two ways in which the partitions of one log directory become durable.
#[derive(Clone)]
pub struct DirSync {
    syncer: Arc<syncer::Syncer<PartitionHandle>>,
    /// `None` with `log.journal=off`.
    pub committer: Option<Arc<Committer>>,
}

impl DirSync {
    pub fn new(committer: Option<Arc<Committer>>) -> Self {
        Self { syncer: syncer::Syncer::new(), committer }
    }
}

/// Sends a leader's ISR changes to the controller.
pub trait IsrChangeSink: Send + Sync {
    /// Queues a change without blocking. The outcome arrives through [`Partition::isr_change_completed`].
    fn submit(&self, partition: &Arc<PartitionHandle>, change: AlterIsr);
}

/// The broker state that partitions depend on.
pub struct ReplicaContext {
    pub node_id: NodeId,
    /// `replica.lag.time.max.ms`
    pub lag_ms_max: i64,
    /// Whether consumers may fetch from followers. If so, followers receive each new high watermark immediately.
    pub followers_are_read: bool,
    pub isr_changes: Box<dyn IsrChangeSink>,
    /// The current metadata image. It is published before it is applied to the partitions.
    pub image: Arc<ArcSwap<MetadataImage>>,
    pub counters: Option<Arc<Counters>>,
    pub traffic: Arc<TrafficTable>,
}

impl ReplicaContext {
    /// Returns whether a follower may be in the ISR: its broker is not fenced, is not shutting down, and has not
    /// registered again with another broker epoch.
    fn is_eligible(&self, replica: NodeId, epoch: BrokerEpoch) -> bool {
        self.image.load().cluster.broker(replica).is_some_and(|known| {
            !known.fenced && !known.in_controlled_shutdown && (!epoch.is_some() || known.epoch == epoch)
        })
    }
}

/// An append that has been written to the log and is waiting to be acknowledged.
pub struct Written {
    last_offset: Offset,
    acks: Acks,
    /// Whether the append must be durable before it completes. If not, it waits only if it is queued behind an append
    /// that must.
    needs_sync: bool,
    deadline: Monotonic,
    appended: Appended,
    completion: Completion,
}

impl Written {
    pub fn reject(self, error: ErrorCode) {
        self.completion.fail(AppendOutcome::failed(error));
    }
}

/// The role of a replica.
enum Role {
    Leads(Leader),
    Follows,
}

/// The state of a partition that its shard owns.
// The fields up to `log` are those of every append. In this order they share few cache lines.
#[repr(C, align(64))]
pub struct Partition {
    pub handle: Arc<PartitionHandle>,
    staged: Vec<(Staged, Acks, Monotonic, Completion)>,
    /// The batches of each producer whose transaction is being verified, in order of arrival.
    pub(super) unverified: BTreeMap<ProducerId, VecDeque<(StagedAppend, Option<VerificationGuard>)>>,
    pub durability: Durability,
    /// The meaning of `acks=1`. With remote replication, a leader change would lose a whole upload of such records.
    leader_acks: Acks,
    /// Whether the log conflicts with the store's. Only an operator's decision may then change it.
    pub is_in_conflict: bool,
    /// The state of a mirror topic that is not stopped. Only the mirror may then change the log.
    pub(super) read_only: Option<MirrorState>,
    /// Wakes the journal's thread. It is set while the log uses the journal.
    journal: Option<Waker>,
    pub context: Arc<ReplicaContext>,
    /// Written appends that are waiting for a sync before they are acknowledged.
    unsynced: VecDeque<Written>,
    role: Role,
    pub log: Log,
    /// The registration by which this replica leads once its log has been compared with the tier.
    awaited: Option<Registration>,
    /// Whether this process has created the log, and no other broker has been the leader since.
    pub is_new: bool,
    /// Whether an unclean election or a conflict makes that comparison necessary.
    may_lack_tier: bool,
    /// Whether this is an eligible leader replica.
    pub(super) is_eligible: bool,
    pub clean_elections: CleanElections,
    /// The number of replicas that a reassignment is adding, and that are not yet eligible to lead.
    pub adding_count: usize,
    pub absence: Absence,
    /// `unclean.leader.election.enable`
    pub(super) is_unclean: bool,
    /// Whether this follower has stopped, because the disk has no room for the records that it must keep aside.
    pub lacks_room: bool,
    /// The last epoch in which a leader has accepted this follower's log as a prefix of its own.
    pub(super) replicated_in: LeaderEpoch,
    /// The offset that this follower has last fetched again, because the response had an unexpected gap.
    pub(super) refetched_offset: Offset,
    /// The replicas that the metadata has as offline because their disks are full. They may not join the ISR.
    withdrawn: Vec<NodeId>,
    /// A fetcher's callback that runs once the log is synced up to the offset.
    sync_awaited: Option<(Offset, SyncCallback)>,
    /// Written appends that are waiting for all in-sync replicas before they are acknowledged.
    replicating: Purgatory<Written>,
    /// When the next check for expired acknowledgements is scheduled. In the past if none is scheduled.
    expiry: Monotonic,
    sync: DirSync,
    /// A fetcher's result that waits for the journal's commit.
    pub(super) held_result: Option<HeldResult>,
}

/// A callback that receives the offset up to which a log is synced. It runs inside the shard and must not block.
pub type SyncCallback = Box<dyn FnOnce(Offset) + Send>;

impl Partition {
    pub fn new(
        log: Log,
        topic_id: Uuid,
        is_internal: bool,
        rules: ProduceRules,
        (shard, slot): (Arc<Shard>, Slot),
        (dir_id, sync): (Uuid, DirSync),
        context: Arc<ReplicaContext>,
    ) -> Self {
        let handle = Arc::new(PartitionHandle {
            name: log.partition().clone(),
            topic_id,
            dir_id,
            is_internal,
            shard,
            slot,
            rules: ArcSwap::from_pointee(rules),
            consumers: Subscribers::default(),
            followers: Subscribers::default(),
            readable: Mutex::default(),
            replicas: ArcSwap::default(),
            traffic: context.traffic.of(topic_id, log.partition().partition),
            mirror: ArcSwapOption::empty(),
            min_insync_replicas: AtomicUsize::new(1),
            needs_sync_before_fetch: AtomicBool::default(),
            throttled: Default::default(),
            is_replicated_remotely: AtomicBool::default(),
            releases: ArcSwapOption::empty(),
            leadership: AtomicI64::new(LeadershipState::NONE.pack()),
            leader_since: AtomicI64::default(),
            delivery: Default::default(),
            epoch_start: AtomicI64::new(Offset::NONE.0),
            is_high_watermark_confirmed: AtomicBool::default(),
            is_withdrawn: AtomicBool::default(),
            is_starved: AtomicBool::default(),
            view: log.view(),
            sent_offsets: Mutex::default(),
            awaits_tier: AtomicBool::default(),
            tier: OnceLock::new(),
            checkpoint_turn: Mutex::default(),
        });
        Self {
            handle,
            log,
            durability: Durability::PageCache,
            leader_acks: Acks::Leader,
            role: Role::Follows,
            awaited: None,
            is_new: false,
            may_lack_tier: false,
            is_in_conflict: false,
            read_only: None,
            is_eligible: false,
            clean_elections: CleanElections::NONE,
            adding_count: 0,
            absence: Absence::default(),
            is_unclean: false,
            lacks_room: false,
            replicated_in: LeaderEpoch::NONE,
            refetched_offset: Offset::NONE,
            withdrawn: Vec::new(),
            unverified: BTreeMap::new(),
            staged: Vec::new(),
            unsynced: VecDeque::new(),
            sync_awaited: None,
            replicating: Purgatory::default(),
            expiry: Monotonic::NONE,
            sync,
            journal: None,
            held_result: None,
            context,
        }
    }

    /// Applies the topic's configs.
    pub fn set_settings(&mut self, settings: TopicSettings, now: Monotonic) {
        self.log.set_config(settings.log);
        self.is_unclean = settings.is_unclean;
        self.handle.rules.store(Arc::new(settings.rules));
        self.set_durability(settings.durability);
        if self.handle.delivery.set_timing(settings.timing) {
            self.handle.consumers.notify(Change::Visible);
        }
        self.handle.min_insync_replicas.store(settings.min_insync_replicas, Ordering::Relaxed);
        self.handle.is_replicated_remotely.store(settings.is_replicated_remotely, Ordering::Relaxed);
        self.leader_acks = if settings.is_replicated_remotely { Acks::All } else { Acks::Leader };
        let config = self.leader_config();
        if let Role::Leads(leader) = &mut self.role {
            let moved = leader.set_config(config, now);
            self.follow_up(moved);
        }
    }

    fn leader_config(&self) -> LeaderConfig {
        LeaderConfig {
            min_insync_replicas: self.handle.min_in_sync(),
            lag_ms_max: self.context.lag_ms_max,
            durable: self.durability == Durability::Fsync,
        }
    }

    /// Applies the role from the metadata log: leader, follower, or waiting for a leader.
    pub fn apply(&mut self, registration: &Registration, now: Monotonic) {
        debug_assert!(
            self.staged.is_empty(),
            "{}: the role changes while batches are staged",
            self.handle.name
        );
        self.report_epoch_ahead(registration.leader_epoch);
        self.leave_lost_end_to_source();
        if registration.leader == self.context.node_id {
            self.lead_outdated(registration.replicas.len());
            self.truncate_lost_tail(registration.replicas.len());
            self.continue_after_lost_end(registration.replicas.len());
        }
        let moved = match &mut self.role {
            Role::Leads(leader) if leader.leader_epoch() == registration.leader_epoch => {
                leader.update(registration, now)
            }
            _ if registration.leader == self.context.node_id && !self.log.is_offline() => {
                self.become_leader(registration, now)
            }
            _ => {
                self.follow(registration);
                LeaderActions::default()
            }
        };
        // The leader may already have a newer ISR from the controller than this image contains.
        let in_sync = match &self.role {
            Role::Leads(leader) => leader.isr().to_vec(),
            Role::Follows => registration.isr.clone(),
        };
        self.publish_replicas(&registration.replicas, &in_sync);
        self.follow_up(moved);
        self.set_awaited(None);
    }

    /// Logs that the log has a higher leader epoch than `epoch`, once for each epoch of the metadata.
    fn report_epoch_ahead(&self, epoch: LeaderEpoch) {
        if let Some(latest) = self.log.latest_epoch().filter(|latest| latest.epoch > epoch)
            && self.handle.leadership().epoch != epoch
        {
            warn!(
                partition = %self.handle.name,
                log_epoch = latest.epoch.0,
                metadata_epoch = epoch.0,
                "the log has a higher leader epoch than the metadata, so followers may be unable to replicate it; \
                 if the metadata has gone back, `ottla quorum recover` raises its epochs"
            );
        }
    }

    /// Publishes the replicas and the ISR. Each follower's next fetch re-reads the partition, because the follower may
    /// have left the ISR.
    fn publish_replicas(&self, all: &[NodeId], in_sync: &[NodeId]) {
        let sets = ReplicaSets { all: all.to_vec(), in_sync: in_sync.to_vec() };
        let before = self.handle.replicas.swap(Arc::new(sets)).in_sync.len();
        if let (Some(counters), Role::Leads(_), 1..) = (&self.context.counters, &self.role, before) {
            counters.isr_shrinks.add((in_sync.len() < before).into());
            counters.isr_expands.add((in_sync.len() > before).into());
        }
        self.handle.followers.notify(Change::Minor);
    }

    fn become_leader(&mut self, registration: &Registration, now: Monotonic) -> LeaderActions {
        // Acknowledgements from an earlier epoch of this leader stay pending, because their records stay in the log.
        let epoch = registration.leader_epoch;
        if !matches!(&self.role, Role::Leads(leader) if leader.leader_epoch().0 == epoch.0 - 1) {
            self.handle.leader_since.store(now.0, Ordering::Release);
        }
        self.log.become_leader(epoch);
        let log = self.log_offsets();
        let (leader, moved) = Leader::new(self.context.node_id, registration, log, self.leader_config(), now);
        self.handle.epoch_start.store(log.end.0, Ordering::Release);
        self.handle.is_high_watermark_confirmed.store(false, Ordering::Release);
        self.role = Role::Leads(leader);
        // A leader without followers must not be seen with the high watermark of its checkpoint.
        if let Some(high_watermark) = moved.high_watermark {
            self.log.set_high_watermark(high_watermark);
        }
        self.handle.set_leadership(LeadershipState { epoch, leads: true });
        self.sync_if_durable();
        moved
    }

    fn log_offsets(&self) -> LogOffsets {
        LogOffsets {
            start: self.log.log_start_offset(),
            high_watermark: self.log.high_watermark(),
            end: self.log.log_end_offset(),
            synced: self.log.durable_offset(),
        }
    }

    fn follow(&mut self, registration: &Registration) {
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        self.role = Role::Follows;
        self.publish_need_for_sync();
        self.handle.set_leadership(LeadershipState { epoch: registration.leader_epoch, leads: false });
    }

    /// Stops serving the partition. Fails the pending acknowledgements and wakes the pending fetches.
    pub fn resign(&mut self) {
        self.set_awaited(None);
        self.role = Role::Follows;
        self.reject_waiting(ErrorCode::NotLeaderOrFollower);
        self.handle.set_leadership(LeadershipState::NONE);
    }

    /// Returns whether metadata with partition epoch `epoch` includes every ISR change that this replica may have made
    /// as the leader.
    pub fn is_settled(&self, epoch: PartitionEpoch) -> bool {
        match &self.role {
            Role::Leads(leader) => !leader.is_change_pending() && leader.partition_epoch() <= epoch,
            Role::Follows => true,
        }
    }

    /// Stops serving and returns the pending acknowledgements for the replacement log to complete. Failing them would
    /// make producers resend records that both logs already contain.
    pub fn hand_over(&mut self) -> Vec<Written> {
        let waiting = self.replicating.take_all().chain(self.unsynced.drain(..)).collect();
        self.resign();
        waiting
    }

    /// Adopts the pending acknowledgements for records in this log. The caller must apply the partition's role next.
    pub fn take_over(&mut self, waiting: Vec<Written>, now: Monotonic) {
        self.unsynced.extend(waiting);
        self.synced(Ok(()), now);
    }

    /// Stops serving the partition because its log directory has failed.
    pub fn lose_storage(&mut self) {
        self.log.retire();
        self.set_awaited(None);
        self.role = Role::Follows;
        self.reject_waiting(ErrorCode::KafkaStorageError);
        self.handle.set_leadership(LeadershipState { leads: false, ..self.handle.leadership() });
    }

    fn reject_waiting(&mut self, error: ErrorCode) {
        let unsynced = self.unsynced.drain(..);
        for written in unsynced.chain(self.replicating.take_all()) {
            written.reject(error);
        }
        for (append, _) in std::mem::take(&mut self.unverified).into_values().flatten() {
            append.reject(error);
        }
    }

    /// Stages a batch, unless it has to wait for the verification of a transaction. [`Partition::write_staged`] must
    /// follow. Returns whether the batch is the first since the last write.
    pub fn stage(&mut self, append: StagedAppend, now: Millis) -> bool {
        if append.completion.is_produce() {
            self.handle.traffic.produce_requests.add_alone(1);
        }
        if append.batch.header().is_transactional() || !self.unverified.is_empty() {
            return self.stage_or_verify(append, now);
        }
        self.stage_verified(append, None, now)
    }

    /// Returns the error for a write that requires this replica to be the leader.
    pub(super) fn not_leader_error(&self) -> ErrorCode {
        if self.log.is_offline() { ErrorCode::KafkaStorageError } else { ErrorCode::NotLeaderOrFollower }
    }

    /// As [`Self::stage`], for a batch that waits for nothing. `verification` applies to a producer's batch.
    pub(super) fn stage_verified(
        &mut self,
        append: StagedAppend,
        verification: Option<VerificationGuard>,
        now: Millis,
    ) -> bool {
        let StagedAppend { batch, acks, deadline, completion } = append;
        if self.read_only.is_some() {
            self.complete_read_only(completion);
            return false;
        } else if self.is_in_conflict {
            self.reject_in_conflict(completion);
            return false;
        }
        let leader = match &self.role {
            Role::Leads(leader) if completion.is_for(leader.leader_epoch()) => leader,
            _ => {
                completion.fail(AppendOutcome::failed(self.not_leader_error()));
                return false;
            }
        };
        debug_assert_eq!(
            self.handle.leadership(),
            LeadershipState { epoch: leader.leader_epoch(), leads: true },
            "{}: the leader appends in another role than the one that it has published",
            self.handle.name,
        );
        debug_assert!(
            self.awaited.is_none(),
            "{}: the leader appends before its log has been compared with the tier",
            self.handle.name,
        );
        let acks = if acks == Acks::Leader { self.leader_acks } else { acks };
        if acks == Acks::All && !leader.has_enough_replicas() {
            completion.fail(AppendOutcome::failed(ErrorCode::NotEnoughReplicas));
            return false;
        }
        let origin = match &completion {
            Completion::Produce { .. } => AppendOrigin::Client { verification },
            Completion::Coordinator { origin, .. } => *origin,
        };
        let bytes = batch.size_bytes() as u64;
        match self.log.stage(batch, leader.leader_epoch(), origin, now) {
            Ok(staged) => {
                if !staged.duplicate {
                    debug_assert!(
                        staged.base_offset >= self.log.log_end_offset(),
                        "{}: offset {} is assigned again",
                        self.handle.name,
                        staged.base_offset,
                    );
                    let traffic = &*self.handle.traffic;
                    traffic.bytes_in.add_alone(bytes);
                    traffic.messages_in.add_alone((staged.last_offset - staged.base_offset + 1) as u64);
                }
                self.staged.push((staged, acks, deadline, completion));
                self.staged.len() == 1
            }
            Err(error) => {
                // Complete the earlier appends before their offsets can be assigned again.
                if matches!(error, AppendError::Storage(_)) && !self.staged.is_empty() {
                    self.write_staged(clock::steady());
                }
                let is_full = matches!(&error, AppendError::Storage(error) if error.is_full());
                let outcome = AppendOutcome {
                    log_start_offset: self.log.log_start_offset(),
                    message: is_full.then(|| DISK_FULL.into()),
                    ..AppendOutcome::failed(explained(error.error_code(), &error))
                };
                completion.fail(outcome);
                false
            }
        }
    }

    /// Writes the staged batches and makes them visible to readers. Each is acknowledged now, or after the sync or the
    /// replication that it requires.
    pub fn write_staged(&mut self, now: Monotonic) {
        debug_assert!(
            self.staged.is_empty() || matches!(self.role, Role::Leads(_)),
            "{}: a follower has staged batches of producers",
            self.handle.name,
        );
        // After an error the log is either offline, or has discarded the batches that did not fit on the disk.
        let written_bytes = self.log.write_staged().map_or(0, |info| info.written_bytes);
        self.wake_journal();
        let (is_online, log_end) = (!self.log.is_offline(), self.log.log_end_offset());
        if is_online && let Role::Leads(leader) = &mut self.role {
            let high_watermark = leader.appended(log_end, now);
            self.handle.followers.notify(Change::Appended(written_bytes));
            self.follow_up(LeaderActions { high_watermark, ..LeaderActions::default() });
        }
        // `flush.messages` is a guarantee about acknowledged records: a value of 1 syncs every append.
        let unsynced = self.log.log_end_offset() - self.log.durable_offset();
        let flush = unsynced >= self.log.config().flush_messages;
        let log_start_offset = self.log.log_start_offset();
        let mut staged = std::mem::take(&mut self.staged);
        for (staged, acks, deadline, completion) in staged.drain(..) {
            let Staged { base_offset, last_offset, log_append_time, is_abort, .. } = staged;
            if !is_online || last_offset >= log_end {
                let message = is_online.then(|| DISK_FULL.into());
                completion
                    .fail(AppendOutcome { message, ..AppendOutcome::failed(ErrorCode::KafkaStorageError) });
                continue;
            }
            let appended = Appended { base_offset, log_append_time, log_start_offset };
            // An abort marker is always synced, because no coordinator repeats an acknowledged marker. If a power
            // failure lost it, the producer's next commit would make the aborted records visible.
            let needs_sync = self.durability == Durability::Fsync || flush || is_abort;
            let append = Written { last_offset, acks, needs_sync, deadline, appended, completion };
            // A coordinator's appends must complete in the order in which it wrote them.
            let is_behind =
                !self.unsynced.is_empty() && matches!(append.completion, Completion::Coordinator { .. });
            let waits =
                (needs_sync || is_behind) && acks != Acks::None && last_offset >= self.log.durable_offset();
            if waits {
                self.unsynced.push_back(append);
            } else {
                self.acknowledge(append);
            }
        }
        self.staged = staged;
        if !self.unsynced.is_empty() || flush && is_online {
            self.request_sync();
        }
        self.sync_if_durable();
    }

    /// Acknowledges a written append as soon as enough replicas have it.
    fn acknowledge(&mut self, written: Written) {
        debug_assert!(
            written.acks != Acks::Leader
                || !written.needs_sync
                || written.last_offset < self.log.durable_offset(),
            "{}: offset {} is acknowledged before its sync",
            self.handle.name,
            written.last_offset,
        );
        if written.acks == Acks::All {
            if written.last_offset >= self.log.high_watermark() {
                self.wait_for_replicas(written);
                return;
            }
            // A coordinator's committed append has taken effect, even if the ISR has shrunk since.
            if let (Role::Leads(leader), Completion::Produce { .. }) = (&self.role, &written.completion)
                && !leader.has_enough_replicas()
            {
                let error = ErrorCode::NotEnoughReplicasAfterAppend;
                written.completion.fail(AppendOutcome::failed(error));
                return;
            }
        }
        written.completion.succeed(written.appended);
    }

    fn wait_for_replicas(&mut self, written: Written) {
        let deadline = written.deadline;
        self.replicating.push(written.last_offset, deadline, written);
        if deadline < Monotonic::MAX && (self.expiry == Monotonic::NONE || deadline < self.expiry) {
            self.expiry = deadline;
            self.handle.shard.submit_at(self.handle.slot, deadline, Self::expire);
        }
    }

    /// Fails the acknowledgements that have timed out, and schedules a check for the next deadline.
    pub fn expire(&mut self, now: Monotonic) {
        if self.expiry > now || self.expiry == Monotonic::NONE {
            return;
        }
        for written in self.replicating.take_expired(now) {
            written.completion.fail(AppendOutcome::failed(ErrorCode::RequestTimedOut));
        }
        self.expiry = Monotonic::NONE;
        if let Some(deadline) = self.replicating.next_deadline().filter(|deadline| *deadline < Monotonic::MAX)
        {
            self.expiry = deadline;
            self.handle.shard.submit_at(self.handle.slot, deadline, Self::expire);
        }
    }

    /// Registers a fetcher's callback, which runs once all records written so far are synced.
    pub fn on_synced(&mut self, callback: SyncCallback) {
        self.sync_awaited = Some((self.log.log_end_offset(), callback));
        self.request_sync();
    }

    /// Acknowledges the appends that a completed sync covers. If the sync failed, fails all unsynced appends because
    /// their data may be lost.
    pub fn synced(&mut self, result: Result<(), StorageError>, now: Monotonic) {
        // An offline log is never synced again, so the pending appends would wait forever unless they fail now.
        let failed = match result {
            Err(error) => Some(error.error_code()),
            Ok(()) if self.log.is_offline() => Some(ErrorCode::KafkaStorageError),
            Ok(()) => None,
        };
        let synced = self.log.durable_offset();
        if failed.is_none() {
            if let Role::Leads(leader) = &mut self.role {
                let moved = leader.synced(synced, now);
                self.follow_up(moved);
            }
            // Do not wait for records that have been truncated in the meantime.
            let log_end = self.log.log_end_offset();
            if let Some((_, callback)) = self.sync_awaited.take_if(|(end, _)| log_end.min(*end) <= synced) {
                callback(synced);
            }
        }
        while let Some(first) = self.unsynced.front() {
            if failed.is_none() && first.needs_sync && first.last_offset >= synced {
                break;
            }
            let Some(written) = self.unsynced.pop_front() else { break };
            match failed {
                None => self.acknowledge(written),
                Some(error) => written.completion.fail(AppendOutcome::failed(error)),
            }
        }
        if failed.is_none() && (!self.unsynced.is_empty() || self.sync_awaited.is_some()) {
            self.request_sync();
        }
        if failed.is_none() {
            self.sync_if_durable();
        }
    }

    /// Carries out the actions that result from a change of the leader state.
    fn follow_up(&mut self, moved: LeaderActions) {
        if let Some(alter) = moved.alter {
            self.context.isr_changes.submit(&self.handle, alter);
        }
        if let Some(high_watermark) = moved.high_watermark {
            self.log.set_high_watermark(high_watermark);
            self.handle.consumers.notify(Change::Visible);
            if self.context.followers_are_read {
                self.handle.followers.notify(Change::Urgent);
            }
            while let Some(written) = self.replicating.pop_reached(high_watermark) {
                self.acknowledge(written);
            }
        } else if moved.log_starts {
            self.handle.consumers.notify(Change::Visible);
        }
    }

    /// Deletes all records below `offset` and notifies the followers. Returns the log's error on failure.
    pub fn delete_records(&mut self, offset: Offset) -> Result<(), ErrorCode> {
        let former_start = self.log.log_start_offset();
        self.log.delete_records(offset).map_err(|error| error.error_code())?;
        debug_assert_eq!(
            self.log.log_start_offset(),
            former_start.max(offset),
            "{}: the log does not start where the deletion ends",
            self.handle.name,
        );
        if let Role::Leads(leader) = &mut self.role {
            leader.log_started(self.log.log_start_offset());
        }
        self.handle.followers.notify(Change::Urgent);
        Ok(())
    }

    /// Returns whether a written append is waiting for a sync or for the replicas.
    pub(super) fn has_pending_acks(&self) -> bool {
        !self.unsynced.is_empty() || !self.replicating.is_empty()
    }

    /// Returns whether this replica is a follower in `epoch`.
    pub(super) fn follows_in(&self, epoch: LeaderEpoch) -> bool {
        matches!(self.role, Role::Follows) && self.handle.leadership().epoch == epoch
    }
}

impl ShardedPartition for Partition {
    fn stage(&mut self, append: StagedAppend, now: Millis) -> bool {
        Partition::stage(self, append, now)
    }

    fn write_staged(&mut self, now: Monotonic) {
        Partition::write_staged(self, now);
    }

    fn fetched(&mut self, fetch: FollowerFetch, now: Monotonic) {
        Partition::fetched(self, fetch, now);
    }

    fn run_task(&mut self, queued: QueuedTask, results: &mut ShardResults, now: Millis) {
        Partition::run_task(self, queued, results, now);
    }

    fn committed(&mut self, now: Monotonic) {
        let result = self.log.complete_commit();
        self.synced(result, now);
        if !self.log.awaits_commit() {
            self.release_result();
        }
    }
}
