//! Segments and metadata snapshots: a file of batches, read one at a time.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use ottla_model::Offset;
use ottla_record::control::ControlType;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, BatchHeader, LOG_OVERHEAD_BYTES, TimestampType};
use serde_json::{Value, json};

use super::Detail;
use super::content::{self, Topic};
use super::output::Output;

/// The largest decompressed size of a legacy wrapper message.
const LEGACY_BYTES_MAX: usize = 64 << 20;

/// Prints a file of batches. After each entry it calls `visit` with the entry and whether its checksum matches.
pub fn dump(
    path: &Path,
    topic: Topic,
    detail: Detail,
    output: &mut Output,
    mut visit: impl FnMut(&Entry, bool, &mut Output) -> Result<()>,
) -> Result<()> {
    let mut segment = SegmentFile::open(path)?;
    let mut next = None;
    loop {
        let position = segment.position;
        let entry = segment.next_entry()?;
        let is_intact = match &entry {
            Entry::End => return Ok(()),
            Entry::Batch(batch) => {
                let is_intact = dump_batch(batch, position, topic, detail, output)?;
                check_order(next, batch.header.base_offset, output)?;
                next = Some(batch.header.next_offset());
                is_intact
            }
            Entry::Legacy(entry) => {
                let is_intact = dump_legacy(entry, position, detail, output)?;
                check_order(next, entry.offset, output)?;
                next = Some(Offset(entry.offset.0.saturating_add(1)));
                is_intact
            }
            Entry::Broken { reason, rest } => {
                let reason = format!(
                    "the last {rest} bytes, from position {position}, are not a valid batch: {reason}"
                );
                output.fault(1, reason)?;
                return visit(&entry, false, output);
            }
        };
        output.summary.batches += 1;
        visit(&entry, is_intact, output)?;
    }
}

/// Returns the type of the first record of a control batch.
pub fn control_type(batch: &Batch) -> Option<ControlType> {
    if !batch.header.is_control() {
        return None;
    }
    ControlType::from_key(&batch.records().ok()?.next()?.ok()?.key?)
}

fn check_order(next: Option<Offset>, base_offset: Offset, output: &mut Output) -> Result<()> {
    match next {
        Some(next) if base_offset < next => output
            .fault(1, format!("base offset {base_offset} is below {next}, where the previous batch ends")),
        _ => Ok(()),
    }
}

/// Prints a batch, and returns whether its checksum matches.
fn dump_batch(
    batch: &Batch,
    position: u64,
    topic: Topic,
    detail: Detail,
    output: &mut Output,
) -> Result<bool> {
    let header = &batch.header;
    let crc = batch.verify_crc();
    let is_intact = crc.is_ok();
    if !is_intact {
        output.count_fault();
    }
    let mut fields = json!({
        "pos": position,
        "size": header.size_bytes(),
        "baseOffset": header.base_offset.0,
        "lastOffset": header.last_offset().0,
        "leaderEpoch": header.leader_epoch.0,
        "crc": header.crc,
        "crcVerdict": crc.map_or_else(|error| error.to_string(), |()| "ok".to_owned()),
        "attributes": header.attributes.0,
        "is": flags(header),
        "baseTimestamp": header.base_timestamp.0,
        "maxTimestamp": header.max_timestamp.0,
        "producerId": header.producer_id.0,
        "producerEpoch": header.producer_epoch.0,
        "baseSequence": header.base_sequence,
        "count": header.record_count,
    });
    if detail == Detail::Batches {
        return output.item("batch", 1, fields).map(|()| is_intact);
    }
    let records = records(batch, topic, detail, output);
    output.with_records("batch", &mut fields, records).map(|()| is_intact)
}

/// The attributes in words.
fn flags(header: &BatchHeader) -> Value {
    let codec =
        header.codec().map_or_else(|error| error.to_string(), |codec| format!("{codec:?}").to_lowercase());
    let mut words = vec![codec];
    let mut add = |on: bool, word: &str| {
        if on {
            words.push(word.to_owned());
        }
    };
    add(header.timestamp_type() == TimestampType::LogAppendTime, "log-append-time");
    add(header.is_transactional(), "transactional");
    add(header.is_control(), "control");
    add(header.delete_horizon().is_some(), "delete-horizon");
    Value::from(words.join(","))
}

fn records(batch: &Batch, topic: Topic, detail: Detail, output: &mut Output) -> Vec<Value> {
    let iter = match batch.records() {
        Ok(iter) => iter,
        Err(error) => {
            output.count_fault();
            return vec![json!({"undecodable": error.to_string()})];
        }
    };
    iter.map(|record| {
        let fields = match record {
            Ok(record) if batch.header.is_control() => content::control_record(&record),
            Ok(record) => content::record(topic, &record, detail == Detail::Values),
            Err(error) => json!({"undecodable": error.to_string()}),
        };
        if content::is_undecodable(&fields) {
            output.count_fault();
        }
        fields
    })
    .collect()
}

/// Prints a legacy message, and returns whether its checksum matches.
fn dump_legacy(entry: &LegacyEntry, position: u64, detail: Detail, output: &mut Output) -> Result<bool> {
    let crc = entry.verify_crc();
    let is_intact = crc.is_ok();
    if !is_intact {
        output.count_fault();
    }
    let mut fields = json!({
        "pos": position,
        "size": entry.bytes.len(),
        "magic": entry.magic,
        "lastOffset": entry.offset.0,
        "crcVerdict": crc.map_or_else(|error| error.to_string(), |()| "ok".to_owned()),
        "attributes": entry.attributes,
        "maxTimestamp": entry.timestamp.0,
    });
    if detail == Detail::Batches {
        return output.item("message set", 1, fields).map(|()| is_intact);
    }
    let records = match entry.records(LEGACY_BYTES_MAX) {
        Ok(records) => records
            .iter()
            .map(|record| content::record(Topic::Plain, record, detail == Detail::Values))
            .collect(),
        Err(error) => {
            output.count_fault();
            vec![json!({"undecodable": error.to_string()})]
        }
    };
    output.with_records("message set", &mut fields, records).map(|()| is_intact)
}

/// The entry at a position of a segment.
pub enum Entry {
    Batch(Batch),
    /// A message of format 0 or 1.
    Legacy(LegacyEntry),
    Broken {
        reason: String,
        /// Bytes up to the end of the file.
        rest: u64,
    },
    End,
}

impl Entry {
    /// Returns the header of a batch. That of a legacy message has only its offset and timestamp.
    pub fn header(&self) -> Option<BatchHeader> {
        match self {
            Self::Batch(batch) => Some(batch.header),
            Self::Legacy(entry) => Some(BatchHeader {
                base_offset: entry.offset,
                max_timestamp: entry.timestamp,
                ..BatchHeader::default()
            }),
            Self::Broken { .. } | Self::End => None,
        }
    }
}

/// A segment being read from its beginning.
pub struct SegmentFile {
    file: BufReader<File>,
    size: u64,
    /// Where [`Self::next_entry`] reads.
    pub position: u64,
}

impl SegmentFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        Ok(Self { file: BufReader::with_capacity(1 << 20, file), size, position: 0 })
    }

    /// Continues reading at `position`, or at the end of a shorter file.
    pub fn seek(&mut self, position: u64) -> io::Result<()> {
        self.position = position.min(self.size);
        // A relative seek keeps the buffer.
        let current = self.file.stream_position()?;
        self.file.seek_relative(self.position as i64 - current as i64)
    }

    /// Reads one batch. After [`Entry::Broken`] nothing follows.
    pub fn next_entry(&mut self) -> io::Result<Entry> {
        let rest = self.size - self.position;
        if rest == 0 {
            return Ok(Entry::End);
        }
        let broken = |reason: String| Ok(Entry::Broken { reason, rest });
        if rest < LOG_OVERHEAD_BYTES as u64 {
            return broken("truncated header".to_owned());
        }
        let mut head = [0; LOG_OVERHEAD_BYTES];
        self.file.read_exact(&mut head)?;
        let length = i32::from_be_bytes([head[8], head[9], head[10], head[11]]);
        let size = match u64::try_from(length) {
            Ok(length) if length > 0 => length + LOG_OVERHEAD_BYTES as u64,
            _ => return broken(format!("invalid length {length}")),
        };
        if size > rest {
            return broken(format!("truncated batch of {size} bytes"));
        }
        let mut bytes = head.to_vec();
        bytes.resize(size as usize, 0);
        self.file.read_exact(&mut bytes[LOG_OVERHEAD_BYTES..])?;
        let bytes = Bytes::from(bytes);
        let entry = match bytes.get(16) {
            Some(0 | 1) => LegacyEntry::split_first(&bytes)
                .and_then(|found| found.ok_or(ottla_record::BatchError::Length(length)))
                .map(|(entry, _)| Entry::Legacy(entry)),
            _ => Batch::parse(&bytes).map(Entry::Batch),
        };
        match entry {
            Ok(entry) => {
                self.position += size;
                Ok(entry)
            }
            Err(error) => broken(error.to_string()),
        }
    }
}
