//! Changes to the log directories of a host that is down.

use std::io;

use ottla_commit_log::disk::read_file;
use ottla_commit_log::{Disk, OpenMode, names};
use ottla_model::Offset;
use ottla_record::Batches;

use crate::cluster::host::Host;
use crate::cluster::session::Partition;

/// Removes the directory of a replica. Returns whether there was one.
pub fn remove(host: &Host, partition: Partition) -> io::Result<bool> {
    let Some(dir) = host.directory(partition) else { return Ok(false) };
    for file in host.disk.list(&dir)? {
        host.disk.remove_file(&dir.join(file.name))?;
    }
    host.disk.remove_dir(&dir)?;
    host.disk.sync_all(&dir)?;
    Ok(true)
}

/// Removes the batch that has `offset` from a replica, and all later ones. Returns the new log end offset.
pub fn truncate(host: &Host, partition: Partition, offset: Offset) -> io::Result<Offset> {
    let (disk, dir) = (&host.disk, host.directory(partition).ok_or(io::ErrorKind::NotFound)?);
    let files = disk.list(&dir)?;
    let bases = files.iter().filter_map(|file| names::parse_offset_file(&file.name, names::LOG));
    let base = bases.filter(|base| *base <= offset).max().ok_or(io::ErrorKind::NotFound)?;
    let segment = names::offset_file(base, names::LOG);
    // The broker rebuilds the indexes of the truncated segment.
    for file in files.iter().filter(|file| file.name != segment) {
        let file_offset = file.name.split_once('.').and_then(|(it, _)| names::parse_offset_file(it, ""));
        if file_offset >= Some(base) {
            disk.remove_file(&dir.join(&file.name))?;
        }
    }
    let (mut end, mut size_bytes) = (base, 0);
    let batches = Batches::new(read_file(disk, &dir.join(&segment))?.into()).map_while(Result::ok);
    for batch in batches.take_while(|batch| batch.header.next_offset() <= offset) {
        (end, size_bytes) = (batch.header.next_offset(), size_bytes + batch.bytes.len() as u64);
    }
    disk.open(&dir.join(&segment), OpenMode::ReadWrite)?.set_len(size_bytes)?;
    disk.sync_all(&dir)?;
    Ok(end)
}
