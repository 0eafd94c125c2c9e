//! A fetch's place in the queue of a share-partition, and the acquisition of records when it is the fetch's turn.
//!
//! Fetches get records in arrival order, so a fast member cannot starve the others, and new records wake one fetch
//! instead of all. A fetch that leaves the queue wakes the next one.

use std::ops::Range;
use std::sync::Arc;

use ottla_commit_log::{BatchRun, ReadError, ReadLimit, ReadPlan};
use ottla_delivery::{Acquired, Acquisition, Read};
use ottla_metadata::configs::delivery::Timing;
use ottla_model::{ErrorCode, Offset};
use ottla_runtime::clock;
use ottla_runtime::log_limit::explained;

use super::key_reads::KeyRead;
use super::led_partition::{LedPartition, WaitingFetch};
use super::schedule::{self, EXAMINED_BYTES_MAX, Effort, Places, READ_COST_BYTES};
use crate::broker::partition::{PartitionHandle, ReadBudget, Waiter};

/// How often one acquisition reads again after finding only aborted records or those of other members.
const READS_MAX: usize = 16;
/// The records of a read that only searches for the next one that is due, or for keys.
const SEARCH_RECORDS: i64 = 2_000;

/// One fetch's access to one share-partition. It joins the queue on first use, and leaves it when dropped.
pub struct Turn {
    partition: Arc<LedPartition>,
    waiter: Arc<Waiter>,
    min_bytes: usize,
    is_queued: bool,
    /// Whether the fetch has walked the log for keys. It walks on only while no record is deliverable.
    has_walked: bool,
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
    /// The log start offset below which the share-partition has skipped its records.
    log_start: Offset,
    isolation: ReadLimit,
    purpose: Purpose,
}

enum Purpose {
    /// To acquire any of the records, without order.
    Records,
    /// To find their keys.
    Keys,
    /// To acquire these, which are the first of their keys.
    Selected(Vec<Offset>),
}

/// How an acquisition continues after one read in key order.
enum Progress {
    Acquired(Delivery),
    Again,
    Wait,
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

/// The batches of a read, and the offset below which they are due without being examined.
type Run = Result<(BatchRun, Offset), Found>;

impl Wanted {
    /// Finds the batches, as far as a fixed delay allows. Their size is at most that of `limits`.
    fn run(&self, limits: &ReadBudget, budget: &mut ReadBudget) -> Result<Run, ErrorCode> {
        let Self { handle, offsets, isolation, .. } = self;
        let (from, is_scheduled) = (offsets.start, handle.timing() == Timing::Scheduled);
        let limit = handle.delivery_limit().map_err(|error| explained(error.error_code(), error))?;
        if !is_scheduled && from.max(limit.offset) < handle.view().limit(*isolation) {
            budget.await_due(limit.due);
        }
        let run = match from < limit.offset {
            true => handle.read_run(from..offsets.end.min(limit.offset), *isolation, limits),
            false if is_scheduled => {
                handle.read_run(offsets.clone(), *isolation, &limits.within(EXAMINED_BYTES_MAX))
            }
            false => Ok(None),
        };
        match run {
            // After a gap in the log, even a read from below the limit can return the batch at it.
            Ok(Some(run)) if is_scheduled || run.offsets.end <= limit.offset => Ok(Ok((run, limit.offset))),
            Ok(_) => Ok(Err(Found::Nothing)),
            Err(ReadError::OffsetOutOfRange { .. }) if handle.log_start_offset() > self.log_start => {
                Ok(Err(Found::Deleted))
            }
            // The key of a deleted record is unknown. Reading again would not help before that record is complete.
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(Err(Found::Nothing)),
            Err(error) => Err(explained(error.error_code(), error)),
        }
    }

    /// Reads the batches, and finds their records that are scheduled for later.
    fn read(&self, budget: &mut ReadBudget, effort: &mut Effort) -> Result<Found, ErrorCode> {
        let (run, due_end) = match self.run(&{ *budget }, budget)? {
            Ok(run) => run,
            Err(found) => return Ok(found),
        };
        let from = self.offsets.start;
        let mut read = Read { from, batches: run.offsets, aborted: run.aborted, not_due: Vec::new() };
        let places = match read.batches.end <= due_end {
            true => Some(Places::default()),
            false => schedule::examine(&run.plan, clock::now(), &mut read, effort)?,
        };
        Ok(places.map_or(Found::Nothing, |places| Found::Batches { plan: run.plan, read, places }))
    }
}

impl Turn {
    pub fn new(partition: Arc<LedPartition>, waiter: Arc<Waiter>, min_bytes: usize) -> Self {
        Self { partition, waiter, min_bytes, is_queued: false, has_walked: false }
    }

    /// Returns the size of the batches from the next available record on, up to `min_bytes` and a fixed delay. It
    /// notes in `response` when more are due, and may read the disk.
    ///
    /// Errors: those of [`Self::acquire`].
    pub fn available_bytes(&mut self, response: &mut ReadBudget) -> Result<usize, ErrorCode> {
        let Some(Wanted { handle, offsets, isolation, .. }) = self.wanted(1)? else { return Ok(0) };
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
            if !matches!(wanted.purpose, Purpose::Records) {
                match self.step_in_order(&wanted, request, budget, effort)? {
                    Progress::Acquired(delivery) => return Ok(Some(delivery)),
                    Progress::Again => reads_left = if effort.is_spent() { 0 } else { reads_left - 1 },
                    Progress::Wait => return Ok(None),
                }
                continue;
            }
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

    /// Walks the log for keys, or acquires the selected records.
    fn step_in_order(
        &mut self,
        wanted: &Wanted,
        request: &Acquisition,
        budget: &mut ReadBudget,
        effort: &mut Effort,
    ) -> Result<Progress, ErrorCode> {
        let (Wanted { handle, offsets, purpose, .. }, is_walk) =
            (wanted, matches!(wanted.purpose, Purpose::Keys));
        if effort.spend(READ_COST_BYTES).is_none() {
            return Ok(Progress::Wait);
        }
        // A walk that fails or finds nothing must not keep back the records that are already deliverable.
        let is_optional = is_walk && !self.has_walked;
        // The response has only a part of the batches.
        let run = match wanted.run(&ReadBudget::new(0, 4 * EXAMINED_BYTES_MAX), budget) {
            Ok(Ok((run, _))) => run,
            Ok(Err(Found::Deleted)) => return Ok(Progress::Again),
            _ if is_optional => {
                self.has_walked = true;
                return Ok(Progress::Again);
            }
            failed => return failed.map(|_| Progress::Wait),
        };
        let mut read =
            KeyRead::new(&run, offsets.start, &self.partition.batches, handle.timing(), clock::now());
        let Purpose::Selected(selected) = purpose else {
            let walked = read.walk(offsets.end, effort);
            self.partition.update(|inner, moment| {
                inner.state().map(|state| state.add_keys(moment.now, &read.examined, &moment.delivery))
            })?;
            if !is_optional && read.examined.offsets.is_empty() {
                walked?;
            }
            self.has_walked |= !effort.needs_thread();
            return Ok(if effort.needs_thread() { Progress::Wait } else { Progress::Again });
        };
        read.find(selected, budget, effort)?;
        if effort.needs_thread() || read.examined.offsets.is_empty() {
            return Ok(Progress::Wait);
        }
        let acquired = self.partition.update(|inner, moment| {
            let state = inner.state()?;
            Some(state.acquire_ordered(moment.now, request, selected, &read.examined, &moment.delivery))
        })?;
        let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) else {
            return Ok(Progress::Again);
        };
        let plan = read.thin(&acquired);
        budget.found_bytes += plan.size_bytes;
        handle.traffic.fetched(plan.size_bytes);
        Ok(Progress::Acquired(Delivery { plan, acquired }))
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
            state.skip_deleted(moment.now, log_start, &moment.delivery);
            let (config, end) = (&moment.delivery, moment.handle.view().limit(moment.config.isolation));
            let (offsets, purpose) = if config.is_ordered && !config.is_paused {
                let selected = state.select_ordered(records_max, config);
                let walk = match selected.is_empty() {
                    true => state.next_walk(i64::MAX, config),
                    false if self.has_walked => None,
                    false => state.next_walk(records_max, config),
                };
                match walk.filter(|walk| walk.start < end) {
                    Some(walk) => (walk.start..walk.end.min(walk.start + SEARCH_RECORDS), Purpose::Keys),
                    None => (*selected.first()?..*selected.last()? + 1, Purpose::Selected(selected)),
                }
            } else {
                (state.next_fetch(records_max, config)?, Purpose::Records)
            };
            Some(Wanted {
                handle: moment.handle.clone(),
                offsets,
                log_start,
                isolation: moment.config.isolation,
                purpose,
            })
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
