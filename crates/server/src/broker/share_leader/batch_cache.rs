//! The decompressed batches of share-partitions in key order, from which many responses take a few records each.
//!
//! The cache has each record's position and the hash of its key. A thinned batch copies the encoded records.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_model::{ErrorCode, Millis, Offset};
use ottla_record::{Batch, BatchBuilder, BatchError, BatchHeader, Codec, Timestamps, compression};
use ottla_runtime::random;
use parking_lot::Mutex;

use super::schedule::{BATCH_COST_BYTES, Effort};

/// The decompressed size above which a batch is sent whole.
const THINNED_BYTES_MAX: usize = 16 << 20;
/// The most records of one [`Decoded`]. A batch with more has several.
const ENTRIES_MAX: usize = 1 << 16;
/// The memory of a cached batch without its bytes and entries.
const OVERHEAD_BYTES: usize = 384;
const CACHE_BYTES_MAX: usize = 128 << 20;

/// A batch with the positions and the keys of its records in some of its offsets.
pub struct Decoded {
    pub batch: Batch,
    pub offsets: Range<Offset>,
    pub entries: Vec<Entry>,
    /// The decompressed records, unless they are too large.
    data: Option<Bytes>,
}

/// One record of a [`Decoded`].
pub struct Entry {
    pub offset: Offset,
    pub timestamp: Millis,
    pub key: Option<u64>,
    bytes: Range<u32>,
}

impl Decoded {
    /// Decodes the records from `from` on. Returns `None` if that [needs another thread](Effort::needs_thread).
    fn new(batch: Batch, from: Offset, seed: u64, effort: &mut Effort) -> Result<Option<Self>, BatchError> {
        // A thinned batch gets a new checksum, which must not hide damage.
        batch.verify_crc()?;
        let (header, payload) = (batch.header, batch.payload());
        let data = match header.codec()? {
            Codec::None => Some(payload.clone()),
            codec => match compression::decompress(codec, &payload, effort.affordable(THINNED_BYTES_MAX)) {
                Err(BatchError::TooLarge { .. }) => None,
                data => Some(Bytes::from(data?.into_boxed_slice())),
            },
        };
        if effort.spend(data.as_ref().map_or(u64::MAX, |data| BATCH_COST_BYTES + data.len() as u64)).is_none()
        {
            return Ok(None);
        }
        let plain = BatchHeader { attributes: header.attributes.with_codec(Codec::None), ..header };
        let mut records = match &data {
            Some(data) => Timestamps::new(&plain, data)?,
            None => Timestamps::new(&header, &payload)?,
        };
        let is_large = header.record_count as usize > ENTRIES_MAX;
        let mut offsets =
            if is_large { from.max(header.base_offset) } else { header.base_offset }..header.next_offset();
        let (mut entries, mut start) = (Vec::<Entry>::new(), 0);
        while let Some((offset, timestamp)) = records.next().transpose()? {
            let bytes = std::mem::replace(&mut start, records.size_bytes() as u32)..start;
            if entries.len() == ENTRIES_MAX {
                offsets.end = offset.min(offsets.end);
                break;
            } else if offsets.contains(&offset) && entries.last().is_none_or(|last| last.offset < offset) {
                let mut hasher = DefaultHasher::new();
                hasher.write_u64(seed);
                let has_key = records.read_key(|part| hasher.write(part))?;
                entries.push(Entry { offset, timestamp, key: has_key.then(|| hasher.finish()), bytes });
            }
        }
        drop(records);
        let data = data.filter(|data| start as usize <= data.len());
        Ok(Some(Self { batch, offsets, entries, data }))
    }

    /// Returns the record at an offset, if there is one.
    pub fn entry(&self, offset: Offset) -> Option<&Entry> {
        self.entries.binary_search_by_key(&offset, |entry| entry.offset).ok().map(|at| &self.entries[at])
    }

    /// Returns the most bytes that a record adds to a response. A batch that is sent whole counts for its first one.
    pub fn cost_bytes(&self, entry: &Entry, is_first: bool) -> usize {
        match (&self.data, is_first) {
            (Some(_), _) => entry.bytes.len() + if is_first { ottla_record::HEADER_BYTES } else { 0 },
            (None, true) => self.batch.bytes.len(),
            (None, false) => 0,
        }
    }

    /// Returns the batch with only the records at these ascending offsets, or unchanged if it has no others.
    pub fn thinned(&self, offsets: &[Offset]) -> Bytes {
        let header = &self.batch.header;
        let Some(data) = self.data.as_ref().filter(|_| offsets.len() < header.record_count as usize) else {
            return self.batch.bytes.clone();
        };
        let mut builder = BatchBuilder::like(header).base_timestamp(header.base_timestamp);
        for entry in offsets.iter().filter_map(|offset| self.entry(*offset)) {
            builder
                .append_encoded(entry.timestamp, &data[entry.bytes.start as usize..entry.bytes.end as usize]);
        }
        builder.build()
    }

    /// Returns the memory of the batch, which also measures the work of decoding it.
    pub fn size_bytes(&self) -> usize {
        let is_compressed = self.batch.header.codec() != Ok(Codec::None);
        let data = self.data.as_ref().filter(|_| is_compressed).map_or(0, Bytes::len);
        OVERHEAD_BYTES + self.batch.bytes.len() + data + self.entries.capacity() * size_of::<Entry>()
    }
}

/// The decoded batches of a broker. The least recently used are dropped first.
pub struct BatchCache {
    bytes_max: usize,
    /// Producers choose the keys, and must not be able to compute collisions.
    seed: OnceLock<u64>,
    pub inner: Mutex<Inner>,
}

/// A holder's id and the end of [`Decoded::offsets`].
type Key = (u64, Offset);

#[derive(Default)]
pub struct Inner {
    batches: BTreeMap<Key, (u64, Arc<Decoded>)>,
    by_use: BTreeMap<u64, Key>,
    pub bytes: usize,
    /// Numbers the uses and the holders.
    counter: u64,
}

/// One share-partition's part of the cache, until it is dropped.
pub struct CachedBatches {
    cache: Arc<BatchCache>,
    id: u64,
}

impl BatchCache {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max: bytes_max.min(CACHE_BYTES_MAX),
            seed: OnceLock::new(),
            inner: Mutex::default(),
        })
    }

    pub fn holder(self: &Arc<Self>) -> CachedBatches {
        let mut inner = self.inner.lock();
        inner.counter += 1;
        CachedBatches { cache: self.clone(), id: inner.counter }
    }
}

impl Inner {
    fn remove(&mut self, key: Key) -> Option<Arc<Decoded>> {
        let (used, decoded) = self.batches.remove(&key)?;
        self.by_use.remove(&used);
        self.bytes -= decoded.size_bytes();
        Some(decoded)
    }

    fn insert(&mut self, key: Key, decoded: Arc<Decoded>) {
        self.remove(key);
        self.counter += 1;
        self.bytes += decoded.size_bytes();
        self.by_use.insert(self.counter, key);
        self.batches.insert(key, (self.counter, decoded));
    }
}

impl CachedBatches {
    /// Returns the part of a batch that covers `offset`. The cleaner changes the header of a batch that it rewrites.
    pub fn get(&self, header: &BatchHeader, offset: Offset) -> Option<Arc<Decoded>> {
        let mut inner = self.cache.inner.lock();
        let (&key, (_, decoded)) =
            inner.batches.range((self.id, offset + 1)..=(self.id, Offset::MAX)).next()?;
        let decoded = (decoded.batch.header == *header && decoded.offsets.contains(&offset))
            .then(|| decoded.clone())?;
        inner.insert(key, decoded.clone());
        Some(decoded)
    }

    /// Decodes and keeps a batch that shares its memory with no other. Returns `None` if that needs another thread.
    ///
    /// Errors: CORRUPT_MESSAGE. A record with an unknown key could overtake any other.
    pub fn decode(
        &self,
        batch: Batch,
        from: Offset,
        effort: &mut Effort,
    ) -> Result<Option<Arc<Decoded>>, ErrorCode> {
        let decoded = Decoded::new(batch, from, *self.cache.seed.get_or_init(random::u64), effort)
            .map_err(|_| ErrorCode::CorruptMessage)?;
        let Some(decoded) = decoded.map(Arc::new) else { return Ok(None) };
        let mut inner = self.cache.inner.lock();
        if decoded.size_bytes() <= self.cache.bytes_max {
            inner.insert((self.id, decoded.offsets.end), decoded.clone());
        }
        while let Some(&oldest) = inner.by_use.values().next().filter(|_| inner.bytes > self.cache.bytes_max)
        {
            inner.remove(oldest);
        }
        Ok(Some(decoded))
    }

    /// Drops the batches that end at or before an offset.
    pub fn forget_until(&self, end: Offset) {
        let mut inner = self.cache.inner.lock();
        while let Some((&key, _)) = inner.batches.range((self.id, Offset::NONE)..=(self.id, end)).next() {
            inner.remove(key);
        }
    }
}

impl Drop for CachedBatches {
    fn drop(&mut self) {
        self.forget_until(Offset::MAX);
    }
}
