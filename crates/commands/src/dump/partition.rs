//! `ottla dump --verify`: checks the files of one partition against each other.
//!
//! No checksum covers a batch's base offset or leader epoch. They are compared with the segments' names and with the
//! leader epoch checkpoint. A missing index or checkpoint is no fault, because a broker rebuilds it.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use ottla_commit_log::checkpoint::{
    LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, parse_epochs, parse_partition_metadata,
};
use ottla_commit_log::index::{AbortedTxn, IndexEntry, TimeEntry};
use ottla_commit_log::names::{self, PartitionDir, offset_file, parse_offset_file};
use ottla_commit_log::{EpochCache, EpochEntry, METADATA_TOPIC, RealDisk};
use ottla_model::{LeaderEpoch, Millis, Offset, ProducerId, TopicPartition, Uuid};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_quorum::batches::{BatchData, read_batch};
use ottla_quorum::snapshot::{self, SnapshotId};
use ottla_record::control::ControlType;
use ottla_record::{Batch, BatchHeader};
use serde_json::json;

use super::log_dir::{LogDirCheck, TopicIds};
use super::output::Output;
use super::segment::{Entry, control_type};
use super::side_files::IndexFile;

/// The state of the check of one partition directory, whose segments are visited in order.
pub struct PartitionCheck {
    path: PathBuf,
    /// The partition, unless the directory has another name or is a `-delete`, `-future` or `-stray` one.
    partition: Option<TopicPartition>,
    /// The base offsets of the segments, ascending.
    segments: Vec<Offset>,
    producer_snapshots: Vec<Offset>,
    newest_metadata_snapshot: Option<SnapshotId>,
    /// The leader epoch checkpoint. It is read before the segments, so that it cannot be ahead of a running node's log.
    checkpointed_epochs: Option<Vec<EpochEntry>>,

    /// The segment that is being read, as an index into `segments`. `None` in other files of batches.
    current: Option<usize>,
    /// The offset after the last batch, or `None` if that batch is damaged.
    next: Option<Offset>,
    gaps: u64,
    last_follows_gap: bool,
    /// The largest timestamp in each segment.
    largest_timestamps: BTreeMap<usize, Millis>,
    /// The first and last offset of each run of batches with the same leader epoch.
    epochs: Vec<(LeaderEpoch, Offset, Offset)>,
    /// The first offset of each producer's open transaction.
    open_transactions: HashMap<ProducerId, Offset>,
    /// The first offset of each aborted transaction, by segment and by the offset of its marker.
    aborted: BTreeMap<usize, BTreeMap<Offset, Offset>>,
    topic_ids: TopicIds,
}

impl PartitionCheck {
    /// Prepares the check of the directory `path`, which contains `files`, sorted by name.
    pub fn new(path: &Path, files: &[PathBuf]) -> Self {
        let names = || files.iter().filter_map(|file| name_of(file));
        let offsets = |suffix| names().filter_map(|name| parse_offset_file(name, suffix)).collect();
        let absolute = fs::canonicalize(path).unwrap_or_default();
        let epochs = fs::read_to_string(path.join(names::LEADER_EPOCH_CHECKPOINT)).ok();
        Self {
            path: path.to_owned(),
            partition: match name_of(path).or(name_of(&absolute)).and_then(PartitionDir::parse) {
                Some(PartitionDir::Live(partition)) => Some(partition),
                _ => None,
            },
            segments: offsets(names::LOG),
            producer_snapshots: offsets(names::SNAPSHOT),
            newest_metadata_snapshot: names().filter_map(SnapshotId::parse).max(),
            checkpointed_epochs: epochs.and_then(|text| parse_epochs(&text).ok()),
            current: None,
            next: None,
            gaps: 0,
            last_follows_gap: false,
            largest_timestamps: BTreeMap::new(),
            epochs: Vec::new(),
            open_transactions: HashMap::new(),
            aborted: BTreeMap::new(),
            topic_ids: TopicIds::new(),
        }
    }

    pub fn has_segments(&self) -> bool {
        !self.segments.is_empty()
    }

    fn is_metadata_log(&self) -> bool {
        self.partition.as_ref().is_some_and(|partition| &*partition.topic == METADATA_TOPIC)
    }

    /// Starts a file of batches. Only a live segment is checked, not one that is being deleted or swapped in.
    pub fn begin_file(&mut self, path: &Path, output: &mut Output) -> Result<()> {
        let base_offset = name_of(path).and_then(|name| parse_offset_file(name, names::LOG));
        self.current = base_offset.and_then(|base_offset| self.segments.binary_search(&base_offset).ok());
        let Some(current) = self.current else { return Ok(()) };
        self.check_gap(self.segments[current], output)?;
        self.next = Some(self.segments[current]);
        Ok(())
    }

    /// Counts a gap before `offset`. Compaction leaves gaps, but never in the metadata log.
    fn check_gap(&mut self, offset: Offset, output: &mut Output) -> Result<()> {
        let next = self.next.filter(|next| *next < offset);
        self.last_follows_gap = next.is_some();
        let Some(next) = next else { return Ok(()) };
        self.gaps += 1;
        if self.is_metadata_log() {
            output
                .fault(1, format!("offsets {next} to {} are missing from the metadata log", offset + -1))?;
        }
        Ok(())
    }

    /// Checks the next entry of the current file. `is_intact` is whether its checksum matches.
    pub fn visit(&mut self, entry: &Entry, is_intact: bool, output: &mut Output) -> Result<()> {
        let Some(current) = self.current else { return Ok(()) };
        let Some(header) = entry.header().filter(|_| is_intact) else {
            // The damaged batch may have ended a transaction.
            self.open_transactions.clear();
            self.next = None;
            return Ok(());
        };
        let (first, last) = (header.base_offset, header.last_offset());
        let base_offset = self.segments[current];
        // Indexes store offsets relative to the base offset, in 32 bits.
        let limit =
            self.segments.get(current + 1).map_or(base_offset.0.saturating_add(1 << 31), |next| next.0);
        if first < base_offset || last >= Offset(limit) {
            self.next = None;
            let range = format!("{base_offset} to {}", limit - 1);
            return output
                .fault(1, format!("offsets {first} to {last} are outside the segment's range, {range}"));
        }
        let largest = self.largest_timestamps.entry(current).or_insert(Millis::NONE);
        *largest = header.max_timestamp.max(*largest);
        // A compressed legacy message has only its last offset.
        if let Entry::Batch(batch) = entry {
            self.check_gap(first, output)?;
            self.check_epoch(&header, output)?;
            self.track_transaction(current, batch);
            if self.is_metadata_log() {
                match read_batch(batch) {
                    Ok(BatchData::Metadata(records)) => {
                        self.note_topics(records.iter().map(|(_, record)| record))
                    }
                    Ok(BatchData::Control(_)) => {}
                    Err(error) => output.fault(1, error)?,
                }
            }
        }
        self.next = Some(header.next_offset());
        Ok(())
    }

    fn check_epoch(&mut self, header: &BatchHeader, output: &mut Output) -> Result<()> {
        let epoch = header.leader_epoch;
        match self.epochs.last_mut() {
            Some((previous, _, last)) if *previous == epoch => *last = header.last_offset(),
            previous => {
                if let Some((previous, ..)) = previous.filter(|(previous, ..)| *previous > epoch) {
                    output.fault(
                        1,
                        format!("leader epoch {epoch} is below {previous}, that of the previous batch"),
                    )?;
                }
                self.epochs.push((epoch, header.base_offset, header.last_offset()));
            }
        }
        Ok(())
    }

    fn track_transaction(&mut self, segment: usize, batch: &Batch) {
        let header = &batch.header;
        if header.is_control() {
            let first = self.open_transactions.remove(&header.producer_id);
            if let Some(first) = first.filter(|_| control_type(batch) == Some(ControlType::Abort)) {
                self.aborted.entry(segment).or_default().insert(header.last_offset(), first);
            }
        } else if header.is_transactional() {
            self.open_transactions.entry(header.producer_id).or_insert(header.base_offset);
        }
    }

    fn note_topics<'a>(&mut self, records: impl Iterator<Item = &'a MetadataRecord>) {
        for record in records {
            if let MetadataRecord::Topic(topic) = record {
                self.topic_ids.insert((topic.name.to_string(), topic.topic_id));
            }
        }
    }

    /// Reads a metadata snapshot as a node does, which needs its header, its footer and every record.
    pub fn check_metadata_snapshot(&mut self, path: &Path, output: &mut Output) -> Result<()> {
        match snapshot::read(&RealDisk, path) {
            Ok(content) => self.note_topics(content.records.iter()),
            Err(error) => output.fault(1, error)?,
        }
        Ok(())
    }

    /// Runs the checks that need all segments, and prints the partition's offsets.
    pub fn finish(mut self, log_dir: Option<&mut LogDirCheck>, output: &mut Output) -> Result<()> {
        let Some(&first_base) = self.segments.first() else { return Ok(()) };
        let checkpoint = |name| log_dir.as_ref()?.offset(name, self.partition.as_ref()?);
        let (checkpointed_start, recovery_point) =
            (checkpoint(LOG_START_CHECKPOINT), checkpoint(RECOVERY_POINT_CHECKPOINT));
        let start = checkpointed_start.map_or(first_base, |start| start.max(first_base));
        let is_clean = log_dir.as_ref().is_some_and(|log_dir| log_dir.is_clean());
        // Indexes and leader epochs may lag behind the log after this offset.
        let synced = if is_clean { Offset::MAX } else { recovery_point.unwrap_or(first_base) };
        self.check_epoch_checkpoint(checkpointed_start, synced, output)?;
        self.check_index_completeness(synced, output)?;
        let topic_id = self.check_topic_id(output)?;
        if let Some(end) = self.next {
            for offset in self.producer_snapshots.iter().filter(|offset| **offset > end) {
                output.select(&self.path.join(offset_file(*offset, names::SNAPSHOT)));
                output.fault(1, format!("the snapshot is past the log end offset {end}"))?;
            }
        }

        output.select(&self.path);
        if self.is_metadata_log()
            && first_base > self.newest_metadata_snapshot.map_or(Offset::ZERO, |id| id.end)
        {
            output.fault(1, format!("no snapshot covers the records before offset {first_base}"))?;
        }
        if let Some((end, recovery_point)) = self.next.zip(recovery_point)
            && is_clean
            && self.last_follows_gap
            && end > recovery_point
        {
            let reason =
                format!("the last batch ends at {end}, but the log ended at {recovery_point} at shutdown");
            output.fault(1, reason)?;
        }
        let (segments, end) = (self.segments.len(), self.next.map(|end| end.0));
        output.summary.partitions += 1;
        let fields =
            json!({"segments": segments, "logStartOffset": start.0, "logEndOffset": end, "gaps": self.gaps});
        output.item("partition", 1, fields)?;
        if let Some((log_dir, partition)) = log_dir.zip(self.partition.as_ref()) {
            log_dir.topic_ids.append(&mut self.topic_ids);
            log_dir.add_partition(partition, self.next, topic_id, output)?;
        }
        Ok(())
    }

    fn check_epoch_checkpoint(
        &self,
        start: Option<Offset>,
        synced: Offset,
        output: &mut Output,
    ) -> Result<()> {
        let Some(entries) = &self.checkpointed_epochs else { return Ok(()) };
        output.select(&self.path.join(names::LEADER_EPOCH_CHECKPOINT));
        let cache = EpochCache::new(entries.clone());
        if cache.entries() != entries {
            return output.fault(1, "the epochs or their start offsets are out of order");
        }
        let (Some(earliest), Some(latest)) = (cache.earliest(), cache.latest()) else { return Ok(()) };
        if let Some(end) = self.next.filter(|end| latest.start_offset > *end) {
            let EpochEntry { epoch, start_offset } = latest;
            output
                .fault(1, format!("epoch {epoch} starts at {start_offset}, past the log end offset {end}"))?;
        }
        // Both files are written some time after the log start offset has changed, in no particular order.
        if let Some(start) = start.filter(|start| *start > earliest.start_offset) {
            output.warning(format!(
                "the first epoch starts at offset {}, but {LOG_START_CHECKPOINT} hides the records before {start}",
                earliest.start_offset
            ))?;
        }
        for &(epoch, first, last) in &self.epochs {
            if last < earliest.start_offset || (epoch > latest.epoch && first >= synced) {
                continue;
            }
            let mut offsets = [first.max(earliest.start_offset), last].into_iter();
            if let Some(offset) = offsets.find(|offset| cache.epoch_of(*offset) != Some(epoch)) {
                let listed = cache.epoch_of(offset).unwrap_or(LeaderEpoch::NONE);
                output.fault(
                    1,
                    format!("offset {offset} is listed in epoch {listed}, but its batch has epoch {epoch}"),
                )?;
            }
        }
        Ok(())
    }

    /// Checks that the indexes lack no entry that retention or `read_committed` consumers depend on.
    fn check_index_completeness(&self, synced: Offset, output: &mut Output) -> Result<()> {
        for (&segment, &largest) in self.largest_timestamps.range(..self.segments.len() - 1) {
            let last = self.index::<TimeEntry>(segment, names::TIME_INDEX, output).pop();
            if last.is_some_and(|last| last.timestamp < largest) {
                output.fault(
                    1,
                    format!("the last entry is below the segment's largest timestamp, {}", largest.0),
                )?;
            }
        }
        for (&segment, aborted) in &self.aborted {
            let entries = self.index::<AbortedTxn>(segment, names::TXN_INDEX, output);
            let indexed: HashMap<_, _> =
                entries.iter().map(|txn| (txn.last_offset, txn.first_offset)).collect();
            for (marker, first) in aborted {
                let is_covered = match indexed.get(marker) {
                    // Retention or compaction may have removed the first batches.
                    Some(indexed_first) => indexed_first <= first,
                    None => segment + 1 == self.segments.len() && *marker >= synced,
                };
                if !is_covered {
                    output.fault(
                        1,
                        format!("no entry covers the aborted transaction at offsets {first} to {marker}"),
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Selects an index for output and returns its entries. An unreadable index has been reported already.
    fn index<E: IndexEntry>(&self, segment: usize, suffix: &str, output: &mut Output) -> Vec<E> {
        let path = self.path.join(offset_file(self.segments[segment], suffix));
        output.select(&path);
        IndexFile::read(&path).map(|index| index.entries).unwrap_or_default()
    }

    /// Returns the path of `partition.metadata` and its topic id, if it has one.
    fn check_topic_id(&self, output: &mut Output) -> Result<Option<(PathBuf, Uuid)>> {
        let path = self.path.join(names::PARTITION_METADATA);
        let id = fs::read_to_string(&path).ok().and_then(|text| parse_partition_metadata(&text).ok());
        if let Some(id) = id.filter(|id| self.is_metadata_log() && *id != Uuid::ONE) {
            output.select(&path);
            output
                .fault(1, format!("the topic id is {id}, but that of the metadata log is {}", Uuid::ONE))?;
        }
        Ok(id.map(|id| (path, id)))
    }
}

/// Returns the last component of a path.
pub fn name_of(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}
