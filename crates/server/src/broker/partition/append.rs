//! Pending appends to a partition: their acknowledgement requirements, and how their outcome is reported.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use ottla_commit_log::AppendOrigin;
use ottla_model::{ErrorCode, LeaderEpoch, Millis, Monotonic, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::produce::BatchIndexAndErrorMessage;
use ottla_record::validate::{InvalidBatch, ValidBatch};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::verification::TransactionalRequest;

/// The `acks` config of a produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The producer expects no response.
    None,
    /// Acknowledge once the batch is in the leader's log.
    Leader,
    /// Acknowledge once every in-sync replica has the batch.
    All,
}

impl Acks {
    /// Converts the wire value. Returns `None` for a value that Kafka does not define.
    pub fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            -1 => Some(Acks::All),
            _ => None,
        }
    }
}

/// Where an append must be stored before it is acknowledged (`acks.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// In the page cache of the in-sync replicas, as in Apache Kafka.
    PageCache,
    /// On disk.
    Fsync,
}

/// A validated batch that is waiting to be appended, and the recipient of its outcome.
pub struct StagedAppend {
    pub batch: ValidBatch,
    pub acks: Acks,
    /// When to stop waiting for the replicas. [`Millis::MAX`] means no timeout.
    pub deadline: Monotonic,
    pub completion: Completion,
}

/// The recipient of an append's outcome.
pub enum Completion {
    /// One partition of a produce request.
    Produce { ticket: Arc<ProduceTicket>, index: u32 },
    /// A coordinator. If `epoch` is set, the append succeeds only in that leader epoch.
    Coordinator { epoch: Option<LeaderEpoch>, origin: AppendOrigin, on_complete: AppendCallback },
}

/// A callback that receives an append's outcome. It runs inside the shard and must not block.
pub type AppendCallback = Box<dyn FnOnce(AppendOutcome) + Send>;

impl Completion {
    /// Returns whether a leader in `epoch` may accept the append.
    pub fn is_for(&self, epoch: LeaderEpoch) -> bool {
        !matches!(self, Completion::Coordinator { epoch: Some(held), .. } if *held != epoch)
    }

    pub fn is_produce(&self) -> bool {
        matches!(self, Completion::Produce { .. })
    }

    /// Returns the transaction of a produce request that has transactional batches.
    pub fn transaction(&self) -> Option<&TransactionalRequest> {
        match self {
            Completion::Produce { ticket, .. } => ticket.transaction.as_ref(),
            Completion::Coordinator { .. } => None,
        }
    }

    #[inline]
    pub(super) fn succeed(self, appended: Appended) {
        match self {
            Completion::Produce { ticket, index } => ticket.succeed(index, appended),
            Completion::Coordinator { on_complete, .. } => on_complete(appended.into()),
        }
    }

    pub(super) fn fail(self, outcome: AppendOutcome) {
        match self {
            Completion::Produce { ticket, index } => ticket.fail(index, outcome),
            Completion::Coordinator { on_complete, .. } => on_complete(outcome),
        }
    }
}

impl StagedAppend {
    pub fn reject(self, error: ErrorCode) {
        self.completion.fail(AppendOutcome::failed(error));
    }
}

/// The result of appending one partition's batch.
#[derive(Clone, Debug)]
pub struct AppendOutcome {
    pub error: ErrorCode,
    pub base_offset: Offset,
    pub log_append_time: Millis,
    pub log_start_offset: Offset,
    pub message: Option<Str>,
    pub record_errors: Vec<BatchIndexAndErrorMessage>,
}

impl AppendOutcome {
    pub fn failed(error: ErrorCode) -> Self {
        Self {
            error,
            base_offset: Offset::NONE,
            log_append_time: Millis::NONE,
            log_start_offset: Offset::NONE,
            message: None,
            record_errors: Vec::new(),
        }
    }
}

/// The outcome of a successful append, which is cheap to move.
#[derive(Clone, Copy)]
pub struct Appended {
    pub base_offset: Offset,
    pub log_append_time: Millis,
    pub log_start_offset: Offset,
}

impl From<Appended> for AppendOutcome {
    fn from(Appended { base_offset, log_append_time, log_start_offset }: Appended) -> Self {
        Self { base_offset, log_append_time, log_start_offset, ..Self::failed(ErrorCode::None) }
    }
}

impl From<InvalidBatch> for AppendOutcome {
    fn from(invalid: InvalidBatch) -> Self {
        Self {
            message: invalid.message.map(Str::from),
            record_errors: invalid
                .record_errors
                .into_iter()
                .map(|error| BatchIndexAndErrorMessage {
                    batch_index: error.index,
                    batch_index_error_message: error.message.map(Str::from),
                })
                .collect(),
            ..Self::failed(invalid.error)
        }
    }
}

/// The outcomes of one request, filled in by the shards.
pub struct ProduceTicket {
    /// Set if the request has transactional batches.
    transaction: Option<TransactionalRequest>,
    /// The partitions without an outcome, plus one until the ticket is sealed. Counting down publishes an outcome.
    remaining: AtomicU32,
    /// The base offset, log append time and log start offset of each partition.
    offsets: Box<[[AtomicI64; 3]]>,
    /// The outcomes with errors, and their indexes. A success takes no lock.
    failures: Mutex<Vec<(u32, AppendOutcome)>>,
    completed: Arc<Notify>,
}

impl ProduceTicket {
    /// Returns a ticket for `count` partitions that notifies `completed`. It stays incomplete until [`Self::seal`].
    pub fn new(count: usize, transaction: Option<TransactionalRequest>, completed: Arc<Notify>) -> Arc<Self> {
        let (offsets, failures) = ((0..count).map(|_| Default::default()).collect(), Mutex::default());
        Arc::new(Self {
            transaction,
            remaining: AtomicU32::new(count as u32 + 1),
            offsets,
            failures,
            completed,
        })
    }

    /// Records that every partition of the request has been queued or has failed.
    pub fn seal(&self) {
        self.count_down();
    }

    pub fn is_complete(&self) -> bool {
        self.remaining.load(Ordering::Acquire) == 0
    }

    /// Returns whether a partition of a complete ticket has failed.
    pub fn has_failure(&self) -> bool {
        !self.failures.lock().is_empty()
    }

    /// Returns the outcomes at `positions` of a complete ticket. Those of failed partitions have no meaning.
    pub fn appended(&self, positions: Range<usize>) -> impl ExactSizeIterator<Item = Appended> {
        self.offsets[positions].iter().map(|[base_offset, time, log_start]| Appended {
            base_offset: Offset(base_offset.load(Ordering::Relaxed)),
            log_append_time: Millis(time.load(Ordering::Relaxed)),
            log_start_offset: Offset(log_start.load(Ordering::Relaxed)),
        })
    }

    /// Removes and returns the outcomes of a complete ticket, in the order of the request.
    pub fn take_outcomes(&self) -> impl Iterator<Item = AppendOutcome> {
        let mut failures = std::mem::take(&mut *self.failures.lock());
        failures.sort_unstable_by_key(|(index, _)| u32::MAX - index);
        (0..).zip(self.appended(0..self.offsets.len())).map(move |(index, appended)| {
            failures.pop_if(|(failed, _)| *failed == index).map_or(appended.into(), |(_, failure)| failure)
        })
    }

    /// Records an error for the `index`th partition of the request. Each partition has one outcome.
    pub fn fail(&self, index: u32, outcome: AppendOutcome) {
        self.failures.lock().push((index, outcome));
        self.count_down();
    }

    fn succeed(&self, index: u32, appended: Appended) {
        let values = [appended.base_offset.0, appended.log_append_time.0, appended.log_start_offset.0];
        self.offsets[index as usize]
            .iter()
            .zip(values)
            .for_each(|(it, value)| it.store(value, Ordering::Relaxed));
        self.count_down();
    }

    fn count_down(&self) {
        let remaining = self.remaining.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(remaining > 0, "a produce request has more outcomes than partitions");
        if remaining == 1 {
            self.completed.notify_one();
        }
    }
}
