//! A follower's download of the extents of one Fetch response.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ottla_model::NodeId;
use ottla_record::crc::crc32c;
use ottla_replication::{Extent, ObjectRead};
use ottla_store::{Store, StoreError};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::shared::Shared;

/// A download in progress, or its result. Dropping it cancels the reads and frees their memory.
pub struct Download {
    shared: Arc<Shared>,
    task: JoinHandle<Result<Vec<Bytes>, DownloadError>>,
    bytes: usize,
}

/// Why a follower must fetch records directly.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object store did not respond within {0:?}")]
    TimedOut(Duration),
    #[error("the bytes of the object {0} do not have the leader's checksum")]
    Checksum(String),
    #[error("the broker is stopping")]
    Stopping,
}

impl Download {
    /// Starts to download `extents` from the objects of `leader`.
    pub fn start(shared: &Arc<Shared>, leader: NodeId, extents: Vec<Extent>) -> Self {
        let reads = ObjectRead::covering(&extents);
        let bytes = reads.iter().map(|read| (read.bytes.end - read.bytes.start) as usize).sum();
        shared.download_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Not one of the group's tasks, which begin only when the broker has joined its cluster.
        let task = shared.workers.handle().spawn(download(shared.clone(), leader, extents, reads));
        Self { shared: shared.clone(), task, bytes }
    }

    /// Returns the verified bytes of each extent. Cancel safe, but must not be called again after it has returned.
    pub async fn finished(&mut self) -> Result<Vec<Bytes>, DownloadError> {
        (&mut self.task).await.unwrap_or(Err(DownloadError::Stopping))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.download_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

async fn download(
    shared: Arc<Shared>,
    leader: NodeId,
    extents: Vec<Extent>,
    reads: Vec<ObjectRead>,
) -> Result<Vec<Bytes>, DownloadError> {
    let (began, limit) = (Instant::now(), shared.settings().download_timeout);
    let reads: Vec<_> = reads.into_iter().map(|it| read(&shared, leader, &extents, it)).collect();
    let result = timeout(limit, try_join_all(reads)).await.unwrap_or(Err(DownloadError::TimedOut(limit)));
    shared.downloads.lock().add(began.elapsed(), result.is_err());
    let mut runs: Vec<(usize, Bytes)> = result?.into_iter().flatten().collect();
    runs.sort_unstable_by_key(|(index, _)| *index);
    Ok(runs.into_iter().map(|(_, bytes)| bytes).collect())
}

/// Returns the index and the verified bytes of each extent in one range of an object.
async fn read(
    shared: &Shared,
    leader: NodeId,
    extents: &[Extent],
    read: ObjectRead,
) -> Result<Vec<(usize, Bytes)>, DownloadError> {
    // The semaphore is never closed.
    let (key, _slot) = (shared.key(leader, read.object), shared.read_slots.acquire().await);
    let bytes = shared.store.get(&key, Some(read.bytes.clone())).await?;
    let runs = read.extents.iter().map(|&index| {
        let start = (extents[index].bytes().start - read.bytes.start) as usize;
        let run = bytes.get(start..start + extents[index].length as usize);
        let run = run.filter(|run| crc32c(run) == extents[index].crc);
        run.map(|run| (index, bytes.slice_ref(run))).ok_or_else(|| DownloadError::Checksum(key.clone()))
    });
    runs.collect()
}
