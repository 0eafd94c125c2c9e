//! A fetch's place in the queue of a share-partition, and the acquisition of records when it is the fetch's turn.
//!
//! Fetches get records in arrival order, so a fast member cannot starve the others, and new records wake one fetch
//! instead of all. A fetch that leaves the queue wakes the next one.

use std::ops::Range;
use std::sync::Arc;

use ottla_commit_log::{ReadError, ReadLimit, ReadPlan};
use ottla_delivery::{Acquired, Acquisition, Read};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, Offset};
use ottla_runtime::clock;
use ottla_runtime::log_limit::explained;

use super::led_partition::{LedPartition, WaitingFetch};
use super::schedule::{self, Effort, Places};
use crate::broker::partition::{PartitionHandle, ReadBudget, Waiter};

/// How often one acquisition reads again after finding only aborted records or those of other members.
const READS_MAX: usize = 16;
/// The records of a read that only searches for the next one that is due.
const SEARCH_RECORDS: i64 = 2_000;
/// The size of a read whose timestamps must be examined, unless its first batch is larger.
const EXAMINED_BYTES_MAX: usize = 4 << 20;

/// One fetch's access to one share-partition. It joins the queue on first use, and leaves it when dropped.
pub struct Turn {
    partition: Arc<LedPartition>,
    waiter: Arc<Waiter>,
    min_bytes: usize,
    is_queued: bool,
}

/// Acquired records, and the batches that hold them.
pub struct Delivery {
    pub plan: ReadPlan,
    pub acquired: Vec<Acquired>,
}

/// The next read of a fetch.
struct Wanted {
    handle: Arc<PartitionHandle>,
    offsets: Range<Offset>,
    isolation: ReadLimit,
}

/// The result of one read.
enum Found {
    Batches {
        plan: ReadPlan,
        read: Read,
        places: Places,
    },
    /// The log start offset has just moved.
    Deleted,
    Nothing,
}

impl Wanted {
    /// Reads the batches, as far as a fixed delay allows, and finds their records that are scheduled for later.
    fn read(&self, budget: &mut ReadBudget, effort: &mut Effort) -> Result<Found, ErrorCode> {
        let Self { handle, offsets, isolation } = self;
        let (from, is_scheduled) = (offsets.start, handle.timing() == Timing::Scheduled);
        let limit = handle.delivery_limit().map_err(|error| explained(error.error_code(), error))?;
        if !is_scheduled && from.max(limit.offset) < handle.view().limit(*isolation) {
            budget.await_due(limit.due);
        }
        let run = match from < limit.offset {
            true => handle.read_run(from..offsets.end.min(limit.offset), *isolation, budget),
            false if is_scheduled => {
                handle.read_run(offsets.clone(), *isolation, &budget.within(EXAMINED_BYTES_MAX))
            }
            false => Ok(None),
        };
        let run = match run {
            Ok(Some(run)) => run,
            Ok(None) => return Ok(Found::Nothing),
            Err(ReadError::OffsetOutOfRange { .. }) => return Ok(Found::Deleted),
            Err(error) => return Err(explained(error.error_code(), error)),
        };
        let mut read = Read { from, batches: run.offsets, aborted: run.aborted, not_due: Vec::new() };
        // After a gap in the log, even a read from below the limit can return the batch at it.
        let places = match read.batches.end <= limit.offset {
            true => Some(Places::default()),
            false if is_scheduled => schedule::examine(&run.plan, clock::now(), &mut read, effort)?,
            false => None,
        };
        Ok(places.map_or(Found::Nothing, |places| Found::Batches { plan: run.plan, read, places }))
    }
}

impl Turn {
    pub fn new(partition: Arc<LedPartition>, waiter: Arc<Waiter>, min_bytes: usize) -> Self {
        Self { partition, waiter, min_bytes, is_queued: false }
    }

    /// Returns the size of the batches from the next available record on, up to `min_bytes` and a fixed delay. It
    /// notes in `response` when more are due, and may read the disk.
    ///
    /// Errors: those of [`Self::acquire`].
    pub fn available_bytes(&mut self, response: &mut ReadBudget) -> Result<usize, ErrorCode> {
        let Some(Wanted { handle, offsets, isolation }) = self.wanted(1)? else { return Ok(0) };
        let mut budget = ReadBudget::new(self.min_bytes, self.min_bytes);
        let read = match handle.timing() {
            Timing::Delayed(_) => handle.read_due(offsets.start, isolation, usize::MAX, &mut budget),
            Timing::Immediate | Timing::Scheduled => {
                handle.read(offsets.start, isolation, usize::MAX, &mut budget)
            }
        };
        response.await_due(Some(budget.next_due));
        match read {
            Ok(_) if budget.is_ready() => Ok(self.min_bytes),
            Ok(_) => Ok(budget.found_bytes),
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(0),
            Err(error) => Err(explained(error.error_code(), error)),
        }
    }

    /// Acquires records and charges their batches to `budget`. Without a result, the fetch is woken when it should try
    /// again, unless `budget` has a due time or `effort` needs another thread. It may read from the disk.
    ///
    /// Errors: the cause for which the share-partition is closed, KAFKA_STORAGE_ERROR, CORRUPT_MESSAGE.
    pub fn acquire(
        &mut self,
        request: &Acquisition,
        budget: &mut ReadBudget,
        effort: &mut Effort,
    ) -> Result<Option<Delivery>, ErrorCode> {
        let (mut reads_left, mut search) = (READS_MAX, None);
        while reads_left > 0 {
            let records_max = if search.is_some() { SEARCH_RECORDS } else { request.records_max };
            let Some(wanted) = self.wanted(records_max)? else { return Ok(None) };
            let (mut plan, read, places) = match wanted.read(budget, effort)? {
                Found::Batches { plan, read, places } => (plan, read, places),
                Found::Nothing => return Ok(None),
                Found::Deleted => {
                    reads_left -= 1;
                    continue;
                }
            };
            let acquired = self.partition.update(|inner, moment| {
                let request = search.as_ref().unwrap_or(request);
                inner
                    .state()
                    .map_or_else(Vec::new, |it| it.acquire(moment.now, request, &read, &moment.delivery))
            })?;
            if let Some((first, last)) = acquired.first().zip(acquired.last()) {
                places.narrow(&mut plan, first.offsets.start..last.offsets.end);
                budget.found_bytes += plan.size_bytes;
                wanted.handle.traffic.fetched(plan.size_bytes);
                return Ok(Some(Delivery { plan, acquired }));
            }
            // Where no record was due, a longer read follows that acquires nothing.
            let searches = search.is_none() && !read.not_due.is_empty();
            search = searches.then(|| Acquisition { records_max: 0, ..request.clone() });
            reads_left =
                if effort.is_spent() { 0 } else { reads_left - usize::from(read.not_due.is_empty()) };
        }
        self.waiter.wake();
        Ok(None)
    }

    /// Returns the offsets to read, if the state is loaded, it is this fetch's turn, and the window allows it.
    fn wanted(&mut self, records_max: i64) -> Result<Option<Wanted>, ErrorCode> {
        self.partition.update(|inner, moment| {
            if !std::mem::replace(&mut self.is_queued, true) {
                let (waiter, has_min_bytes) = (self.waiter.clone(), self.min_bytes > 1);
                inner.fetches.push_back(WaitingFetch { waiter, subscription: None, has_min_bytes });
            }
            inner.next_fetches(&moment.handle).find(|next| Arc::ptr_eq(next, &self.waiter))?;
            let (state, log_start) = (inner.state()?, moment.handle.log_start_offset());
            state.skip_deleted(moment.now, log_start);
            let offsets = state.next_fetch(records_max, &moment.delivery)?;
            Some(Wanted { handle: moment.handle.clone(), offsets, isolation: moment.config.isolation })
        })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.is_queued {
            // A closed share-partition has no queue.
            let _ = self.partition.update(|inner, moment| {
                inner.fetches.retain(|fetch| !Arc::ptr_eq(&fetch.waiter, &self.waiter));
                inner.wake_fetches(moment);
            });
        }
    }
}
