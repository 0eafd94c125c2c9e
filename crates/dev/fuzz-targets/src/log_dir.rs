//! A log directory with one partition on a simulated disk, for the recovery targets.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_commit_log::disk::read_file;
use ottla_commit_log::names::{LOG, parse_offset_file};
use ottla_commit_log::{
    Disk, Disposition, FileCache, Log, LogConfig, LogContext, LogDir, OpenMode, SimDisk, StorageError,
    TailBudget,
};
use ottla_model::{BrokerEpoch, Millis, Offset};
use ottla_record::Batch;

pub const DIR: &str = "/data";
pub const PARTITION_DIR: &str = "/data/topic-0";
pub const NOW: Millis = Millis(1_700_000_100_000);

/// Returns a config with which a few kilobytes make several segments and index entries.
pub fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1000,
        index_interval_bytes: 150,
        transaction_verification: false,
        ..LogConfig::default()
    }
}

pub fn open_dir(disk: &SimDisk) -> LogDir {
    let context =
        LogContext { files: FileCache::new(Arc::new(disk.clone()), 100), tails: TailBudget::new(0) };
    LogDir::open(context, DIR).expect("the directory opens")
}

/// Loads the directory as a broker does at startup.
pub fn load(disk: &SimDisk) -> Result<(LogDir, Log), StorageError> {
    let dir = open_dir(disk);
    let mut loaded = dir.load_all(1, &|_, _| Disposition::Load(config()), NOW)?;
    Ok((dir, loaded.logs.pop().expect("the partition is loaded")))
}

pub fn close(dir: &LogDir, log: Log) {
    dir.close_logs(vec![log]).and_then(|()| dir.close_clean(BrokerEpoch(1))).expect("the log closes");
}

pub fn write(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    let file = disk.open(path, OpenMode::CreateEmpty);
    file.and_then(|file| file.write_all_at(bytes, 0)).expect("a simulated write succeeds");
}

/// Returns the paths of the partition's segments, or those of all its other files.
pub fn list(disk: &SimDisk, segments: bool) -> Vec<PathBuf> {
    let entries = disk.list(Path::new(PARTITION_DIR)).expect("the partition exists").into_iter();
    let selected = entries.filter(|entry| parse_offset_file(&entry.name, LOG).is_some() == segments);
    selected.map(|entry| Path::new(PARTITION_DIR).join(entry.name)).collect()
}

/// Returns the bytes of all segments, in order.
pub fn segment_bytes(disk: &SimDisk) -> Vec<u8> {
    list(disk, true).iter().flat_map(|path| read_file(disk, path).expect("a listed file exists")).collect()
}

/// Asserts that a read at the first or last offset of any of `batches` returns that batch.
pub fn assert_serves(log: &Log, batches: &[Batch]) {
    for batch in batches {
        for offset in [batch.header.base_offset, batch.header.last_offset()] {
            let read =
                log.read_bytes(offset, Offset::MAX, 1).unwrap_or_else(|error| panic!("{offset}: {error}"));
            assert!(read == batch.bytes, "a read at offset {offset} does not return its batch");
        }
    }
}
