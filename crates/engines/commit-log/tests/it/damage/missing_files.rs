//! Deletions of a segment whose file somebody else has already removed.

use ottla_commit_log::Disk;

use super::*;

/// Returns a log that has lost the `.log` file of one segment since it was loaded, and has not noticed that.
fn without_file(index: usize, config: &LogConfig) -> (LogDir, Log) {
    let (disk, dir, log) = transactional_log(config);
    stop(&dir, log);
    let (disk, dir, mut log) = restart(&disk, config);
    // This closes the descriptors.
    log.close().unwrap();
    disk.remove_file(&path_of(&segment_name(&log, index))).unwrap();
    (dir, log)
}

fn segment_count() -> usize {
    transactional_log(&settings()).2.segment_count()
}

#[test]
fn retention_deletes_a_segment_without_a_file_when_its_records_expire() {
    let config = LogConfig { retention_ms: 1000, ..settings() };
    for index in 0..segment_count() {
        for is_noticed in [false, true] {
            let (_dir, mut log) = without_file(index, &config);
            if is_noticed {
                scrub(&log);
            }
            assert_eq!(log.apply_retention(NOW + 1000).unwrap(), 0, "{index}");
            assert_eq!(log.apply_retention(NOW + 2000).unwrap(), segment_count(), "{index}");
        }
    }
}

#[test]
fn segment_that_retention_finds_without_a_file_is_repaired() {
    let config = LogConfig { retention_ms: 1000, ..settings() };
    let original = all(&transactional_log(&config).2);
    let (dir, mut log) = without_file(0, &config);
    assert_eq!(log.apply_retention(NOW).unwrap(), 0);
    repair_from(&dir, &mut log, &original).unwrap();
    assert_eq!((dir.findings().count(DamageKind::Gap), all(&log)), (1, original));
}

#[test]
fn truncation_removes_a_segment_without_a_file() {
    let original = all(&transactional_log(&settings()).2);
    for index in 0..segment_count() {
        for end in original.iter().map(|it| it.header.base_offset) {
            let (dir, mut log) = without_file(index, &settings());
            log.set_aside_from(end, NOW).unwrap();
            repair_from(&dir, &mut log, &original).unwrap();
            let left = Vec::from_iter(original.iter().filter(|it| it.header.base_offset < end).cloned());
            assert_eq!((log.log_end_offset(), all(&log)), (end, left), "{index}");
        }
    }
}

#[test]
fn retention_takes_the_log_offline_if_its_disk_has_failed() {
    let (disk, _dir, mut log) = transactional_log(&LogConfig { retention_ms: 1000, ..settings() });
    disk.fail_dir(log.path());
    log.apply_retention(NOW + 2000).unwrap_err();
    assert!(log.is_offline());
}
