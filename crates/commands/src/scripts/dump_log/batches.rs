//! The lines of `kafka-dump-log` for the batches and records of segments and metadata snapshots.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use ottla_model::Offset;
use ottla_record::legacy::LegacyEntry;
use ottla_record::{Batch, Codec, LOG_OVERHEAD_BYTES, Record, TimestampType, last_sequence};

use super::super::java;
use super::{Dump, decoder};
use crate::dump::{Entry, SegmentFile, base_offset};

/// The bytes of a batch up to its magic. Apache Kafka does not examine a tail that is no longer than this.
const HEAD_BYTES: u64 = 17;
/// The lowest valid length field, which is that of an empty message of format 0.
const LENGTH_MIN: i32 = 14;

impl Dump<'_> {
    pub(super) fn segment(&mut self, path: &Path) -> Result<()> {
        writeln!(self.out, "Log starting offset: {}", base_offset(path)?)?;
        self.batches(path)
    }

    pub(super) fn metadata_snapshot(&mut self, path: &Path) -> Result<()> {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        if stem == "bootstrap" {
            writeln!(self.out, "KRaft bootstrap snapshot")?;
        } else {
            let id = stem
                .split_once('-')
                .and_then(|(end, epoch)| end.parse::<i64>().ok().zip(epoch.parse::<i32>().ok()));
            let (end, epoch) = id.context("the name of a snapshot must be OFFSET-EPOCH.checkpoint")?;
            writeln!(self.out, "Snapshot end offset: {end}, epoch: {epoch}")?;
        }
        self.batches(path)
    }

    fn batches(&mut self, path: &Path) -> Result<()> {
        let mut file = SegmentFile::open(path)?;
        let is_deep = self.decoder.is_some() || self.options.has("deep-iteration");
        let (mut previous, mut gaps) = (Offset(-1), Vec::new());
        loop {
            let position = file.position;
            let entry = file.next_entry()?;
            if self.bytes_max.is_some_and(|max| file.position > max || position + HEAD_BYTES >= max) {
                break;
            }
            let records = match &entry {
                Entry::End => break,
                Entry::Broken { reason, rest } => {
                    self.broken_tail(path, position, *rest, reason)?;
                    break;
                }
                Entry::Batch(batch) => {
                    self.batch(batch, position)?;
                    is_deep.then(|| batch.records()?.collect::<Result<Vec<_>, _>>())
                }
                Entry::Legacy(message) => {
                    self.legacy_message(message, position)?;
                    is_deep.then(|| message.records(Batch::MAX_DECOMPRESSED_BYTES))
                }
            };
            let records = records
                .transpose()
                .with_context(|| format!("the batch at position {position} is corrupt"))?;
            for record in records.unwrap_or_default() {
                if record.offset.0 != previous.0.wrapping_add(1) {
                    gaps.push(format!("  {previous} is followed by {}", record.offset));
                }
                previous = record.offset;
                self.record(&entry, &record)?;
            }
        }
        self.report("Non-consecutive offsets in ", path, gaps)
    }

    /// Prints the size of a truncated last batch. Fails on any other corruption.
    fn broken_tail(&mut self, path: &Path, position: u64, rest: u64, reason: &str) -> Result<()> {
        if rest > HEAD_BYTES {
            let mut length = [0; 4];
            File::open(path)?.read_exact_at(&mut length, position + 8)?;
            let length = i32::from_be_bytes(length);
            if length < LENGTH_MIN || length as u64 + LOG_OVERHEAD_BYTES as u64 <= rest {
                bail!("the batch at position {position} is corrupt: {reason}");
            }
        }
        if self.bytes_max.is_none() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            writeln!(self.out, "Found {rest} invalid bytes at the end of {name}")?;
        }
        Ok(())
    }

    fn batch(&mut self, batch: &Batch, position: u64) -> Result<()> {
        let header = &batch.header;
        writeln!(
            self.out,
            "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} \
             producerEpoch: {} partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {} \
             position: {position} {}: {} size: {} magic: 2 compresscodec: {} crc: {} isvalid: {}",
            header.base_offset,
            header.last_offset(),
            header.record_count,
            header.base_sequence,
            header.last_sequence(),
            header.producer_id.0,
            header.producer_epoch.0,
            header.leader_epoch.0,
            header.is_transactional(),
            header.is_control(),
            java::optional_long(header.delete_horizon().map(|horizon| horizon.0)),
            timestamp_type(header.timestamp_type()),
            header.max_timestamp.0,
            header.size_bytes(),
            header.codec()?.name(),
            header.crc,
            batch.verify_crc().is_ok()
        )?;
        Ok(())
    }

    fn legacy_message(&mut self, message: &LegacyEntry, position: u64) -> Result<()> {
        writeln!(
            self.out,
            "offset: {} position: {position} {}: {} size: {} magic: {} compresscodec: {} crc: {} isvalid: {}",
            message.offset,
            legacy_timestamp_type(message),
            message.timestamp.0,
            message.bytes.len(),
            message.magic,
            message.codec()?.name(),
            legacy_crc(message),
            message.verify_crc().is_ok()
        )?;
        Ok(())
    }

    fn record(&mut self, entry: &Entry, record: &Record) -> Result<()> {
        let mut separator = "| ";
        if !self.options.has("skip-record-metadata") {
            write!(self.out, "| {}", metadata(entry, record)?)?;
            separator = " ";
        }
        let is_control = entry.header().is_some_and(|header| header.is_control());
        if let Some(decoder) = self.decoder.as_ref().filter(|_| !is_control) {
            let (key, value) = decoder.decode(record)?;
            for (label, text) in [("key", key), ("payload", value)] {
                if let Some(text) = text {
                    write!(self.out, "{separator}{label}: {text}")?;
                    separator = " ";
                }
            }
        }
        Ok(writeln!(self.out)?)
    }
}

/// Formats the offset, the timestamp and the other fields of a record, without its key and value.
fn metadata(entry: &Entry, record: &Record) -> Result<String> {
    let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
    let start = |timestamp_type| {
        let (key, value) = (size(record.key.as_deref()), size(record.value.as_deref()));
        format!(
            "offset: {} {timestamp_type}: {} keySize: {key} valueSize: {value}",
            record.offset, record.timestamp.0
        )
    };
    Ok(match entry {
        Entry::Batch(Batch { header, .. }) => {
            let sequence = last_sequence(
                header.base_sequence,
                record.offset.0.wrapping_sub(header.base_offset.0) as i32,
            );
            let keys: Vec<_> = record.headers.iter().map(|(key, _)| String::from_utf8_lossy(key)).collect();
            let control = if header.is_control() { decoder::control(record)? } else { String::new() };
            let start = start(timestamp_type(header.timestamp_type()));
            format!("{start} sequence: {sequence} headerKeys: [{}]{control}", keys.join(","))
        }
        Entry::Legacy(message) if message.codec()? == Codec::None => {
            let start = start(legacy_timestamp_type(message));
            format!("{start} isValid: {} crc: {}", message.verify_crc().is_ok(), legacy_crc(message))
        }
        Entry::Legacy(wrapper) => start(legacy_timestamp_type(wrapper)),
        Entry::Broken { .. } | Entry::End => String::new(),
    })
}

fn timestamp_type(kind: TimestampType) -> &'static str {
    if kind == TimestampType::LogAppendTime { "LogAppendTime" } else { "CreateTime" }
}

fn legacy_timestamp_type(message: &LegacyEntry) -> &'static str {
    match (message.magic, message.attributes & LegacyEntry::LOG_APPEND_TIME) {
        (0, _) => "NoTimestampType",
        (_, 0) => "CreateTime",
        _ => "LogAppendTime",
    }
}

fn legacy_crc(message: &LegacyEntry) -> u32 {
    message.bytes[LOG_OVERHEAD_BYTES..].first_chunk().map_or(0, |crc| u32::from_be_bytes(*crc))
}
