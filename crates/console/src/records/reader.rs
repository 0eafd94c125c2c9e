//! Reads ranges of offsets with a consumer that has no group, and copies records out of its buffers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::{ClientConfig, Consumer, ConsumerRecord, RecordRef, Result};
use ottla_model::{Offset, TopicPartition};

use super::query::{Cursor, Origin, Query};
use crate::failure::Failure;
use crate::visit::Visit;

/// The longest wait of one poll, after which the positions are checked.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// The bytes that each record and each header counts for, besides its content.
const OVERHEAD_BYTES: usize = 64;

/// The offsets to read in each partition.
pub type Ranges = BTreeMap<i32, Range<i64>>;

pub struct Reader {
    consumer: Consumer,
    topic: Arc<str>,
    /// What is left to read.
    pub ranges: Ranges,
    pub records_read: usize,
    pub bytes_read: usize,
}

impl Reader {
    /// Creates a reader. A fetch at the end of a log waits for `fetch_wait_ms`, and delays the next one by as much.
    ///
    /// # Errors
    /// Fails if records are hidden from the visitor. The console reads records in no other way.
    pub fn new(visit: &Visit, topic: &Arc<str>, query: &Query, fetch_wait_ms: u32) -> Result<Self, Failure> {
        visit.check_record_access()?;
        let config = ClientConfig::from_pairs([
            ("allow.auto.create.topics", "false"),
            ("enable.auto.commit", "false"),
            // Retention may delete the start of a range while it is read.
            ("auto.offset.reset", "earliest"),
            ("isolation.level", if query.is_uncommitted { "read_uncommitted" } else { "read_committed" }),
            ("fetch.max.bytes", "2097152"),
            ("max.partition.fetch.bytes", "262144"),
            ("fetch.max.wait.ms", &fetch_wait_ms.to_string()),
        ])?;
        let consumer = Consumer::with_client(visit.admin().client().clone(), &config)?;
        Ok(Self { consumer, topic: topic.clone(), ranges: Ranges::new(), records_read: 0, bytes_read: 0 })
    }

    /// Returns the offsets that a query covers now. A backward query starts at the end of each range.
    pub async fn locate(&self, query: &Query) -> Result<Ranges> {
        let starts = self.consumer.beginning_offsets(&query.partitions).await?;
        let ends = self.consumer.end_offsets(&query.partitions).await?;
        let at_time = match query.origin {
            Origin::Time(time) if query.cursor.is_none() => {
                let times: Vec<_> = query.partitions.iter().map(|of| (of.clone(), time)).collect();
                self.consumer.offsets_for_times(&times).await?
            }
            _ => BTreeMap::new(),
        };
        let ranges = ends.iter().map(|(of, Offset(end))| {
            let (start, end) = (starts.get(of).map_or(0, |start| start.0).min(*end), *end);
            let at = match (query.cursor.as_ref().and_then(|cursor| cursor.get(&of.partition)), query.origin)
            {
                (Some(at), _) => *at,
                (None, Origin::Newest) => end,
                (None, Origin::Oldest) => start,
                (None, Origin::Offset(at)) => at,
                (None, Origin::Time(_)) => at_time.get(of).map_or(end, |found| found.offset.0),
            };
            let at = at.clamp(start, end);
            (of.partition, if query.origin == Origin::Newest { start..at } else { at..end })
        });
        Ok(ranges.collect())
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), index)
    }

    /// Starts to read these ranges instead of the current ones.
    pub fn start(&mut self, ranges: Ranges) -> Result<()> {
        self.ranges = ranges;
        self.retain(|_| true)?;
        for (index, range) in &self.ranges {
            self.consumer.seek(&TopicPartition::new(self.topic.clone(), *index), Offset(range.start))?;
        }
        Ok(())
    }

    /// Starts to read all records from these offsets on.
    pub fn follow(&mut self, from: &Cursor) -> Result<()> {
        self.start(from.iter().map(|(index, offset)| (*index, *offset..i64::MAX)).collect())
    }

    /// Stops reading the partitions that are complete or that `is_wanted` rejects.
    pub fn retain(&mut self, is_wanted: impl Fn(i32) -> bool) -> Result<()> {
        self.ranges.retain(|index, range| !range.is_empty() && is_wanted(*index));
        // After an empty assignment, the next one would cost a metadata update.
        if !self.ranges.is_empty() {
            let partitions: Vec<_> = self.ranges.keys().map(|index| self.partition(*index)).collect();
            if !self.consumer.assignment().iter().eq(&partitions) {
                self.consumer.assign(partitions)?;
            }
        }
        Ok(())
    }

    /// Passes the next records to `visit`, and advances the start of each range. A complete range becomes empty.
    ///
    /// # Cancel safety
    /// The start of a range is always after the records that were visited.
    pub async fn poll(&mut self, mut visit: impl FnMut(&RecordRef<'_>) + Send) -> Result<()> {
        // The console shares its thread with health probes.
        tokio::task::yield_now().await;
        let records = self.consumer.poll(POLL_TIMEOUT).await?;
        for record in &records {
            let Offset(offset) = record.offset();
            if let Some(range) =
                self.ranges.get_mut(&record.partition()).filter(|range| range.contains(&offset))
            {
                range.start = offset + 1;
                self.records_read += 1;
                self.bytes_read += size(&record);
                visit(&record);
            }
        }
        // The position also passes transaction markers, aborted records and the gaps that compaction leaves.
        for (index, range) in &mut self.ranges {
            if range.end < i64::MAX {
                let position =
                    self.consumer.position(&TopicPartition::new(self.topic.clone(), *index)).await?;
                range.start = position.0.clamp(range.start, range.end);
            }
        }
        Ok(())
    }
}

fn size(record: &RecordRef<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers().map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value));
    OVERHEAD_BYTES + length(record.key()) + length(record.value()) + headers.sum::<usize>()
}

/// A copy of a record, or of its beginning, that does not keep the consumer's buffer alive.
pub struct Excerpt {
    pub record: ConsumerRecord,
    /// The lengths of the complete key and value.
    pub key_bytes: usize,
    pub value_bytes: usize,
    /// Whether headers, or parts of them, are missing.
    pub lacks_headers: bool,
    /// The memory that the copy occupies.
    pub bytes: usize,
}

impl Excerpt {
    /// Copies at most `part_bytes_max` each of the key, the value and the headers.
    pub fn new(source: &RecordRef<'_>, part_bytes_max: usize) -> Self {
        let copy = |bytes: &[u8], limit: usize| Bytes::copy_from_slice(&bytes[..bytes.len().min(limit)]);
        let (mut headers, mut left, mut lacks_headers) = (Vec::new(), part_bytes_max, false);
        for (name, value) in source.headers() {
            let needed = OVERHEAD_BYTES + name.len() + value.map_or(0, <[u8]>::len);
            headers.push((copy(name, left), value.map(|value| copy(value, left))));
            lacks_headers = needed > left;
            left = left.saturating_sub(needed);
            if lacks_headers {
                break;
            }
        }
        let [key, value] =
            [source.key(), source.value()].map(|part| part.map(|part| copy(part, part_bytes_max)));
        let copied =
            [&key, &value].into_iter().flatten().map(Bytes::len).sum::<usize>() + (part_bytes_max - left);
        let record = ConsumerRecord {
            topic: source.topic_partition().topic.clone(),
            partition: source.partition(),
            offset: source.offset(),
            timestamp: source.timestamp(),
            timestamp_type: source.timestamp_type(),
            leader_epoch: source.leader_epoch(),
            key,
            value,
            headers,
        };
        let [key_bytes, value_bytes] = [source.key(), source.value()].map(|part| part.map_or(0, <[u8]>::len));
        Self { record, key_bytes, value_bytes, lacks_headers, bytes: size_of::<Self>() + copied }
    }
}
