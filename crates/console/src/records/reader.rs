//! Reads ranges of offsets with a consumer that has no group, and passes its batches to the decoder.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin::decode::RecordDecoder;
use ottla_admin::filter::Path;
use ottla_client::consumer::EncodedBatch;
use ottla_client::{ClientConfig, Consumer};
use ottla_http::Party;
use ottla_model::{Offset, TopicPartition};
use tokio::time::{Instant, timeout_at};

use super::decoder::{Decoder, Keep, Ranges};
use super::excerpt::Entry;
use super::query::{Cursor, Filter, Origin, Query};
use super::view::View;
use crate::console::Console;
use crate::failure::Result;
use crate::visit::Visit;

/// The longest wait of one poll, after which the positions are checked.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

pub struct Reader {
    consumer: Consumer,
    topic: Arc<str>,
    console: Arc<Console>,
    party: Party,
    filter: Filter,
    columns: Vec<Path>,
    parts: Option<RecordDecoder>,
    /// The batches that the consumer has returned, and that have not been read to their end.
    batches: Vec<EncodedBatch>,
    /// What is left to read.
    pub ranges: Ranges,
    pub records_read: usize,
    pub records_matched: usize,
    pub bytes_read: usize,
}

impl Reader {
    /// Creates a reader. A fetch at the end of a log waits for `fetch_wait_ms`, and delays the next one by as much.
    ///
    /// # Errors
    /// Fails if records are hidden from the visitor. The console reads records in no other way.
    pub fn new(visit: &Visit, topic: &Arc<str>, query: &Query, fetch_wait_ms: u32) -> Result<Self> {
        visit.check_record_access()?;
        let config = ClientConfig::from_pairs([
            ("allow.auto.create.topics", "false"),
            ("enable.auto.commit", "false"),
            // Retention may delete the start of a range while it is read.
            ("auto.offset.reset", "earliest"),
            ("isolation.level", if query.is_uncommitted { "read_uncommitted" } else { "read_committed" }),
            ("fetch.include.delayed", "true"),
            ("fetch.max.bytes", "2097152"),
            ("max.partition.fetch.bytes", "262144"),
            ("fetch.max.wait.ms", &fetch_wait_ms.to_string()),
        ])?;
        let consumer = Consumer::with_client(visit.admin().client().clone(), &config)?;
        Ok(Self {
            consumer,
            topic: topic.clone(),
            console: visit.console.clone(),
            party: visit.party(),
            filter: query.filter.clone(),
            columns: query.columns.clone(),
            parts: View::of(visit).decoder,
            batches: Vec::new(),
            records_matched: 0,
            ranges: Ranges::new(),
            records_read: 0,
            bytes_read: 0,
        })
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
        self.batches.clear();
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

    /// Returns the next matching records, and advances the start of each range. A complete range becomes empty.
    ///
    /// # Cancel safety
    /// Dropping the future loses records. It waits only briefly for the cluster, so it needs no timeout.
    pub async fn poll(&mut self, keep: Keep) -> Result<Vec<Entry>> {
        if self.batches.is_empty() {
            self.batches = self.consumer.poll_encoded(POLL_TIMEOUT).await?;
        }
        let mut entries = Vec::new();
        if !self.batches.is_empty() {
            let batch_bytes_max = self.console.config.limits.batch_bytes_max;
            let decoder = Decoder {
                filter: self.filter.clone(),
                columns: self.columns.clone(),
                parts: self.parts.clone(),
                keep,
                batch_bytes_max,
            };
            let (batches, ranges) = (take(&mut self.batches), take(&mut self.ranges));
            let decoded = self.console.offload(&self.party, move || decoder.run(batches, ranges)).await??;
            self.records_read += decoded.records_read;
            self.records_matched += decoded.records_matched;
            self.bytes_read += decoded.bytes_read;
            (entries, self.batches, self.ranges) = (decoded.entries, decoded.rest, decoded.ranges);
        }
        if self.batches.is_empty() {
            self.advance_to_positions().await?;
        }
        Ok(entries)
    }

    /// Advances the ranges past transaction markers, aborted records and the gaps that compaction leaves.
    async fn advance_to_positions(&mut self) -> Result<()> {
        let deadline = Instant::now() + POLL_TIMEOUT;
        for (index, range) in self.ranges.iter_mut().filter(|(_, range)| range.end < i64::MAX) {
            let partition = TopicPartition::new(self.topic.clone(), *index);
            if let Ok(position) = timeout_at(deadline, self.consumer.position(&partition)).await {
                range.start = position?.0.clamp(range.start, range.end);
            }
        }
        Ok(())
    }
}
