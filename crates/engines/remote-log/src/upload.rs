//! The upload of a local segment, which is read and verified in the same pass.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_commit_log::ExportedSegment;
use ottla_commit_log::checkpoint::format_epochs;
use ottla_model::{Backoff, LeaderEpoch, Millis, NodeId, Uuid};
use ottla_runtime::loops;
use ottla_store::{BoxFuture, Store, StoreError, StoreErrorKind};
use ottla_tier::{IndexRanges, Manifest, PartitionId, RemoteSegment, SegmentObject};
use thiserror::Error;
use tokio::time::sleep;

use crate::storage::RemoteStorage;

/// The repetitions of a failed write of the indexes or the manifest, which take about 13 s together.
const RETRIES_MAX: usize = 7;
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// Why a segment was not uploaded. Its manifest is written last, so nothing takes its objects for complete.
#[derive(Debug, Error)]
pub enum UploadError {
    /// An attempt with a new export may succeed.
    #[error(transparent)]
    Store(StoreError),
    /// The segment is damaged or cannot be read.
    #[error("{0}")]
    Local(String),
    /// The next export has another description.
    #[error("the segment's largest timestamp differs from that in its time index")]
    Misdescribed,
}

impl From<StoreError> for UploadError {
    fn from(error: StoreError) -> Self {
        if error.kind == StoreErrorKind::Source { Self::Local(error.cause) } else { Self::Store(error) }
    }
}

impl RemoteStorage {
    /// Writes the three objects of a segment.
    pub async fn upload(
        self: &Arc<Self>,
        segment: &RemoteSegment,
        local: ExportedSegment,
    ) -> Result<(), UploadError> {
        assert_eq!(
            segment.start..segment.end,
            local.offsets,
            "invariant: a manifest describes the uploaded file"
        );
        let (keys, local) = (self.keys(segment), Arc::new(local));
        // The store requests the parts in order, and each of them once.
        let parts = |positions: Range<u64>| -> BoxFuture<'static, Result<Bytes, String>> {
            let (storage, local, len) = (self.clone(), local.clone(), positions.end - positions.start);
            Box::pin(async move {
                storage.copies.admit(len).await;
                let read =
                    loops::run_long(move || storage.buffers.fill(len as usize, |part| local.read_next(part)));
                read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
            })
        };
        self.store.put_parts(&keys.of(SegmentObject::Log), local.size_bytes, &parts).await?;
        let built = local.finish().map_err(|error| UploadError::Local(error.to_string()))?;
        let (built, epochs) = (built.ok_or(UploadError::Misdescribed)?, format_epochs(&local.epochs));
        let indexes: [&[u8]; 5] = [
            &built.offset_index,
            &built.time_index,
            &local.producer_snapshot,
            epochs.as_bytes(),
            &local.txn_index,
        ];
        self.put_patiently(&keys.of(SegmentObject::Indexes), indexes.concat().into()).await?;
        let ranges = IndexRanges::consecutive(indexes.map(<[u8]>::len));
        let manifest = Manifest::encode(segment, self.config.chunk_bytes, &ranges);
        Ok(self.put_patiently(&keys.of(SegmentObject::Manifest), manifest.into()).await?)
    }

    /// Writes one of the small objects, and repeats that for a while, so that the segment need not be sent again.
    async fn put_patiently(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let mut pauses = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX).pauses();
        for _ in 0..RETRIES_MAX {
            match self.store.put(key, bytes.clone()).await {
                Err(error) if error.kind == StoreErrorKind::Unavailable => {
                    sleep(pauses.after_failure()).await
                }
                outcome => return outcome,
            }
        }
        self.store.put(key, bytes).await
    }
}

/// Returns the metadata for the copy `id` of a local segment.
pub fn describe(
    local: &ExportedSegment,
    id: Uuid,
    (topic, partition): (Arc<str>, PartitionId),
    broker: NodeId,
    now: Millis,
) -> RemoteSegment {
    let Range { start, end } = local.offsets;
    let first = local.epochs.partition_point(|it| it.start_offset <= start).max(1) - 1;
    let mut epochs: Vec<_> =
        local.epochs[first..].iter().map(|it| (it.epoch, it.start_offset.max(start))).collect();
    if epochs.is_empty() {
        // Kafka rejects a segment without epochs.
        epochs.push((LeaderEpoch::NONE, start));
    }
    RemoteSegment {
        id,
        topic,
        partition,
        start,
        end,
        broker,
        max_timestamp: local.max_timestamp,
        copied_at: now,
        epochs,
        size_bytes: local.size_bytes as u32,
        is_txn_index_empty: local.txn_index.is_empty(),
        custom_metadata: None,
    }
}
