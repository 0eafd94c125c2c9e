//! Changes to the files in a partition's directory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::wire::Cursor;

/// A change to a batch.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// One bit of its records.
    Bit,
    /// The 512 bytes around its start, which include the end of the previous batch.
    Sector,
    /// Its base offset grows by two. The checksum covers neither this field nor the next two.
    BaseOffset,
    Length,
    Epoch,
}

/// Returns the segment that has an offset.
pub fn segment_of(log: &Path, offset: i64) -> Result<PathBuf> {
    let limit = log.join(format!("{offset:020}.log"));
    let segment = artifacts::sorted(log, "log")?.into_iter().rfind(|path| *path <= limit);
    segment.with_context(|| format!("{} has no offset {offset}", log.display()))
}

/// Damages the batch with this base offset.
pub fn batch(log: &Path, offset: i64, fault: Fault) -> Result<()> {
    let path = segment_of(log, offset)?;
    let (bytes, mut at) = (fs::read(&path)?, 0);
    loop {
        ensure!(at < bytes.len(), "{} has no batch at offset {offset}", path.display());
        let mut header = Cursor(&bytes[at..]);
        if header.i64()? == offset {
            break;
        }
        at += 12 + usize::try_from(header.i32()?)?;
    }
    match fault {
        Fault::Bit => flip(&path, at + 70),
        Fault::Sector => overwrite(&path, at - 256, &[0; 512]),
        Fault::BaseOffset => overwrite(&path, at, &(offset + 2).to_be_bytes()),
        Fault::Length => flip(&path, at + 10),
        Fault::Epoch => flip(&path, at + 14),
    }
}

/// Flips the lowest bit of a byte.
pub fn flip(path: &Path, position: usize) -> Result<()> {
    let bytes = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let byte = bytes.get(position).with_context(|| format!("{} is too short", path.display()))?;
    overwrite(path, position, &[byte ^ 1])
}

/// Writes in place, both to the page cache and to the disk.
fn overwrite(path: &Path, position: usize, bytes: &[u8]) -> Result<()> {
    let file = File::options().write(true).open(path)?;
    file.write_all_at(bytes, position as u64)?;
    Ok(file.sync_data()?)
}

/// Deletes the segment that has an offset, with its indexes.
pub fn remove_segment(log: &Path, offset: i64) -> Result<()> {
    let segment = segment_of(log, offset)?;
    Ok(["log", "index", "timeindex"].iter().try_for_each(|it| fs::remove_file(segment.with_extension(it)))?)
}

/// Deletes all files with this extension, of which there must be one.
pub fn remove_all(log: &Path, extension: &str) -> Result<()> {
    let files = artifacts::sorted(log, extension)?;
    ensure!(!files.is_empty(), "{} has no .{extension} file", log.display());
    Ok(files.iter().try_for_each(fs::remove_file)?)
}

/// Changes the producer id of the first aborted transaction.
pub fn transaction_index(log: &Path) -> Result<()> {
    flip(artifacts::sorted(log, "txnindex")?.first().context("find a .txnindex file")?, 6)
}
