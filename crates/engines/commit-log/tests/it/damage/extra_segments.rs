//! Segments of an older copy among the listed ones, as `rsync` without `--delete` leaves them.

use ottla_commit_log::disk::read_file;
use ottla_commit_log::{CleanerLimits, Disk};

use super::exact_listing::{compacted, running, start, without_segment};
use super::*;

fn files(disk: &SimDisk) -> Vec<(String, Vec<u8>)> {
    file_names(disk).into_iter().map(|name| (name.clone(), read(disk, &name))).collect()
}

/// Compacts the closed segments into one, and stops. Returns the batches that are left.
fn merge_and_stop(dir: &LogDir, mut log: Log) -> Vec<Batch> {
    log.set_config(LogConfig { segment_bytes: 1 << 20, ..compacted() });
    let cleanable = log.cleanable(None, NOW).unwrap().unwrap();
    let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ()).unwrap();
    while let Some(group) = cleaning.next_group(&mut |_| ()).unwrap() {
        assert!(log.put_cleaned(group).unwrap());
    }
    assert_eq!(log.segment_count(), 2);
    let batches = all(&log);
    stop(dir, log);
    batches
}

#[test]
fn segments_that_compaction_has_merged_away_are_kept_aside() {
    let (disk, dir, log) = running(&compacted());
    let (older, count) = (files(&disk), log.segment_count());
    let merged = Vec::from_iter((1..count - 1).map(|index| read(&disk, &segment_name(&log, index))));
    let expected = merge_and_stop(&dir, log);
    let present = file_names(&disk);
    older
        .iter()
        .filter(|(name, _)| !present.contains(name))
        .for_each(|(name, bytes)| write(&disk, name, bytes));
    let (dir, mut log) = start(&disk, &compacted(), (1, 2), false);
    assert_eq!((ranges(&log), all(&log)), (vec![], expected));
    let kept = Vec::from_iter(dir.kept_files().iter().map(|it| read_file(&disk, &it.path).unwrap()));
    assert!(!kept.is_empty() && kept == merged);
    scrub(&log);
    assert_eq!(ranges(&log), []);
    assert_eq!(stage(&mut log, batch(1, 3, NOW.0), 2, CLIENT).base_offset, Offset(21));
}

#[test]
fn segment_that_fills_a_listed_gap_is_loaded() {
    for config in [settings(), compacted()] {
        let expected = all(&running(&config).2);
        let (disk, name, bytes) = without_segment(1, &config);
        let (dir, log) = start(&disk, &config, (1, 2), false);
        stop(&dir, log);
        write(&disk, &name, &bytes);
        let (dir, log) = start(&disk, &config, (2, 3), false);
        assert_eq!((all(&log), dir.kept_files()), (expected, vec![]));
    }
}

#[test]
fn directory_of_a_replica_with_other_base_offsets_is_loaded() {
    let (disk, dir, log) = running(&settings());
    let expected = all(&log);
    stop(&dir, log);
    let (other, other_dir, other_log) = running(&LogConfig { segment_bytes: 220, ..settings() });
    stop(&other_dir, other_log);
    file_names(&disk).iter().for_each(|name| disk.remove_file(&path_of(name)).unwrap());
    files(&other).iter().for_each(|(name, bytes)| write(&disk, name, bytes));
    let (dir, log) = start(&disk, &settings(), (1, 2), false);
    assert_eq!((all(&log), dir.kept_files()), (expected, vec![]));
}
