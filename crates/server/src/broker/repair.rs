//! Repairs the damaged ranges of this broker's logs from the page cache, the other replicas and the tier.
//!
//! One task repairs one segment at a time, led partitions first. It sleeps until a log reports damage. Meanwhile a
//! replica keeps its role, and is a source for its other batches. `ottla_replication::repair` has the rules. The same
//! task replaces the logs that may have missed tombstones.

mod attempt;
mod rewrite;
mod sources;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use ottla_commit_log::{Damage, DamageWatcher, Doubt, Loss, Outdated};
use ottla_model::{Millis, Offset, Uuid};
use ottla_replication::repair::{Consent, Source};
use ottla_rpc::RpcNetwork;
use ottla_runtime::clock;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep_until};

use self::attempt::Attempt;
use super::context::BrokerContext;
use super::leadership::{LeadershipListener, ReplicaRole};
use super::log_dirs::LogDirs;
use super::partition::{PartitionHandle, Partitions};
use super::peers::{PeerClient, REPAIR};
use ottla_coordinator::ImageUpdate;

/// The pause before a failed repair is tried again. It doubles from the first value to the second.
const RETRY_INTERVALS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(10)];
/// How long a source may take for one read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A log directory fails when this many of its segments have unreadable ranges.
const UNREADABLE_SEGMENTS_MAX: usize = 16;

/// The repairs of one broker.
pub struct Repairs {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    peers: PeerClient,
    signals: Arc<RepairSignals>,
    /// Held during an attempt.
    turn: Mutex<Blockers>,
    pub counts: RepairCounts,
    /// Set only by the simulator.
    #[cfg(feature = "planted-bugs")]
    pub planted_bug: std::sync::OnceLock<RepairBug>,
}

/// A planted bug of the simulator.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairBug {
    /// A compacted range gets the batches that one source has for its offsets.
    SpliceCompacted,
    /// The leader epochs of a replica outside the ISR are not compared.
    AcceptDiverged,
}

/// For each partition and source, the offset at which the last copy of a prefix failed. The next one checks it first.
type Blockers = BTreeMap<(Uuid, i32, Source), Offset>;

/// The repaired ranges, by the source of their first batch.
#[derive(Default)]
pub struct RepairCounts {
    pub local: AtomicU64,
    pub replica: AtomicU64,
    pub tier: AtomicU64,
    /// The same ranges, indexed by [`RepairMethod`].
    pub by_method: [AtomicU64; RepairMethod::ALL.len()],
}

/// How a range has been repaired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RepairMethod {
    PageCache,
    /// It needed no batch, or only the leader epoch that the log has recorded.
    Rewrite,
    Splice,
    /// A splice of offsets for which the log had no bytes.
    GapFill,
    /// It is compacted, and the sources had the very batches.
    SameBatches,
    PrefixCopy,
}

impl RepairMethod {
    pub const ALL: [Self; 6] =
        [Self::PageCache, Self::Rewrite, Self::Splice, Self::GapFill, Self::SameBatches, Self::PrefixCopy];
}

/// The events that start attempts.
#[derive(Default, Debug)]
pub struct RepairSignals {
    found: Notify,
    brokers_changed: Notify,
}

/// The result of [`Repairs::accept_loss`].
#[derive(Default)]
pub struct LossOutcome {
    pub losses: Vec<Loss>,
    pub keys_can_return: bool,
    /// The transactions that kept offsets from being given up, because their outcomes would have to be guessed.
    pub doubts: Vec<Doubt>,
}

#[derive(Debug)]
struct Watcher(Arc<RepairSignals>);

impl DamageWatcher for Watcher {
    fn now(&self) -> Millis {
        clock::now()
    }

    fn wake(&self) {
        self.0.found.notify_one();
    }
}

impl LeadershipListener for RepairSignals {
    fn on_role(self: Arc<Self>, _: &Arc<PartitionHandle>, _: ReplicaRole) {}

    fn on_image(&self, update: &ImageUpdate<'_>) {
        if !update.changes.brokers.is_empty() {
            self.brokers_changed.notify_one();
        }
    }
}

impl RepairSignals {
    /// Returns the receiver of the logs' findings.
    pub fn watcher(self: &Arc<Self>) -> impl DamageWatcher + 'static {
        Watcher(self.clone())
    }
}

impl Repairs {
    pub fn new(
        broker: Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        partitions: Arc<Partitions>,
        log_dirs: Arc<LogDirs>,
        signals: Arc<RepairSignals>,
    ) -> Arc<Self> {
        let peers =
            PeerClient::new(&broker, network, format!("broker-{}-{REPAIR}", broker.node_id), READ_TIMEOUT);
        Arc::new(Self {
            broker,
            partitions,
            log_dirs,
            peers,
            signals,
            turn: Mutex::default(),
            counts: RepairCounts::default(),
            #[cfg(feature = "planted-bugs")]
            planted_bug: Default::default(),
        })
    }

    pub fn signals(&self) -> &Arc<RepairSignals> {
        &self.signals
    }

    /// Repairs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let ([shortest, longest], mut retry_at) = (RETRY_INTERVALS, Instant::now());
        let mut interval = shortest;
        loop {
            let is_retry = Instant::now() >= retry_at;
            for (handle, base_offset) in self.damaged_segments(|damage| is_retry || damage.is_due()) {
                self.attempt(&handle, base_offset, None, &mut LossOutcome::default()).await;
            }
            let outdated = self.outdated_logs();
            for (handle, _) in outdated.iter().filter(|(_, it)| is_retry || it.cause.is_none()) {
                self.refresh(handle).await;
                // A damaged range is more urgent.
                for (handle, base_offset) in self.damaged_segments(Damage::is_due) {
                    self.attempt(&handle, base_offset, None, &mut LossOutcome::default()).await;
                }
            }
            if is_retry {
                (retry_at, interval) = (Instant::now() + interval, longest.min(2 * interval));
            }
            // A log that has reported damage may not be in the partition table yet.
            let dirs = self.log_dirs.online().filter(|it| !it.dir.findings().is_empty());
            let has_work = !outdated.is_empty()
                || dirs.flat_map(|it| it.dir.views()).any(|log| !log.is_metadata_log() && log.needs_repair());
            if !has_work {
                self.turn.lock().await.clear();
            }
            tokio::select! {
                biased;
                () = self.signals.found.notified() => (retry_at, interval) = (retry_at.min(Instant::now() + shortest), shortest),
                () = self.signals.brokers_changed.notified(), if has_work => (retry_at, interval) = (Instant::now(), shortest),
                () = sleep_until(retry_at), if has_work => {}
            }
        }
    }

    /// Tries all sources of a replica's damaged ranges once more, and gives up what `consent` covers.
    pub async fn accept_loss(&self, handle: &Arc<PartitionHandle>, consent: &Consent) -> LossOutcome {
        let mut outcome = LossOutcome::default();
        for segment in handle.view().damage() {
            self.attempt(handle, segment.base_offset, Some(consent), &mut outcome).await;
        }
        outcome
    }

    async fn attempt(
        &self,
        handle: &Arc<PartitionHandle>,
        base_offset: Offset,
        consent: Option<&Consent>,
        outcome: &mut LossOutcome,
    ) {
        let mut blockers = self.turn.lock().await;
        if let Some(dir) = self.log_dirs.by_id(handle.dir_id).filter(|_| !handle.view().is_offline()) {
            Box::pin(Attempt::new(self, handle, &dir.dir, consent, &mut blockers).run(base_offset, outcome))
                .await;
            handle.wake_readers();
        }
    }

    async fn refresh(&self, handle: &Arc<PartitionHandle>) {
        let mut blockers = self.turn.lock().await;
        if let Some(dir) = self.log_dirs.by_id(handle.dir_id) {
            Box::pin(Attempt::new(self, handle, &dir.dir, None, &mut blockers).refresh()).await;
        }
    }

    /// Returns the logs whose refresh is due.
    fn outdated_logs(&self) -> Vec<(Arc<PartitionHandle>, Outdated)> {
        let table = self.partitions.table();
        let followers = table.partitions().filter(|it| !it.view().is_offline() && !it.leadership().leads);
        followers.filter_map(|it| Some((it.clone(), it.view().outdated().filter(|it| it.is_due)?))).collect()
    }

    /// Returns the segments with a range that `is_wanted`, and fails the directories that have too many unreadable
    /// ones.
    fn damaged_segments(&self, is_wanted: impl Fn(&Damage) -> bool) -> Vec<(Arc<PartitionHandle>, Offset)> {
        let (table, mut damaged) = (self.partitions.table(), Vec::new());
        for dir in self.log_dirs.online().filter(|it| !it.dir.findings().is_empty()) {
            let mut unreadable = 0;
            for handle in table.partitions().filter(|handle| handle.dir_id == dir.id) {
                unreadable += handle.view().unreadable_segments();
                let wanted = handle.view().damage().into_iter().filter(|it| it.ranges.iter().any(&is_wanted));
                damaged.extend(wanted.map(|segment| (handle.clone(), segment.base_offset)));
            }
            if unreadable >= UNREADABLE_SEGMENTS_MAX {
                self.log_dirs
                    .fail(dir.id, &format_args!("{unreadable} of its segments have unreadable ranges"));
            }
        }
        damaged.sort_by_cached_key(|(handle, base_offset)| {
            (!handle.leadership().leads, handle.name.clone(), *base_offset)
        });
        damaged
    }
}
