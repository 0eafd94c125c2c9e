//! A mirror partition in one leader epoch: what its leader knows about the source, and what it reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_metadata::configs::mirrors::{MirrorState, TopicMirror};
use ottla_mirroring::evidence::Evidence;
use ottla_mirroring::failure::Failure;
use ottla_model::{Backoff, LeaderEpoch, Millis, Offset, ProducerId, Uuid};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorTransaction};
use ottla_runtime::clock;
use ottla_timers::Timer;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info, warn};

use crate::broker::partition::{MirrorWriteError, PartitionHandle};

/// The age at which the source's end offset counts as unknown, although no request has failed yet.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(5);
/// How long abort markers wait for the list of their transactions to be stored.
const RECORDING_WAIT_MAX: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// The number of consecutive errors at which they are logged. An election in the source causes fewer.
const LOGGED_AT_ERRORS: u32 = 8;

/// A partition of a mirror topic that this broker leads.
pub struct LedPartition {
    pub handle: Arc<PartitionHandle>,
    pub epoch: LeaderEpoch,
    pub mirror: Arc<TopicMirror>,
    elected_at: Millis,
    is_retired: AtomicBool,
    status: Mutex<Status>,
    recorder: UnboundedSender<Unrecorded>,
}

/// A partition with new evidence to store.
pub struct Unrecorded {
    pub led: Arc<LedPartition>,
    attempted: oneshot::Sender<()>,
}

impl Unrecorded {
    /// Reports that the evidence is stored, or that the first attempt has failed.
    pub fn finish(self) {
        let mut status = self.led.status();
        status.unrecorded -= 1;
        status.is_failure_withheld &= status.unrecorded > 0;
        // Most callers do not wait.
        let _ = self.attempted.send(());
    }
}

/// Why a partition returns to its router.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// It may pass without an operator.
    #[error("{0}")]
    Transient(String),
    /// The aligner must compare the earlier batches.
    #[error("the source no longer has the last local batch")]
    Uncompared,
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl Problem {
    pub fn of(cause: impl ToString) -> Self {
        Self::Transient(cause.to_string())
    }
}

/// What a leader has learned. Wall-clock times are for reports and for the comparison with configs.
#[derive(Default)]
pub(super) struct Status {
    failure: Option<Failure>,
    /// Whether the failure is not reported yet, because it is being stored.
    is_failure_withheld: bool,
    /// Whether this leader has found the logs equal after a failure.
    has_refuted: bool,
    /// The number of this partition's entries in the recorder's queue.
    unrecorded: usize,
    pub comparison: Comparison,
    /// Until when the source delays the fetches, and how long that delay is.
    throttle: Option<(Instant, Duration)>,
    error: Option<String>,
    /// The number of problems since the last success.
    errors: u32,
    /// When the source last confirmed `history.source_end`. `None` after a problem.
    confirmed_at: Option<Instant>,
    /// The first id that the source has reported, for a topic without `mirror.source.topic.id`.
    topic_id: Option<Uuid>,
    pub is_aligned: bool,
    /// The largest timestamp of the last local batch.
    pub last_timestamp: Option<Millis>,
    pub history: History,
}

/// The comparison of the earlier batches, for a log whose last one the source no longer has.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Comparison {
    #[default]
    None,
    Needed,
    /// No batch of the log with this end differs from those of the source's leader in this epoch.
    Passed(Offset, LeaderEpoch),
}

/// The part of a [`Status`] that a broker keeps from one leader epoch to its next.
#[derive(Clone, Default)]
pub(super) struct History {
    source_end: Option<Offset>,
    responded_at: Option<Millis>,
    /// When the log last had all records of the source.
    pub caught_up_at: Option<Millis>,
    /// When the copy of an empty log began. No earlier tombstone of the source can matter to it.
    pub began_at: Option<Millis>,
    pub skipped_offsets: i64,
    aborted: Vec<(ProducerId, Offset)>,
}

impl History {
    fn responded(&mut self, source_end: Offset, now: Millis) {
        (self.source_end, self.responded_at) = (Some(source_end), Some(now));
    }
}

impl LedPartition {
    pub(super) fn new(
        handle: Arc<PartitionHandle>,
        epoch: LeaderEpoch,
        mirror: Arc<TopicMirror>,
        (earlier, stored): (Option<&Self>, Evidence),
        recorder: UnboundedSender<Unrecorded>,
    ) -> Arc<Self> {
        // Between two epochs that are not consecutive, the topic may have been in any state.
        let earlier = earlier.filter(|it| (0..=1).contains(&(epoch.0 - it.epoch.0)));
        let mut history = earlier.map(|it| it.status().history.clone()).unwrap_or_default();
        if mirror.state == MirrorState::LogAlignment {
            history = History::default();
        }
        history.skipped_offsets = history.skipped_offsets.max(stored.skipped_offsets);
        add_missing(&mut history.aborted, &stored.aborted);
        // A failure that the controller has not stored yet is as valid as a stored one.
        let unstored = earlier.filter(|it| it.is_following()).and_then(|it| it.status().failure.clone());
        let unstored = unstored.filter(|it| it.is_divergence() && stored.failure.is_none());
        let is_following = matches!(mirror.state, MirrorState::Mirroring | MirrorState::Paused);
        let failure = stored.failure.or(unstored.clone()).filter(|_| is_following);
        let topic_id =
            if let Some(Failure::Recreated { expected, .. }) = failure { Some(expected) } else { None };
        let status = Mutex::new(Status { failure, topic_id, history, ..Status::default() });
        let led = Arc::new(Self {
            handle,
            epoch,
            mirror,
            elected_at: clock::now(),
            is_retired: AtomicBool::new(false),
            status,
            recorder,
        });
        if unstored.is_some() {
            led.store(&mut led.status());
        }
        led
    }

    /// Returns whether the log counts as a prefix of the source's, unless the partition has failed.
    fn is_following(&self) -> bool {
        matches!(self.mirror.state, MirrorState::Mirroring | MirrorState::Paused)
    }

    /// Has the recorder store the partition's evidence. The result completes after its first attempt.
    pub(super) fn store(self: &Arc<Self>, status: &mut Status) -> oneshot::Receiver<()> {
        let (attempted, receiver) = oneshot::channel();
        status.unrecorded +=
            usize::from(self.recorder.send(Unrecorded { led: self.clone(), attempted }).is_ok());
        receiver
    }

    /// Returns what should be stored. An earlier leader may have added to `stored` after this one began.
    pub(super) fn evidence(&self, mut stored: Evidence) -> Evidence {
        let status = self.status();
        if self.is_following() {
            let own = status.failure.clone().filter(Failure::is_stored);
            stored.failure = own.or(stored.failure.filter(|_| !status.has_refuted));
        }
        stored.skipped_offsets = stored.skipped_offsets.max(status.history.skipped_offsets);
        add_missing(&mut stored.aborted, &status.history.aborted);
        stored
    }

    pub(super) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Returns whether the broker still leads this log in this epoch.
    pub(super) fn is_current(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed)
    }

    pub(super) fn needs_source(&self) -> bool {
        matches!(self.mirror.state, MirrorState::LogAlignment | MirrorState::Mirroring)
    }

    pub(super) fn has_enough_replicas(&self) -> bool {
        let replicas = self.handle.replicas.load();
        replicas.in_sync.len() >= self.handle.min_in_sync().min(replicas.all.len())
    }

    /// Returns whether no response of the source can end the partition's failure.
    pub(super) fn has_failed_for_good(&self) -> bool {
        self.status().failure.as_ref().is_some_and(Failure::is_final)
    }

    /// Returns the failure that the comparison of the logs has found. Only an equal last batch refutes it.
    pub(super) fn divergence(&self) -> Option<Failure> {
        self.status().failure.clone().filter(Failure::is_divergence)
    }

    /// Checks the id that the topic has in the source, which is zero before Apache Kafka 2.8.
    pub(super) fn check_topic_id(&self, found: Uuid) -> Result<(), Failure> {
        let mut status = self.status();
        let first = (!found.is_zero()).then(|| *status.topic_id.get_or_insert(found));
        match self.mirror.source_topic_id.or(first) {
            Some(expected) if !found.is_zero() && found != expected => {
                Err(Failure::Recreated { expected, found })
            }
            _ => Ok(()),
        }
    }

    /// Records a problem, and returns the delay before the next attempt.
    pub(super) fn record(self: &Arc<Self>, problem: Problem) -> Duration {
        let (divergence, partition, mirror) = (self.divergence(), &self.handle.name, &*self.mirror.name);
        let mut status = self.status();
        if problem == Problem::Uncompared {
            status.comparison = Comparison::Needed;
            return BACKOFF.pause(status.errors);
        }
        (status.confirmed_at, status.errors) = (None, status.errors.saturating_add(1));
        match problem {
            // A divergence stays, because another failure may be easier to refute.
            Problem::Failed(failure) if divergence.is_some_and(|it| !failure.supersedes(&it)) => {}
            Problem::Failed(failure) => {
                if status.failure.is_none() {
                    error!(%partition, mirror, "the mirror partition has failed: {failure}");
                }
                if failure.is_stored() && status.failure.as_ref() != Some(&failure) && self.is_following() {
                    self.store(&mut status);
                    status.is_failure_withheld |= status.failure.is_none() && status.unrecorded > 0;
                }
                status.failure = Some(failure);
            }
            problem => {
                let error = problem.to_string();
                match status.errors {
                    LOGGED_AT_ERRORS => {
                        warn!(%partition, mirror, "cannot mirror the partition; retrying: {error}")
                    }
                    _ => debug!(%partition, mirror, "cannot mirror the partition; retrying: {error}"),
                }
                status.error = Some(error);
            }
        }
        BACKOFF.pause(status.errors - 1)
    }

    /// Records that the log is a prefix of the source's, which ends at `source_end`. `hindrance` is why it cannot grow.
    pub(super) fn confirm(self: &Arc<Self>, source_end: Offset, hindrance: Option<String>) {
        let (mut status, now) = (self.status(), clock::now());
        let had_failed = status.failure.take().is_some();
        if had_failed {
            status.has_refuted = true;
            self.store(&mut status);
        }
        if had_failed || status.errors >= LOGGED_AT_ERRORS {
            info!(partition = %self.handle.name, mirror = &*self.mirror.name, "mirroring has resumed");
        }
        (status.error, status.errors, status.confirmed_at) = (hindrance, 0, Some(Instant::now()));
        status.history.responded(source_end, now);
        if self.handle.view().log_end_offset() >= source_end {
            status.history.caught_up_at = Some(now);
        }
    }

    /// Records the end of a source that the log may not match.
    pub(super) fn note_source_end(&self, source_end: Offset) {
        self.status().history.responded(source_end, clock::now());
    }

    /// Records that the source delays the next fetch, because the mirror's user has exceeded a quota.
    pub(super) fn note_throttle(&self, delay: Duration) {
        self.status().throttle = Some((Instant::now() + delay, delay));
    }

    /// Appends the markers of `STOPPING`. Returns whether no transaction is open any more.
    pub(super) async fn abort_transactions(self: &Arc<Self>) -> bool {
        // Once the markers are written, no later leader could tell them from the source's.
        let open = self.handle.run(|partition| Ok(partition.open_transactions())).await.unwrap_or_default();
        if !open.is_empty() {
            let attempted = {
                let mut status = self.status();
                add_missing(&mut status.history.aborted, &open);
                self.store(&mut status)
            };
            // A failover must not depend on the list.
            let _ = timeout(RECORDING_WAIT_MAX, attempted).await;
        }
        let led = self.clone();
        let result = self.handle.run(move |partition| {
            let (before, result) = (partition.open_transactions(), partition.abort_open_transactions(led.epoch));
            let (after, mut status) = (partition.open_transactions(), led.status());
            for (producer_id, first_offset) in before.into_iter().filter(|it| !after.contains(it)) {
                info!(partition = %led.handle.name, %producer_id, %first_offset, "aborted a mirrored transaction");
            }
            status.error = result.err().map(|error| format!("cannot abort the open transactions: {error}"));
            Ok(status.error.is_none())
        });
        result.await.unwrap_or(false)
    }

    /// Returns the report without the fields that only the partition's shard knows.
    pub fn report(&self) -> MirrorPartition {
        let (status, offsets) = (self.status(), offsets_of(&self.handle, self.epoch));
        let history = &status.history;
        let is_recent = |at: Instant| at.elapsed() <= Timer::MirrorResponseAge.or(RESPONSE_AGE_MAX);
        let throttle = status.throttle.filter(|(until, _)| is_recent(*until)).map(|(_, delay)| {
            format!("the source throttles the mirror's user for {} ms, because of a quota", delay.as_millis())
        });
        // A source that throttles still responds, so its last end offset stays the best that is known.
        let confirmed_at = status.confirmed_at.filter(|at| is_recent(*at) || throttle.is_some());
        let source_end = history
            .source_end
            .filter(|_| self.mirror.state == MirrorState::Mirroring && confirmed_at.is_some());
        let failure = status.failure.as_ref().filter(|_| !status.is_failure_withheld);
        // A record's timestamp in the future would pass for a lag near 0.
        let last_written = status.last_timestamp.filter(|at| (Millis(0)..=clock::now()).contains(at));
        let empty_since = (offsets.log_start_offset == offsets.log_end_offset).then_some(self.elected_at);
        let behind_since = history.caught_up_at.or(last_written).or(empty_since);
        MirrorPartition {
            is_failed: failure.is_some(),
            error: failure
                .map(Failure::to_string)
                .or_else(|| status.error.clone())
                .or(throttle)
                .map(Into::into),
            source_end_offset: source_end.unwrap_or(Offset::NONE).0,
            last_known_source_end_offset: history.source_end.unwrap_or(Offset::NONE).0,
            last_response_time_ms: history.responded_at.unwrap_or(Millis::NONE).0,
            lag_ms: match source_end {
                None => -1,
                Some(end) if offsets.high_watermark >= end.0 && confirmed_at.is_some_and(is_recent) => 0,
                Some(_) => behind_since.map_or(-1, |since| (clock::now() - since).max(1)),
            },
            skipped_offsets: history.skipped_offsets,
            aborted_transactions: transactions(&history.aborted),
            ..offsets
        }
    }

    /// Returns the complete report, or `None` if the partition has been removed.
    pub async fn describe(self: &Arc<Self>) -> Option<MirrorPartition> {
        let led = self.clone();
        let described = self.handle.run(move |partition| {
            let open = partition.open_transactions();
            let has_finished = match led.mirror.state {
                MirrorState::LogAlignment => led.status().is_aligned,
                MirrorState::Stopping => open.is_empty(),
                _ => false,
            };
            let is_step_done = has_finished && partition.is_replicated(led.epoch);
            let mut report =
                MirrorPartition { is_step_done, open_transactions: transactions(&open), ..led.report() };
            if has_finished && !is_step_done && !led.has_enough_replicas() {
                let cause = MirrorWriteError::NotEnoughReplicas;
                report.error = Some(format!("the end of the log cannot be committed: {cause}").into());
            }
            Ok(report)
        });
        described.await.ok()
    }
}

/// Returns a report that has only the local offsets.
pub fn offsets_of(handle: &PartitionHandle, epoch: LeaderEpoch) -> MirrorPartition {
    let view = handle.view();
    MirrorPartition {
        partition_index: handle.name.partition,
        leader_epoch: epoch.0,
        log_start_offset: view.log_start_offset().0,
        last_stable_offset: view.last_stable_offset().0,
        high_watermark: view.high_watermark().0,
        log_end_offset: view.log_end_offset().0,
        ..Default::default()
    }
}

fn add_missing(known: &mut Vec<(ProducerId, Offset)>, more: &[(ProducerId, Offset)]) {
    known.extend(more);
    known.sort_unstable_by_key(|(id, first)| (*first, *id));
    known.dedup();
}

fn transactions(all: &[(ProducerId, Offset)]) -> Vec<MirrorTransaction> {
    all.iter().map(|(id, first)| MirrorTransaction { producer_id: id.0, first_offset: first.0 }).collect()
}

/// The queue of a router's partitions, each with the time of its next attempt.
#[derive(Clone)]
pub struct Returns(pub UnboundedSender<(Instant, Arc<LedPartition>)>);

impl Returns {
    pub fn add(&self, led: Arc<LedPartition>, delay: Duration) {
        // If the router has ended, its successor has the partition.
        let _ = self.0.send((Instant::now() + delay, led));
    }

    pub fn retry(&self, led: Arc<LedPartition>, problem: Problem) {
        if led.is_current() {
            let delay = led.record(problem);
            self.add(led, delay);
        }
    }
}
