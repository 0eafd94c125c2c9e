//! The part of the read path for offsets that are only in the tier. It never waits for the store.

use std::ops::Range;
use std::sync::Arc;

use ottla_commit_log::{BatchRun, ReadError, ReadLimit};
use ottla_model::{Millis, Offset};
use ottla_remote_log::{RemoteLog, RemoteRead, RemoteStorage};
use ottla_runtime::loops;
use tokio::sync::Notify;

use super::read::{Read, ReadBudget};
use super::replica::PartitionHandle;
use super::waiters::Change;

impl PartitionHandle {
    /// Lets reads reach the tier. Returns the remote log, and the signal with which it requests newer metadata.
    pub fn attach_tier(self: &Arc<Self>, storage: &Arc<RemoteStorage>) -> (Arc<RemoteLog>, Arc<Notify>) {
        let attach = || {
            let (handle, refresh) = (Arc::downgrade(self), Arc::new(Notify::new()));
            let wake = move || handle.upgrade().iter().for_each(|it| it.consumers.notify(Change::Visible));
            let requested = refresh.clone();
            let remote =
                RemoteLog::new(storage.clone(), self.view.clone(), wake, move || requested.notify_one());
            (Arc::new(remote), refresh)
        };
        self.tier.get_or_init(attach).clone()
    }

    /// Returns the remote log, if the partition is tiered and this broker has a store.
    pub fn remote(&self) -> Option<&Arc<RemoteLog>> {
        self.tier.get().map(|(remote, _)| remote).filter(|_| self.view.is_tiered())
    }

    fn remote_or_error(&self) -> Result<&Arc<RemoteLog>, ReadError> {
        self.remote()
            .ok_or_else(|| ReadError::Remote("this broker is not configured for tiered storage".into()))
    }

    /// Completes `read`, which has no records, for an offset below the first local segment.
    #[cold]
    pub(super) fn read_tier(
        &self,
        mut read: Read,
        (offset, limit): (Offset, ReadLimit),
        max_bytes: usize,
        budget: &mut ReadBudget,
    ) -> Result<Read, ReadError> {
        if limit == ReadLimit::LogEnd {
            // A follower starts from the tier itself.
            return Err(ReadError::NotLocal { offset });
        }
        match self.remote_or_error()?.read(
            offset,
            limit,
            budget.room().min(max_bytes),
            budget.first_batch(),
        )? {
            RemoteRead::Ready((records, aborted)) => {
                budget.found_bytes += records.found_bytes;
                budget.is_urgent |= !budget.is_ready();
                budget.is_cut = true;
                (read.records, read.aborted) = (records, read.aborted.map(|_| aborted));
            }
            RemoteRead::Pending => budget.awaits_records = true,
            RemoteRead::Local(offset) => return self.read(offset, limit, max_bytes, budget),
        }
        Ok(read)
    }

    /// As [`Self::read_tier`], for [`Self::read_run`].
    #[cold]
    pub(super) fn read_tier_run(
        &self,
        wanted: Range<Offset>,
        limit: ReadLimit,
        budget: &ReadBudget,
    ) -> Result<Option<BatchRun>, ReadError> {
        match self.remote_or_error()?.read_run(wanted.clone(), limit, budget.room())? {
            RemoteRead::Ready(run) => Ok(Some(run)),
            RemoteRead::Pending => Ok(None),
            RemoteRead::Local(offset) => self.read_run(offset..wanted.end.max(offset + 1), limit, budget),
        }
    }

    /// As [`Self::find_timestamp`], from the log start offset on, also in the tier. It waits for as long as the store
    /// is unavailable.
    pub async fn find_timestamp_with_tier(
        &self,
        timestamp: Millis,
    ) -> Result<Option<(Millis, Offset)>, ReadError> {
        if self.remote().is_none() && self.view.local_start_offset() == self.log_start_offset() {
            return Ok(loops::run_long_here(|| self.find_timestamp(Some(timestamp)))?);
        }
        self.remote_or_error()?.find_timestamp(timestamp).await
    }
}
