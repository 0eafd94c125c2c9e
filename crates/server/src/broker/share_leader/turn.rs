//! A fetch's place in the queue of a share-partition, and the acquisition of records when it is the fetch's turn.
//!
//! Fetches get records in arrival order, so a fast member cannot starve the others, and new records wake one fetch
//! instead of all. A fetch that leaves the queue wakes the next one.

use std::ops::Range;
use std::sync::Arc;

use ottla_commit_log::{ReadError, ReadLimit, ReadPlan};
use ottla_delivery::{Acquired, Acquisition, Read};
use ottla_model::{ErrorCode, Offset};

use super::led_partition::{LedPartition, WaitingFetch};
use crate::broker::partition::{PartitionHandle, ReadBudget, Waiter};

/// How often one acquisition reads again after finding only aborted records, before it lets other tasks run.
const READS_MAX: usize = 16;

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

impl Turn {
    pub fn new(partition: Arc<LedPartition>, waiter: Arc<Waiter>, min_bytes: usize) -> Self {
        Self { partition, waiter, min_bytes, is_queued: false }
    }

    /// Returns the size of the batches from the next available record on, up to `min_bytes`. It may read the disk.
    ///
    /// Errors: those of [`Self::acquire`].
    pub fn available_bytes(&mut self) -> Result<usize, ErrorCode> {
        let Some(Wanted { handle, offsets, isolation }) = self.wanted(1)? else { return Ok(0) };
        let mut budget = ReadBudget::new(self.min_bytes, self.min_bytes);
        match handle.read(offsets.start, isolation, usize::MAX, &mut budget) {
            Ok(_) if budget.is_ready() => Ok(self.min_bytes),
            Ok(_) => Ok(budget.found_bytes),
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(0),
            Err(error) => Err(error.error_code()),
        }
    }

    /// Acquires records and charges their batches to `budget`. Without a result, the fetch is woken when it should try
    /// again. It may read from the disk.
    ///
    /// Errors: the cause for which the share-partition is closed, KAFKA_STORAGE_ERROR, CORRUPT_MESSAGE.
    pub fn acquire(
        &mut self,
        request: &Acquisition,
        budget: &mut ReadBudget,
    ) -> Result<Option<Delivery>, ErrorCode> {
        for _ in 0..READS_MAX {
            let Some(Wanted { handle, offsets, isolation }) = self.wanted(request.records_max)? else {
                return Ok(None);
            };
            let from = offsets.start;
            let run = match handle.read_run(offsets, isolation, budget) {
                Ok(Some(run)) => run,
                Ok(None) => return Ok(None),
                // The log start offset has just moved.
                Err(ReadError::OffsetOutOfRange { .. }) => continue,
                Err(error) => return Err(error.error_code()),
            };
            let read = Read { from, batches: run.offsets, aborted: run.aborted };
            let acquired = self.partition.update(|inner, moment| {
                inner.state().map(|state| state.acquire(moment.now, request, &read, &moment.config.delivery))
            })?;
            if let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) {
                budget.found_bytes += run.plan.size_bytes;
                handle.traffic.fetched(run.plan.size_bytes);
                return Ok(Some(Delivery { plan: run.plan, acquired }));
            }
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
            let offsets = state.next_fetch(records_max, &moment.config.delivery)?;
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
