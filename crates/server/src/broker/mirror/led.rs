//! A mirror partition in one leader epoch: what its leader knows about the source, and what it reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_metadata::mirrors::{MirrorState, TopicMirror};
use ottla_model::{Backoff, LeaderEpoch, Millis, Offset, ProducerId, Uuid};
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorTransaction};
use ottla_runtime::clock;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use crate::broker::partition::PartitionHandle;

/// The age at which the source's end offset counts as unknown, although no request has failed yet.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// The number of consecutive errors at which they are logged. An election in the source causes fewer.
const LOGGED_AT_ERRORS: u32 = 8;

/// A partition of a mirror topic that this broker leads.
pub struct LedPartition {
    pub handle: Arc<PartitionHandle>,
    pub epoch: LeaderEpoch,
    pub mirror: Arc<TopicMirror>,
    is_retired: AtomicBool,
    status: Mutex<Status>,
}

/// Why a partition is `FAILED`. Its log stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("{address} belongs to cluster {found}, but the mirror's source.cluster.id is {expected}")]
    OtherCluster { address: String, found: String, expected: String },
    #[error("the ids of the source cluster and of this one are too similar to keep their producer ids apart")]
    SimilarClusterIds,
    #[error("the topic was re-created in the source: its id is {found} instead of {expected}; {KEPT}")]
    Recreated { expected: Uuid, found: Uuid },
    #[error("the source has diverged: its batch at offset {0} differs from the local one; {KEPT}")]
    Diverged(Offset),
    #[error(
        "the source has lost records: its log ends at offset {source_end}, and the local one at {end}; {KEPT}"
    )]
    Shorter { source_end: Offset, end: Offset },
    #[error(
        "the mirror was behind for longer than delete.retention.ms ({0} ms), so the source may have dropped \
         tombstones or transaction markers that were not copied; {KEPT}"
    )]
    Stale(i64),
    #[error("the source has message format {magic} at offset {offset}, and only format 2 can be mirrored")]
    OldFormat { magic: i8, offset: Offset },
}

const KEPT: &str = "the local records are kept until `ottla mirrors recover` or `ottla mirrors stop --force`";

/// Why a partition returns to its router.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// It may pass without an operator.
    #[error("{0}")]
    Transient(String),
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
        earlier: Option<&Self>,
    ) -> Arc<Self> {
        // Between two epochs that are not consecutive, the topic may have been in any state.
        let earlier = earlier.filter(|it| (0..=1).contains(&(epoch.0 - it.epoch.0)));
        let mut history = earlier.map(|it| it.status().history.clone()).unwrap_or_default();
        if mirror.state == MirrorState::LogAlignment {
            history = History { skipped_offsets: history.skipped_offsets, ..History::default() };
        }
        let status = Mutex::new(Status { history, ..Status::default() });
        Arc::new(Self { handle, epoch, mirror, is_retired: AtomicBool::new(false), status })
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

    /// Returns whether only a new leader epoch can end the partition's failure.
    pub(super) fn has_failed_for_good(&self) -> bool {
        matches!(self.status().failure, Some(Failure::Stale(_) | Failure::OldFormat { .. }))
    }

    /// Returns the failure that the comparison of the logs has found. Only an equal last batch refutes it.
    pub(super) fn divergence(&self) -> Option<Failure> {
        self.status()
            .failure
            .clone()
            .filter(|it| matches!(it, Failure::Diverged(_) | Failure::Shorter { .. }))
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
    pub(super) fn record(&self, problem: Problem) -> Duration {
        let (is_diverged, partition, mirror) =
            (self.divergence().is_some(), &self.handle.name, &*self.mirror.name);
        let mut status = self.status();
        (status.confirmed_at, status.errors) = (None, status.errors.saturating_add(1));
        match problem {
            // The first evidence stays, because a later failure may be easier to refute.
            Problem::Failed(_) if is_diverged => {}
            Problem::Failed(failure) => {
                if status.failure.is_none() {
                    error!(%partition, mirror, "the mirror partition has failed: {failure}");
                }
                status.failure = Some(failure);
            }
            Problem::Transient(error) => {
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
    pub(super) fn confirm(&self, source_end: Offset, hindrance: Option<String>) {
        let (mut status, now) = (self.status(), clock::now());
        if status.failure.take().is_some() || status.errors >= LOGGED_AT_ERRORS {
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

    /// Appends the markers of `STOPPING`. Returns whether no transaction is open any more.
    pub(super) async fn abort_transactions(self: &Arc<Self>) -> bool {
        let led = self.clone();
        // The list changes inside the shard, so that no report has the step done and the list incomplete.
        let result = self.handle.run(move |partition| {
            let (before, result) = (partition.open_transactions(), partition.abort_open_transactions(led.epoch));
            let (after, mut status) = (partition.open_transactions(), led.status());
            for (producer_id, first_offset) in before.into_iter().filter(|it| !after.contains(it)) {
                info!(partition = %led.handle.name, %producer_id, %first_offset, "aborted a mirrored transaction");
                status.history.aborted.push((producer_id, first_offset));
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
        let is_known = self.mirror.state == MirrorState::Mirroring
            && status.confirmed_at.is_some_and(|at| at.elapsed() <= RESPONSE_AGE_MAX);
        let source_end = history.source_end.filter(|_| is_known);
        // A record's timestamp in the future would pass for a lag near 0.
        let last_written = status.last_timestamp.filter(|at| (Millis(0)..=clock::now()).contains(at));
        let behind_since = history.caught_up_at.or(last_written);
        MirrorPartition {
            is_failed: status.failure.is_some(),
            error: status
                .failure
                .as_ref()
                .map(Failure::to_string)
                .or_else(|| status.error.clone())
                .map(Into::into),
            source_end_offset: source_end.unwrap_or(Offset::NONE).0,
            last_known_source_end_offset: history.source_end.unwrap_or(Offset::NONE).0,
            last_response_time_ms: history.responded_at.unwrap_or(Millis::NONE).0,
            lag_ms: match source_end {
                None => -1,
                Some(end) if offsets.high_watermark >= end.0 => 0,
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
            Ok(MirrorPartition { is_step_done, open_transactions: transactions(&open), ..led.report() })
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
