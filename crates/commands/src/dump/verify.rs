//! `ottla dump --verify`: checks index entries against their segment, and the fields of `quorum-state`.
//!
//! An index is read before its segment, so that it cannot be ahead of the segment of a running node.
//!
//! An offset entry names the last offset of the batch at its position; a time entry names the largest
//! timestamp up to a batch, and the last offset of the batch that has it; a transaction entry ends at an abort marker
//! of its producer. Entries ascend.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result};
use ottla_commit_log::index::{AbortedTxn, IndexEntry, OffsetEntry, TimeEntry};
use ottla_quorum::state_file;
use ottla_record::BatchHeader;
use ottla_record::control::ControlType;
use serde_json::Value;

use super::Kind;
use super::output::Output;
use super::segment::{Entry, SegmentFile, control_type};
use super::side_files::{self, IndexFile};

/// Checks one entry, given the one before.
type Check<'a, E> = dyn FnMut(Option<&E>, &E) -> Result<(), String> + 'a;

pub fn offset_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    let mut last_offsets = HashMap::new();
    walk(path, |position, header, _| {
        last_offsets.insert(position, header.last_offset());
    })?;
    let mut check = |before: Option<&OffsetEntry>, entry: &OffsetEntry| {
        if before.is_some_and(|before| before.offset >= entry.offset || before.position >= entry.position) {
            return Err("out of order with the previous entry".to_owned());
        }
        match last_offsets.get(&u64::from(entry.position)) {
            None => Err(format!("no batch starts at position {}", entry.position)),
            Some(last) if *last != entry.offset => {
                Err(format!("the batch at this position ends at offset {last}"))
            }
            Some(_) => Ok(()),
        }
    };
    entries(&index, output, side_files::offset_entry, &mut check)
}

pub fn time_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    // Last offset of the batch → its timestamp, and the largest of all batches up to it.
    let mut timestamps = HashMap::new();
    let mut largest = None;
    walk(path, |_, header, _| {
        largest = largest.max(Some(header.max_timestamp));
        timestamps.insert(header.last_offset(), (header.max_timestamp, largest));
    })?;
    let mut check = |before: Option<&TimeEntry>, entry: &TimeEntry| {
        if before.is_some_and(|before| before.offset > entry.offset || before.timestamp > entry.timestamp) {
            return Err("out of order with the previous entry".to_owned());
        }
        match timestamps.get(&entry.offset) {
            None => Err(format!("no batch ends at offset {}", entry.offset)),
            Some((own, _)) if *own != entry.timestamp => {
                Err(format!("the batch at this offset has timestamp {}", own.0))
            }
            Some((_, largest)) if *largest != Some(entry.timestamp) => {
                Err("an earlier batch has a later timestamp".to_owned())
            }
            Some(_) => Ok(()),
        }
    };
    entries(&index, output, side_files::time_entry, &mut check)
}

pub fn txn_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    let mut aborts = HashMap::new();
    walk(path, |_, header, control| {
        if control == Some(ControlType::Abort) {
            aborts.insert(header.last_offset(), header.producer_id);
        }
    })?;
    let mut check = |before: Option<&AbortedTxn>, entry: &AbortedTxn| {
        if before.is_some_and(|before| before.last_offset >= entry.last_offset)
            || entry.first_offset > entry.last_offset
        {
            return Err("out of order with the previous entry".to_owned());
        }
        if entry.last_stable_offset.0.saturating_sub(1) > entry.last_offset.0 {
            return Err("the last stable offset is past the marker".to_owned());
        }
        match aborts.get(&entry.last_offset) {
            None => Err(format!("no abort marker at offset {}", entry.last_offset)),
            Some(id) if *id != entry.producer_id => {
                Err(format!("the marker at this offset belongs to producer {id}"))
            }
            Some(_) => Ok(()),
        }
    };
    entries(&index, output, side_files::aborted_txn, &mut check)
}

fn entries<E: IndexEntry>(
    index: &IndexFile<E>,
    output: &mut Output,
    fields: fn(&E) -> Value,
    check: &mut Check<'_, E>,
) -> Result<()> {
    output.summary.index_entries += index.entries.len() as u64;
    let mut before = None;
    for entry in &index.entries {
        let verdict = check(before, entry);
        let mut fields = fields(entry);
        if verdict.is_err() {
            output.count_fault();
        }
        fields["verdict"] = verdict.err().unwrap_or_else(|| "ok".to_owned()).into();
        output.item("entry", 1, fields)?;
        before = Some(entry);
    }
    index.note_rest(output)
}

/// Visits the position, header and control type of each batch in an index's segment, up to the first corrupt one.
fn walk(index: &Path, mut visit: impl FnMut(u64, &BatchHeader, Option<ControlType>)) -> Result<()> {
    let name = index.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let base = name.split('.').next().unwrap_or_default();
    // A suffix such as `.deleted` is shared by the files of a segment.
    let suffix = name.splitn(3, '.').nth(2).map(|suffix| format!(".{suffix}")).unwrap_or_default();
    let log = index.with_file_name(format!("{base}.log{suffix}"));
    let mut segment = SegmentFile::open(&log).with_context(|| format!("open {}", log.display()))?;
    loop {
        let position = segment.position;
        let entry = segment.next_entry()?;
        let Some(header) = entry.header() else { return Ok(()) };
        let control = if let Entry::Batch(batch) = &entry { control_type(batch) } else { None };
        visit(position, &header, control);
    }
}

/// Prints `quorum-state`, and checks that a node can read it.
pub fn quorum_state(path: &Path, output: &mut Output) -> Result<()> {
    let faults = output.summary.faults;
    side_files::dump(path, Kind::QuorumState, output)?;
    if output.summary.faults == faults
        && let Err(error) = state_file::parse(&std::fs::read_to_string(path)?)
    {
        output.fault(1, error)?;
    }
    Ok(())
}
