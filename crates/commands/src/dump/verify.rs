//! `ottla dump --verify`: checks index entries against their segment, and the fields of `quorum-state`.
//!
//! An index is read before its segment, so that it cannot be ahead of the segment of a running node.
//! The rules are those of the scrub: [`IndexCheck`].

use std::path::Path;

use anyhow::{Context, Result};
use ottla_commit_log::index::IndexEntry;
use ottla_commit_log::index::rules::{IndexCheck, WrongEntry};
use ottla_quorum::state_file;
use ottla_record::control::ControlType;
use serde_json::Value;

use super::Kind;
use super::output::Output;
use super::segment::{Entry, SegmentFile, control_type};
use super::side_files::{self, IndexFile};

pub fn offset_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    let check = walk(path, IndexCheck::new(&index.entries, &[]))?;
    entries(&index, output, side_files::offset_entry, |before, entry| check.offset_entry(before, entry))
}

pub fn time_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    let check = walk(path, IndexCheck::new(&[], &index.entries))?;
    entries(&index, output, side_files::time_entry, |before, entry| check.time_entry(before, entry))
}

pub fn txn_index(path: &Path, output: &mut Output) -> Result<()> {
    let index = IndexFile::read(path)?;
    let check = walk(path, IndexCheck::default())?;
    entries(&index, output, side_files::aborted_txn, |before, entry| check.aborted_txn(before, entry))
}

fn entries<E: IndexEntry>(
    index: &IndexFile<E>,
    output: &mut Output,
    fields: fn(&E) -> Value,
    check: impl Fn(Option<&E>, &E) -> Result<(), WrongEntry>,
) -> Result<()> {
    output.summary.index_entries += index.entries.len() as u64;
    let mut before = None;
    for entry in &index.entries {
        let verdict = check(before, entry);
        let mut fields = fields(entry);
        if verdict.is_err() {
            output.count_fault();
        }
        fields["verdict"] = verdict.map_or_else(|wrong| wrong.to_string(), |()| "ok".to_owned()).into();
        output.item("entry", 1, fields)?;
        before = Some(entry);
    }
    index.note_rest(output)
}

/// Adds the batches of an index's segment to `check`, up to the first corrupt one.
fn walk(index: &Path, mut check: IndexCheck) -> Result<IndexCheck> {
    let name = index.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let base = name.split('.').next().unwrap_or_default();
    // A suffix such as `.deleted` is shared by the files of a segment.
    let suffix = name.splitn(3, '.').nth(2).map(|suffix| format!(".{suffix}")).unwrap_or_default();
    let log = index.with_file_name(format!("{base}.log{suffix}"));
    let mut segment = SegmentFile::open(&log).with_context(|| format!("open {}", log.display()))?;
    loop {
        let position = segment.position;
        let entry = segment.next_entry()?;
        let Some(header) = entry.header() else { return Ok(check) };
        let control = if let Entry::Batch(batch) = &entry { control_type(batch) } else { None };
        check.add(position, &header, control == Some(ControlType::Abort));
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
