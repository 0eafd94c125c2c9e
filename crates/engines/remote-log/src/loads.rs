//! Fills the caches: the loads of a segment's layout, of its blocks, and of the aborted transactions that overlap it.

use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{AbortedTxn, LogView};
use ottla_model::Uuid;
use ottla_runtime::loops;
use ottla_tier::{RemoteSegment, SegmentObject, Tier};
use tokio::time::{Instant, timeout};

use crate::block::{Block, LOOKAHEAD_BYTES};
use crate::cache::{LoadError, Lookup, Need, Reservation, Wake};
use crate::layout::Layout;
use crate::storage::{RemoteError, RemoteStorage};

const BLOCK_BYTES_MIN: u64 = 16 << 10;
const BLOCK_BYTES_MAX: u64 = 4 << 20;
/// How long a load waits for a layout, whose own load is repeated while the store is down.
const LAYOUT_WAIT: Duration = Duration::from_secs(30);
/// How soon a waiting task looks again without a notification, in case its load could not start.
pub(crate) const RECHECK: Duration = Duration::from_millis(500);

impl From<RemoteError> for LoadError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Store(_) => Self::Unavailable,
            RemoteError::Damaged(description) => Self::Damaged(description),
        }
    }
}

/// One log's access to the caches.
#[derive(Clone)]
pub(crate) struct Loads {
    pub storage: Arc<RemoteStorage>,
    /// Wakes the log's readers.
    pub wake: Wake,
}

impl Loads {
    /// Returns the usual size of a block, with which the cache holds a few dozen.
    pub fn block_bytes(&self) -> u64 {
        (self.storage.config.cache_bytes as u64 / 32).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX)
    }

    pub fn layout(&self, segment: &Arc<RemoteSegment>, need: Need) -> Lookup<Layout> {
        self.storage.layouts.get(segment.id, need, &self.wake, |memory| {
            Box::pin(self.clone().load_layout(segment.clone(), memory))
        })
    }

    pub fn block(&self, segment: &Arc<RemoteSegment>, position: u64, need: Need) -> Lookup<Block> {
        self.storage.blocks.get((segment.id, position), need, &self.wake, |memory| {
            Box::pin(self.clone().load_block(segment.clone(), position, memory))
        })
    }

    /// Returns the aborted transactions that overlap a segment of `tier`. The log's last stable offset must have passed
    /// the segment, so that they have all ended.
    pub fn aborted(
        &self,
        segment: &Arc<RemoteSegment>,
        (tier, log): (&Arc<Tier>, &LogView),
        need: Need,
    ) -> Lookup<Vec<AbortedTxn>> {
        self.storage.aborted.get(segment.id, need, &self.wake, |_| {
            Box::pin(self.clone().load_aborted(segment.clone(), tier.clone(), log.clone()))
        })
    }

    async fn await_layout(
        &self,
        segment: &Arc<RemoteSegment>,
        need: impl Fn() -> Need,
    ) -> Result<Arc<Layout>, LoadError> {
        let began = Instant::now();
        loop {
            let changed = self.storage.changed.notified();
            match self.layout(segment, need()).value {
                Some(layout) => return layout.map_err(LoadError::Damaged),
                None if began.elapsed() >= LAYOUT_WAIT => return Err(LoadError::Unavailable),
                None => _ = timeout(RECHECK, changed).await,
            }
        }
    }

    async fn load_layout(
        self,
        segment: Arc<RemoteSegment>,
        memory: Reservation<Uuid, Layout>,
    ) -> Result<Layout, LoadError> {
        let manifest = self.storage.manifest(&segment).await?;
        let (key, size) =
            (self.storage.keys(&segment).of(SegmentObject::Indexes), manifest.indexes.size_bytes());
        // The decoded entries are larger than the stored ones. A lack of room must not repeat the manifest's download
        // at once, because the load of a block may be waiting for this one.
        memory.reserve(2 * size as usize).await.map_err(|_| LoadError::Unavailable)?;
        let indexes = self.storage.read(&key, 0..size).await?;
        Ok(Layout::new(&segment, manifest, &indexes, self.block_bytes())
            .map_err(|it| RemoteError::damaged(&key, it))?)
    }

    async fn load_block(
        self,
        segment: Arc<RemoteSegment>,
        position: u64,
        memory: Reservation<(Uuid, u64), Block>,
    ) -> Result<Block, LoadError> {
        let layout = self.await_layout(&segment, || memory.need()).await?;
        // A layout that was loaded again does not have the boundaries that an earlier one had learned.
        let (start, end) = layout.block_at(position).ok_or(LoadError::NoRoom)?;
        let (key, span) = (self.storage.keys(&segment).of(SegmentObject::Log), end - position);
        // A sparse offset index must not make a block large.
        let mut len = if span > 2 * BLOCK_BYTES_MAX { self.block_bytes() } else { span };
        loop {
            let range = layout
                .chunks
                .locate(position..(position + len + LOOKAHEAD_BYTES).min(segment.size_bytes.into()));
            memory.reserve(range.memory_bytes as usize).await?;
            self.storage.fetches.admit(range.stored.end - range.stored.start).await;
            let stored = self.storage.read(&key, range.stored.clone()).await?;
            let bytes = layout.chunks.unpack(&range, stored).map_err(|it| RemoteError::damaged(&key, it))?;
            let mut block = Block::parse(&segment, &key, start, bytes);
            let intact = block.intact_bytes();
            match block.first_batch_bytes() {
                _ if block.damage.is_some() => {}
                Some(size) if intact == 0 && (len + 1..=span).contains(&size) => {
                    len = size;
                    continue;
                }
                _ if intact == span || len < span && (1..span).contains(&intact) => {
                    let last = block.batches.last().filter(|_| position + intact < segment.size_bytes.into());
                    last.iter().for_each(|last| layout.set_boundary(position + intact, last.offsets.end));
                }
                _ => block.set_damage(&key, position, "the batch has a wrong length"),
            }
            return Ok(block);
        }
    }

    /// Collects the transactions from the indexes of the segment and of later ones, remote and then local, until no
    /// transaction that began in the segment is open.
    async fn load_aborted(
        self,
        segment: Arc<RemoteSegment>,
        tier: Arc<Tier>,
        log: LogView,
    ) -> Result<Vec<AbortedTxn>, LoadError> {
        let (mut aborted, mut searched, end) = (Vec::new(), segment.start, segment.end);
        let mut is_complete = false;
        for later in tier.segments_from(segment.start).iter().filter(|it| it.end >= end) {
            if later.start > searched {
                break;
            }
            let layout = self.await_layout(later, || Need::Now).await?;
            let key = || self.storage.keys(later).of(SegmentObject::Indexes);
            let markers = layout.aborted.as_ref().map_err(|reason| RemoteError::damaged(&key(), reason))?;
            aborted.extend(markers.iter().filter(|it| it.last_offset >= searched && it.first_offset < end));
            (searched, is_complete) = (later.end, layout.stable_offset >= end);
            if is_complete {
                break;
            }
        }
        if !is_complete {
            let local = loops::run_long(move || log.local_aborted_transactions(searched..end)).await;
            // The local segments may have moved on since `tier` was built.
            let (markers, _) = local
                .ok()
                .and_then(Result::ok)
                .filter(|(_, from)| *from <= searched)
                .ok_or(LoadError::Unavailable)?;
            aborted.extend(markers);
        }
        aborted.shrink_to_fit();
        Ok(aborted)
    }
}
