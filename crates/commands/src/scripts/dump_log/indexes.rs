//! The lines of `kafka-dump-log` for indexes and producer snapshots, and its checks of indexes against their segment.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_commit_log::index::{AbortedTxn, IndexEntry, OffsetEntry, TimeEntry};
use ottla_commit_log::producer_state::decode_snapshot;
use ottla_model::{Millis, Offset};
use ottla_record::BatchHeader;

use super::super::java;
use super::Dump;
use crate::dump::{IndexFile, SegmentFile, base_offset};

/// An offset or time index, with its segment.
struct Index<E> {
    base_offset: Offset,
    /// The entries, followed by one entry of zeros if the file is preallocated.
    entries: Vec<E>,
    bytes: usize,
    segment: SegmentFile,
}

impl<E: IndexEntry> Index<E> {
    fn open(path: &Path) -> Result<Self> {
        let (base_offset, mut entries) = (base_offset(path)?, IndexFile::<E>::read(path)?.entries);
        let bytes = std::fs::metadata(path)?.len() as usize;
        if entries.len() < bytes / E::BYTES {
            entries.push(E::read_from(base_offset, &vec![0; E::BYTES]));
        }
        let log = path.with_extension("log");
        let segment = SegmentFile::open(&log).with_context(|| format!("open {}", log.display()))?;
        Ok(Self { base_offset, entries, bytes, segment })
    }

    /// Returns the entries up to a later one that has the base offset, which marks the unused part of the file.
    fn used(&self, offset: impl Fn(&E) -> Offset) -> Vec<E> {
        let entries = self.entries.iter().enumerate();
        entries
            .take_while(|(at, entry)| *at == 0 || offset(entry) != self.base_offset)
            .map(|(_, entry)| *entry)
            .collect()
    }

    /// Returns the first batch from `position` on that ends at or after `offset`.
    fn batch_from(&mut self, position: u32, offset: Offset) -> Result<Option<BatchHeader>> {
        self.segment.seek(position.into())?;
        loop {
            match self.segment.next_entry()?.header() {
                Some(header) if header.last_offset() < offset => {}
                found => return Ok(found),
            }
        }
    }
}

impl Dump<'_> {
    pub(super) fn offset_index(&mut self, path: &Path) -> Result<()> {
        let mut index = Index::<OffsetEntry>::open(path)?;
        if index.entries.is_empty() {
            return Ok(writeln!(self.out, "{} is empty.", path.display())?);
        }
        if self.options.has("index-sanity-check") {
            return self.check_sanity(path, &index, |entry| entry.offset);
        }
        let mut mismatches = Vec::new();
        for OffsetEntry { offset, position } in index.used(|entry| entry.offset) {
            let batch = index.batch_from(position, Offset(i64::MIN))?;
            let found = batch
                .with_context(|| format!("the segment has no batch at position {position}"))?
                .last_offset();
            if found != offset {
                mismatches.push(format!("  Index offset: {offset}, log offset: {found}"));
            }
            if !self.options.has("verify-index-only") {
                writeln!(self.out, "offset: {offset} position: {position}")?;
            }
        }
        mismatches.reverse();
        self.report("Mismatches in :", path, mismatches)
    }

    pub(super) fn time_index(&mut self, path: &Path) -> Result<()> {
        let mut index = Index::<TimeEntry>::open(path)?;
        let offsets = path.with_extension("index");
        let offsets = IndexFile::<OffsetEntry>::read(&offsets)
            .with_context(|| format!("open {}", offsets.display()))?;
        if self.options.has("index-sanity-check") {
            let [first, last] =
                [index.entries.first(), index.entries.last()].map(|entry| entry.map(|entry| entry.timestamp));
            ensure!(
                first <= last,
                "the last timestamp is less than the first; the index is corrupt or still in use"
            );
            return self.check_sanity(path, &index, |entry| entry.offset);
        }
        let (mut mismatches, mut unordered, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        let mut previous = Millis::NONE.0;
        for TimeEntry { timestamp: Millis(timestamp), offset } in index.used(|entry| entry.offset) {
            let before = &offsets.entries[..offsets.entries.partition_point(|entry| entry.offset <= offset)];
            match index.batch_from(before.last().map_or(0, |entry| entry.position), offset)? {
                Some(batch) if batch.last_offset() == offset => {
                    let Millis(found) = batch.max_timestamp;
                    if found != timestamp {
                        mismatches.push(format!("  Index timestamp: {timestamp}, log timestamp: {found}"));
                    }
                    if previous >= timestamp {
                        unordered.push(format!(
                            "  Index timestamp: {timestamp}, Previously indexed timestamp: {previous}"
                        ));
                    }
                }
                other => {
                    let found = other.map_or(-1, |batch| batch.last_offset().0);
                    missing.push(format!("Indexed offset: {offset}, found log offset: {found}"));
                }
            }
            if !self.options.has("verify-index-only") {
                writeln!(self.out, "timestamp: {timestamp} offset: {offset}")?;
            }
            previous = timestamp;
        }
        self.report("Found timestamp mismatch in :", path, mismatches)?;
        self.report("Found out of order timestamp in :", path, unordered)?;
        self.report("The following indexed offsets are not found in :", path, missing)
    }

    fn check_sanity<E: IndexEntry>(
        &mut self,
        path: &Path,
        index: &Index<E>,
        offset: fn(&E) -> Offset,
    ) -> Result<()> {
        let last = index.entries.last().map_or(index.base_offset, offset);
        ensure!(last >= index.base_offset, "the last offset {last} is less than the base offset");
        ensure!(
            index.bytes.is_multiple_of(E::BYTES),
            "its {} bytes are not a multiple of {}",
            index.bytes,
            E::BYTES
        );
        Ok(writeln!(self.out, "{} passed sanity check.", path.display())?)
    }

    pub(super) fn transaction_index(&mut self, path: &Path) -> Result<()> {
        for aborted in IndexFile::<AbortedTxn>::read(path)?.entries {
            writeln!(
                self.out,
                "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
                aborted.producer_id.0, aborted.first_offset, aborted.last_offset, aborted.last_stable_offset
            )?;
        }
        Ok(())
    }

    pub(super) fn producer_snapshot(&mut self, path: &Path) -> Result<()> {
        let entries = decode_snapshot(&std::fs::read(path)?).unwrap_or_else(|error| {
            eprintln!("Snapshot is corrupt: {error}");
            Vec::new()
        });
        for entry in entries {
            write!(
                self.out,
                "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {} lastTimestamp: {}",
                entry.producer_id,
                entry.epoch,
                entry.coordinator_epoch,
                java::optional_long(Some(entry.current_txn_first_offset).filter(|offset| *offset >= 0)),
                entry.timestamp
            )?;
            if entry.last_offset >= 0 {
                write!(
                    self.out,
                    " firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                    entry.last_sequence.wrapping_sub(entry.offset_delta) & i32::MAX,
                    entry.last_sequence,
                    entry.last_offset,
                    entry.offset_delta,
                    entry.timestamp
                )?;
            }
            writeln!(self.out)?;
        }
        Ok(())
    }
}
