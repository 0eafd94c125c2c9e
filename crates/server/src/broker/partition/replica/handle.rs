//! The side of a partition replica that is accessible outside its shard.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_commit_log::{LogStatus, LogView, SyncKind};
use ottla_metadata::configs::mirrors::TopicMirror;
use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_record::validate::ProduceRules;
use ottla_remote_log::RemoteLog;
use ottla_replication::{FollowerProgress, Releases};
use ottla_runtime::clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Partition, Shard};
use crate::broker::partition::delivery_limit::DeliveryGate;
use crate::broker::partition::leadership::{LeadershipState, ReplicaSets, Served};
use crate::broker::partition::settings::Side;
use crate::broker::partition::shard::Slot;
use crate::broker::partition::syncer::Syncable;
use crate::broker::partition::waiters::{Change, Subscribers};
use crate::counters::Traffic;

/// The shared state of a partition, which is accessible outside its shard.
// The fields up to `delivery` are those of every append. In this order they share few cache lines.
#[repr(C, align(64))]
pub struct PartitionHandle {
    pub shard: Arc<Shard>,
    pub(in crate::broker::partition) view: LogView,
    pub traffic: Arc<Traffic>,
    pub(super) leadership: AtomicI64,
    pub slot: Slot,
    /// Whether only the node's own admin clients may produce to the partition.
    pub is_internal: bool,
    /// See [`Self::needs_sync_before_fetch`].
    pub(super) needs_sync_before_fetch: AtomicBool,
    /// `remote.replication.enable`
    pub(in crate::broker::partition) is_replicated_remotely: AtomicBool,
    pub topic_id: Uuid,
    /// The fetches and tasks that wait for the high watermark.
    pub(in crate::broker::partition) consumers: Subscribers,
    /// The fetch sessions of the followers that replicate from this replica.
    pub(in crate::broker::partition) followers: Subscribers,
    /// The validation rules for produced batches, derived from the topic's configs.
    pub rules: ArcSwap<ProduceRules>,
    pub(in crate::broker::partition) delivery: DeliveryGate,
    pub name: TopicPartition,
    /// The log directory that stores the partition.
    pub dir_id: Uuid,
    /// The followers that consumers may read from. Maintained only if fetching from followers is enabled.
    pub readable: Mutex<Vec<FollowerProgress>>,
    /// The replicas and the ISR, according to the leader state or the metadata log.
    pub replicas: ArcSwap<ReplicaSets>,
    /// Held from the creation of a checkpoint job until it has run. Two of them would write the same files.
    pub checkpoint_turn: Mutex<()>,
    /// The mirror of the topic in the current leader epoch.
    pub(super) mirror: ArcSwapOption<TopicMirror>,
    pub(super) min_insync_replicas: AtomicUsize,
    /// Whether replication to out-of-sync replicas is throttled, indexed by [`Side`].
    pub(super) throttled: [AtomicBool; 2],
    pub(in crate::broker::partition) releases: ArcSwapOption<Mutex<Releases>>,
    /// See [`Self::leader_since`].
    pub(super) leader_since: AtomicI64,
    /// The start offset of the epoch in which this broker is the leader.
    pub(super) epoch_start: AtomicI64,
    /// Whether a follower has shown in this epoch that no earlier leader had a higher high watermark.
    pub(super) is_high_watermark_confirmed: AtomicBool,
    pub(super) is_withdrawn: AtomicBool,
    pub(in crate::broker::partition) is_starved: AtomicBool,
    /// For each follower, the offset from which it was last sent records that were not copied from the tail.
    pub(in crate::broker::partition) sent_offsets: Mutex<Vec<(NodeId, Offset)>>,
    /// See [`Self::awaited_epoch`].
    pub(super) awaits_tier: AtomicBool,
    /// Set once the partition has been tiered. See [`Self::attach_tier`].
    pub(in crate::broker::partition) tier: OnceLock<(Arc<RemoteLog>, Arc<Notify>)>,
}

impl PartitionHandle {
    /// Returns the offsets and sizes of the log. Only [`Self::read`] and its variants return records.
    pub fn view(&self) -> &LogStatus {
        &self.view
    }

    /// Returns whether a follower must sync its log before its first fetch reports the log end. That is the case with
    /// `acks.durability=fsync`, and after an abort marker or a truncation.
    pub fn needs_sync_before_fetch(&self) -> bool {
        self.needs_sync_before_fetch.load(Ordering::Relaxed)
    }

    /// Returns `min.insync.replicas`.
    pub fn min_in_sync(&self) -> usize {
        self.min_insync_replicas.load(Ordering::Relaxed)
    }

    /// Sets whether replication to out-of-sync replicas is throttled, on the leader's and on the follower's side.
    pub fn set_throttled(&self, sides: [bool; 2]) {
        self.throttled.iter().zip(sides).for_each(|(flag, value)| flag.store(value, Ordering::Relaxed));
    }

    /// Returns whether replication to out-of-sync replicas is throttled on `side`.
    pub fn is_throttled(&self, side: Side) -> bool {
        self.throttled[side as usize].load(Ordering::Relaxed)
    }

    pub fn log_start_offset(&self) -> Offset {
        self.view.log_start_offset()
    }

    pub fn leadership(&self) -> LeadershipState {
        LeadershipState::unpack(self.leadership.load(Ordering::Acquire))
    }

    /// Returns the leader epoch, or -1 if this broker is not the leader.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        let leadership = self.leadership();
        if leadership.leads { leadership.epoch } else { LeaderEpoch::NONE }
    }

    /// Returns the start offset of the epoch in which this broker is the leader.
    pub fn epoch_start(&self) -> Offset {
        Offset(self.epoch_start.load(Ordering::Acquire))
    }

    /// Returns the monotonic time since which no other broker can have been the leader.
    pub fn leader_since(&self) -> Monotonic {
        Monotonic(self.leader_since.load(Ordering::Acquire))
    }

    /// Returns whether the high watermark covers all that earlier leaders committed, which a new leader does not know
    /// at first. Read the high watermark after this call.
    pub fn is_high_watermark_current(&self) -> bool {
        self.view.high_watermark() >= self.epoch_start()
            || self.is_high_watermark_confirmed.load(Ordering::Acquire)
    }

    /// Returns whether the metadata has this replica as offline because its disk is full.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    /// Returns whether this follower had no space for the records of its last fetch.
    pub fn is_starved(&self) -> bool {
        self.is_starved.load(Ordering::Relaxed)
    }

    /// Checks that this broker may serve a client as the leader. `epoch` is the client's leader epoch, or -1 if it has
    /// none.
    ///
    /// Errors: FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER.
    pub fn check_leader_epoch(&self, epoch: LeaderEpoch) -> Result<LeaderEpoch, ErrorCode> {
        self.check_epoch(epoch, Served::ByLeader)
    }

    /// Checks that this replica may serve a client. `epoch` is the client's leader epoch, or -1 if it has none.
    ///
    /// Errors: FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn check_epoch(&self, epoch: LeaderEpoch, served: Served) -> Result<LeaderEpoch, ErrorCode> {
        if self.view.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let leadership = self.leadership();
        let known = leadership.epoch;
        if epoch.is_some() && epoch < known {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if epoch.is_some() && epoch > known {
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        if !known.is_some() || served == Served::ByLeader && !leadership.leads {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(known)
    }

    /// Queues `task` in the shard without waiting for it. The task is dropped if the partition has been removed.
    pub fn submit(&self, task: impl FnOnce(&mut Partition) + Send + 'static) {
        let slot = self.slot;
        self.shard.submit(move |state| {
            if let Some(partition) = state.partition(slot) {
                task(partition);
            }
        });
    }

    /// Queues `task` in the shard and returns its result. Errors: NOT_LEADER_OR_FOLLOWER if the partition has been
    /// removed, or the task's error.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Partition) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let slot = self.slot;
        self.shard.run(move |state| task(state.partition(slot).ok_or(ErrorCode::NotLeaderOrFollower)?)).await
    }

    /// Like [`Self::run`], for threads outside the runtime. Returns `None` if the partition has been removed.
    pub fn run_blocking<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Partition) -> T + Send + 'static,
    ) -> Option<T> {
        let slot = self.slot;
        self.shard.run_blocking(move |state| state.partition(slot).map(task))
    }

    pub(super) fn set_leadership(&self, leadership: LeadershipState) {
        self.leadership.store(leadership.pack(), Ordering::Release);
        self.consumers.notify(Change::Visible);
        self.followers.notify(Change::Urgent);
    }
}

impl Syncable for PartitionHandle {
    fn sync(&self) {
        let job = self.run_blocking(|partition| partition.log.sync_job(SyncKind::Commit));
        // Waiters are notified even if nothing was left to sync.
        let outcome = job.flatten().map(|job| job.run());
        self.submit(|partition| {
            let result = outcome.map_or(Ok(()), |outcome| partition.log.complete_sync(outcome));
            partition.synced(result, clock::steady());
        });
    }
}
