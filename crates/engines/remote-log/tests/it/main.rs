//! Reads of a real log through a store in memory. The clock is paused, so delays are exact and take no time.

mod damage;
mod reads;

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{
    AbortedTxn, FileCache, FirstBatch, Log, LogConfig, LogContext, LogDir, ReadError, ReadLimit, SimDisk,
    SyncKind, TailBudget, Tiering,
};
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset, TopicPartition, Uuid};
use ottla_record::{Batch, BatchBuilder, Batches};
use ottla_remote_log::{RemoteConfig, RemoteLog, RemoteRead, RemoteStorage, describe};
use ottla_store::{Fault, MemoryStore};
use ottla_tier::{CatalogEntry, LocalLog, PartitionId, SegmentState, Tier};
use tokio::runtime::Handle;
use tokio::sync::Notify;

const NOW: Millis = Millis(1_000_000);
const PARTITION: PartitionId = PartitionId { topic_id: Uuid::from_u128(9 << 80), index: 0 };

/// A log whose closed segments are only in the store.
struct Fixture {
    log: Log,
    store: Arc<MemoryStore>,
    tier: Arc<Tier>,
}

/// One reader, with caches of its own.
struct Reader {
    storage: Arc<RemoteStorage>,
    remote: RemoteLog,
    woken: Arc<Notify>,
}

/// Returns a batch whose records have their offsets as timestamps.
fn batch(base_offset: i64, count: i64, value_bytes: usize) -> Batch {
    let mut builder = BatchBuilder::default().base_offset(Offset(base_offset)).leader_epoch(LeaderEpoch(0));
    (base_offset..base_offset + count)
        .for_each(|it| builder.append(Millis(it), None, Some(&vec![it as u8; value_bytes])));
    Batch::parse(&builder.build()).unwrap()
}

fn storage(store: &Arc<MemoryStore>, cache_bytes: usize) -> Arc<RemoteStorage> {
    RemoteStorage::new(
        store.clone(),
        RemoteConfig { prefix: "p/".into(), chunk_bytes: 4096, cache_bytes },
        &Handle::current(),
    )
}

impl Fixture {
    async fn new(batches: &[Batch], segment_bytes: u32, index_interval_bytes: u32) -> Self {
        let context =
            LogContext { files: FileCache::new(Arc::new(SimDisk::new()), 100), tails: TailBudget::new(0) };
        let tiering = Some(Tiering::Copying { local_retention_ms: -1, local_retention_bytes: 1 });
        let config = LogConfig { tiering, segment_bytes, index_interval_bytes, ..LogConfig::default() };
        let dir = LogDir::open(context, "/data").unwrap();
        let mut log = dir.create_log(&TopicPartition::new("t", 0), PARTITION.topic_id, config, NOW).unwrap();
        log.append_as_follower(batches.to_vec(), NOW).unwrap();
        log.set_high_watermark(log.log_end_offset());
        let synced = log.sync_job(SyncKind::Checkpoint).unwrap().run();
        log.complete_sync(synced).unwrap();
        let (store, mut catalog, mut offset) = (MemoryStore::new(), Vec::new(), Offset::ZERO);
        while let Some(job) = log.export_job(offset, NOW) {
            let (local, id) = (job.run().unwrap(), Uuid::from_u128((offset.0 as u128 + 1) << 64));
            let segment = Arc::new(describe(&local, id, ("t".into(), PARTITION), NodeId(1), NOW));
            storage(&store, 0).upload(&segment, local).await.unwrap();
            offset = segment.end;
            catalog.push(CatalogEntry { segment, state: SegmentState::CopyFinished });
        }
        log.set_tiered_offset(offset);
        log.apply_retention(NOW).unwrap();
        assert_eq!(log.local_start_offset(), offset);
        let (segments, log_end, epochs) =
            (log.segment_sizes(), log.log_end_offset(), vec![(LeaderEpoch(0), Offset::ZERO)]);
        let tier =
            Arc::new(Tier::new(&catalog, &LocalLog { log_start: Offset::ZERO, segments, log_end, epochs }));
        Self { log, store, tier }
    }

    fn reader(&self, cache_bytes: usize) -> Reader {
        self.reader_of(&storage(&self.store, cache_bytes))
    }

    fn reader_of(&self, storage: &Arc<RemoteStorage>) -> Reader {
        let woken = Arc::new(Notify::new());
        let wake = woken.clone();
        let remote = RemoteLog::new(storage.clone(), self.log.view(), move || wake.notify_one(), || ());
        remote.set_tier(Some(self.tier.clone()));
        Reader { storage: storage.clone(), remote, woken }
    }

    fn delay(&self, delay: Duration) {
        self.store.set_faults(move |_, _| Fault { delay, ..Fault::default() });
    }

    /// Returns those of `batches` that are in the store.
    fn tiered<'a>(&self, batches: &'a [Batch]) -> &'a [Batch] {
        &batches[..batches.partition_point(|it| it.header.base_offset < self.log.local_start_offset())]
    }
}

impl Reader {
    /// Waits for the batches at `offset`, as a fetch does. Returns none at the local start.
    async fn fetch(
        &self,
        offset: Offset,
        limit: ReadLimit,
        max_bytes: usize,
    ) -> Result<(Vec<Batch>, Vec<AbortedTxn>), ReadError> {
        loop {
            match self.remote.read(offset, limit, max_bytes, FirstBatch::Whole)? {
                RemoteRead::Ready((plan, aborted)) => {
                    return Ok((
                        Batches::new(plan.to_bytes().unwrap()).map(Result::unwrap).collect(),
                        aborted,
                    ));
                }
                RemoteRead::Local(_) => return Ok(Default::default()),
                RemoteRead::Pending => {
                    _ = tokio::time::timeout(Duration::from_millis(500), self.woken.notified()).await
                }
            }
        }
    }

    /// Reads up to the local start or the first error.
    async fn consume(&self, mut offset: Offset, max_bytes: usize) -> (Vec<Batch>, Option<ReadError>) {
        let mut all = Vec::new();
        loop {
            match self.fetch(offset, ReadLimit::HighWatermark, max_bytes).await {
                Ok((batches, _)) if !batches.is_empty() => {
                    offset = batches[batches.len() - 1].header.next_offset();
                    all.extend(batches);
                }
                end => return (all, end.err()),
            }
        }
    }
}

/// Compares batches without printing them.
fn is_same(read: &[Batch], written: &[Batch]) -> bool {
    read.iter().map(|it| &it.bytes).eq(written.iter().map(|it| &it.bytes))
}
