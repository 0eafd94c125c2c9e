//! Missing or damaged indexes, leader epochs, topic ids and checkpoints, and files that do not belong to a log.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{AppendOrigin, Disk, Disposition, FirstBatch, Log, LogConfig, OpenMode, SimDisk};
use ottla_model::{ErrorCode, LeaderEpoch, Offset, TopicPartition, Uuid};
use ottla_record::control::TransactionResult;

use crate::support::*;

const EPOCHS: &str = "leader-epoch-checkpoint";
const FIRST_TIME_INDEX: &str = "00000000000000000000.timeindex";
const SECOND_SEGMENT: &str = "00000000000000000010.log";

fn batch_bytes() -> usize {
    batch(1, 50, 0).bytes.len()
}

fn ten_per_segment() -> LogConfig {
    let segment_bytes = 10 * batch_bytes() as u32;
    LogConfig { segment_bytes, index_interval_bytes: 200, retention_ms: 60_000, ..config() }
}

/// Returns the disk of a cleanly closed log with the offsets 0 to 39 in four segments. Offset `n` has the timestamp
/// `NOW + n` and the leader epoch `n / 7`.
fn closed_log() -> SimDisk {
    let (disk, dir, mut log) = new_log(&ten_per_segment());
    for n in 0..40 {
        stage(&mut log, batch(1, 50, NOW.0 + n), n as i32 / 7, CLIENT);
    }
    log.write_staged().unwrap();
    log.set_high_watermark(Offset(40));
    stop(&dir, log);
    disk
}

/// Returns two copies of a cleanly closed directory: one as it is, and one without its clean shutdown marker.
fn clean_and_unclean(disk: &SimDisk) -> [SimDisk; 2] {
    let unclean = disk.crash(CrashImage::ProcessKilled);
    unclean.remove_file("/data/.kafka_cleanshutdown".as_ref()).unwrap();
    [disk.crash(CrashImage::ProcessKilled), unclean]
}

fn flip(disk: &SimDisk, name: &str, byte: usize, bit: u8) {
    let mut bytes = read(disk, name);
    bytes[byte] ^= 1 << bit;
    write(disk, name, &bytes);
}

fn reindex(log: &mut Log) {
    while let Some(job) = log.reindex_job() {
        log.complete_reindex(job.run()).unwrap();
    }
}

/// Asserts that every lookup in the log of [`closed_log`] is right, and that retention deletes nothing.
fn assert_intact(log: &mut Log, what: &str) {
    assert_eq!(log.apply_retention(NOW + 1000).unwrap(), 0, "{what}");
    assert_eq!(log.log_end_offset(), Offset(40), "{what}");
    assert_eq!(log.max_timestamp().unwrap(), Some((NOW + 39, Offset(39))), "{what}");
    for n in 0..40 {
        let plan = log.view().read(Offset(n), Offset(40), 1, FirstBatch::Whole).expect(what);
        assert_eq!((plan.base_offset, plan.size_bytes), (Some(Offset(n)), batch_bytes()), "{what}");
        assert_eq!(log.offset_for_timestamp(NOW + n).unwrap(), Some((NOW + n, Offset(n))), "{what}");
        assert_eq!(log.epochs().epoch_of(Offset(n)), Some(LeaderEpoch(n as i32 / 7)), "{what}");
    }
}

/// Damages the file `name`, and asserts that the log stays intact and that the file is rebuilt.
fn assert_rebuilt(original: &SimDisk, name: &str, what: &str, damage: impl Fn(&SimDisk)) {
    for disk in clean_and_unclean(original) {
        damage(&disk);
        let (disk, dir, mut log) = restart(&disk, &ten_per_segment());
        assert_intact(&mut log, what);
        reindex(&mut log);
        assert_intact(&mut log, what);
        assert!(log.reindex_job().is_none(), "{what}");
        stop(&dir, log);
        assert_eq!(read(&disk, name), read(original, name), "{what}");
    }
}

#[test]
fn intact_indexes_are_not_rebuilt() {
    for disk in clean_and_unclean(&closed_log()) {
        let mut log = restart(&disk, &ten_per_segment()).2;
        assert_intact(&mut log, "intact");
        assert!(log.reindex_job().is_none());
    }
}

#[test]
fn flipped_bit_in_an_index_changes_no_result() {
    let original = closed_log();
    let is_tested = |name: &String| name.ends_with("index") && !name.contains("10.") && !name.contains("20.");
    for name in file_names(&original).into_iter().filter(is_tested) {
        for byte in 0..read(&original, &name).len() {
            for disk in clean_and_unclean(&original) {
                flip(&disk, &name, byte, (byte % 7) as u8);
                let mut log = restart(&disk, &ten_per_segment()).2;
                assert_intact(&mut log, &format!("byte {byte} of {name}"));
            }
        }
    }
}

#[test]
fn missing_or_overwritten_index_is_rebuilt() {
    let original = closed_log();
    for name in file_names(&original).into_iter().filter(|name| name.ends_with("index")) {
        assert_rebuilt(&original, &name, &format!("{name} removed"), |disk| {
            disk.remove_file(&path_of(&name)).unwrap()
        });
        for bytes in [[0x90, 0x11, 0x22, 0x33, 0x70, 0x11, 0x22, 0x33], [0; 8], [0xff; 8]] {
            let what = format!("{name} filled with {bytes:?}");
            assert_rebuilt(&original, &name, &what, |disk| write(disk, &name, &bytes.repeat(6)));
        }
    }
}

#[test]
fn index_with_one_wrong_entry_is_rebuilt() {
    let original = closed_log();
    let index = "00000000000000000010.index";
    assert_rebuilt(&original, index, "position", |disk| flip(disk, index, 15, 2));
    assert_rebuilt(&original, index, "offset", |disk| flip(disk, index, 9, 2));
    assert_rebuilt(&original, FIRST_TIME_INDEX, "timestamp", |disk| flip(disk, FIRST_TIME_INDEX, 14, 0));
}

#[test]
fn retention_confirms_the_age_of_a_segment() {
    let original = closed_log();
    let last_entry = read(&original, FIRST_TIME_INDEX).len() - 12;
    let name = FIRST_TIME_INDEX;
    assert_rebuilt(&original, name, "35 years earlier", |disk| flip(disk, name, last_entry + 2, 0));
    assert_rebuilt(&original, name, "emptied", |disk| write(disk, name, &[]));
}

/// The youngest batch is in the middle of the segment, and the time index has lost its entry.
#[test]
fn time_index_that_lost_entries_hides_no_batch_and_expires_no_segment() {
    // Only retention reads past the first MiB after the last entry.
    for value_bytes in [50, 200_000] {
        let config = LogConfig { retention_ms: 60_000, index_interval_bytes: 200, ..config() };
        let (original, dir, mut log) = new_log(&config);
        for n in 0..11 {
            append(&mut log, batch(1, value_bytes, if n == 5 { NOW.0 } else { NOW.0 - 100_000 }));
        }
        log.set_high_watermark(Offset(11));
        stop(&dir, log);
        write(&original, FIRST_TIME_INDEX, &read(&original, FIRST_TIME_INDEX)[..12]);
        for disk in clean_and_unclean(&original) {
            let (_, dir, mut log) = restart(&disk, &config);
            assert_eq!(log.apply_retention(NOW).unwrap(), 0);
            assert_eq!(log.reindex_job().is_some(), value_bytes > 50);
            assert!(dir.rebuilds_requested() > 0 || value_bytes <= 50);
            reindex(&mut log);
            assert_eq!(log.offset_for_timestamp(NOW).unwrap(), Some((NOW, Offset(5))));
            assert_eq!(log.apply_retention(NOW).unwrap(), 0);
            assert_eq!(log.apply_retention(NOW + 60_001).unwrap(), 1);
        }
    }
}

#[test]
fn retention_leaves_a_long_confirmation_to_the_reindex_job() {
    let config = LogConfig { retention_ms: 1000, ..config() };
    let (disk, dir, mut log) = new_log(&config);
    (0..10).for_each(|_| _ = append(&mut log, batch(1, 1_000_000, NOW.0)));
    log.set_high_watermark(Offset(10));
    stop(&dir, log);
    let mut log = restart(&disk, &config).2;
    assert_eq!(log.apply_retention(NOW + 2000).unwrap(), 0);
    reindex(&mut log);
    assert_eq!(log.apply_retention(NOW + 2000).unwrap(), 1);
}

#[test]
fn reindex_covers_the_batches_that_are_appended_while_it_runs() {
    let config = LogConfig { index_interval_bytes: 200, ..config() };
    let (disk, dir, mut log) = new_log(&config);
    (0..200).for_each(|n| _ = append(&mut log, batch(1, 50, n)));
    checkpoint(&dir, &mut log);
    disk.open(&path_of("00000000000000000000.index"), OpenMode::CreateEmpty).unwrap();
    assert_eq!(read_all(&log.view(), Offset(5), 1).len(), 195);
    let outcome = log.reindex_job().unwrap().run();
    (200..210).for_each(|n| _ = append(&mut log, batch(1, 50, n)));
    log.complete_reindex(outcome).unwrap();
    assert_eq!(read(&disk, "00000000000000000000.index").len(), 104 * 8);
    assert_eq!(log.max_timestamp().unwrap().unwrap().1, Offset(209));
}

#[test]
fn damaged_transaction_index_is_rebuilt() {
    let (original, dir, mut log) = new_log(&ten_per_segment());
    for sequence in 0..20 {
        append(&mut log, producer_batch(1, 0, sequence, 1, true));
        stage(
            &mut log,
            marker(1, 0, TransactionResult::Abort),
            0,
            AppendOrigin::Marker { bumped_epoch: false },
        );
    }
    stop(&dir, log);
    let name = "00000000000000000000.txnindex";
    // The first offset, the last offset and the last stable offset of the second entry.
    for byte in [34 + 16, 34 + 24, 34 + 32] {
        for disk in clean_and_unclean(&original) {
            flip(&disk, name, byte, 0);
            let (disk, _dir, log) = restart(&disk, &ten_per_segment());
            assert_eq!(log.aborted_transactions(Offset(0), Offset(40)).unwrap().len(), 20);
            assert_eq!(read(&disk, name), read(&original, name));
        }
    }
}

#[test]
fn missing_or_wrong_leader_epochs_are_rebuilt() {
    let original = closed_log();
    assert_rebuilt(&original, EPOCHS, "removed", |disk| disk.remove_file(&path_of(EPOCHS)).unwrap());
    let text = String::from_utf8(read(&original, EPOCHS)).unwrap();
    let edits = [("5 35", "5 33"), ("5 35", "5 37"), ("5 35", "9 35"), ("2 14", "2 44"), ("5 35", "5 95")];
    let edited = edits.map(|(old, new)| text.replace(old, new).into_bytes());
    for bytes in edited.into_iter().chain([vec![], vec![0; 8], vec![0xff; 8], b"0\n1\n0 0\n".to_vec()]) {
        assert_rebuilt(&original, EPOCHS, &String::from_utf8_lossy(&bytes), |disk| {
            write(disk, EPOCHS, &bytes)
        });
    }
}

#[test]
fn damaged_partition_metadata_is_rebuilt() {
    let (original, name) = (closed_log(), "partition.metadata");
    for bytes in [&[][..], &[0; 43], &[0xff; 43], b"version: 0\ntopic_id: "] {
        let disk = original.crash(CrashImage::ProcessKilled);
        write(&disk, name, bytes);
        let (disk, _dir, mut log) = restart(&disk, &ten_per_segment());
        assert_eq!(log.topic_id(), None);
        log.set_topic_id(Uuid::from_u128(1 << 80)).unwrap();
        assert_intact(&mut log, name);
        assert_eq!(read(&disk, name), read(&original, name));
    }
}

#[test]
fn derived_files_are_rebuilt_in_memory_on_a_full_disk() {
    let original = closed_log();
    for has_recovery_point in [true, false] {
        for disk in clean_and_unclean(&original) {
            let is_derived = |name: &String| !name.ends_with(".log") && !name.ends_with(".snapshot");
            for name in file_names(&disk).into_iter().filter(is_derived) {
                disk.remove_file(&path_of(&name)).unwrap();
            }
            if !has_recovery_point {
                disk.remove_file("/data/recovery-point-offset-checkpoint".as_ref()).unwrap();
            }
            disk.inject(SimFault::Full(0));
            let dir = open_dir(disk.clone(), DIR);
            let mut log = load_dir(&dir, &ten_per_segment()).logs.remove(0);
            log.set_topic_id(Uuid::from_u128(1 << 80)).unwrap();
            assert_intact(&mut log, "full disk");
            disk.heal();
            stop(&dir, log);
            let (disk, _dir, mut log) = restart(&disk, &ten_per_segment());
            assert_intact(&mut log, "next start");
            for name in file_names(&original) {
                assert_eq!(read(&disk, &name), read(&original, &name), "{name}");
            }
        }
    }
}

#[test]
fn damaged_checkpoints_hide_no_records() {
    let files = ["recovery-point", "log-start", "replication", "cleaner"]
        .map(|kind| format!("{kind}-offset-checkpoint"));
    let overwrite = |disk: &SimDisk, name: &str, bytes: &[u8]| {
        disk.open(&Path::new(DIR).join(name), OpenMode::CreateEmpty).unwrap().write_all_at(bytes, 0).unwrap();
    };
    for bytes in [&[0; 64][..], &[0xff; 64], b"0\n1\nt 0 -9223372036854775808\n"] {
        for disk in clean_and_unclean(&closed_log()) {
            files.iter().for_each(|name| overwrite(&disk, name, bytes));
            assert_intact(&mut restart(&disk, &ten_per_segment()).2, "checkpoints");
        }
    }
    let disk = closed_log();
    overwrite(&disk, &files[1], b"0\n1\nt 0 95\n");
    overwrite(&disk, ".kafka_cleanshutdown", &[0xff; 8]);
    assert_intact(&mut restart(&disk, &ten_per_segment()).2, "log start past the log end");
}

#[test]
fn batch_outside_the_offsets_of_its_segment_is_reported_as_corrupt() {
    // Offset 15 becomes 4111 or 7, and offset 35 of the active segment becomes 4131.
    for (name, offset, byte, bit) in
        [(SECOND_SEGMENT, 15, 6, 4), (SECOND_SEGMENT, 15, 7, 3), ("00000000000000000030.log", 35, 6, 4)]
    {
        let disk = closed_log();
        flip(&disk, name, 5 * batch_bytes() + byte, bit);
        let mut log = restart(&disk, &ten_per_segment()).2;
        // The second round uses the ranges that the first has checked.
        for _ in 0..2 {
            let read = |from| log.view().read(Offset(from), Offset(40), 1 << 20, FirstBatch::Whole);
            assert_eq!(read(offset - 2).unwrap().size_bytes, 2 * batch_bytes());
            assert_eq!(read(offset - 5).unwrap().size_bytes, 5 * batch_bytes());
            let error = read(offset).unwrap_err();
            assert_eq!(error.error_code(), ErrorCode::CorruptMessage);
            assert!(error.to_string().contains(name), "{error}");
            assert_eq!(read(offset + 3).unwrap().size_bytes, 2 * batch_bytes());
            reindex(&mut log);
        }
        assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(40));
    }
}

#[test]
fn damaged_base_offset_of_the_last_batch_does_not_move_the_log_end() {
    // Offset 39 becomes 4135 or 7.
    for (byte, bit) in [(6, 4), (7, 5)] {
        let disk = closed_log();
        flip(&disk, "00000000000000000030.log", 9 * batch_bytes() + byte, bit);
        let mut log = restart(&disk, &ten_per_segment()).2;
        let error = log.view().read(Offset(39), Offset(40), 1, FirstBatch::Whole).unwrap_err();
        assert_eq!(error.error_code(), ErrorCode::CorruptMessage);
        assert_eq!(append(&mut log, batch(1, 1, 0)).base_offset, Offset(40));
    }
}

#[test]
fn foreign_directories_and_files_are_left_alone() {
    let disk = closed_log();
    for dir in ["lost+found", "backup-2024", "t-0.bak", "old-1.to-delete", "t-0/old.deleted"] {
        disk.create_dir(&Path::new(DIR).join(dir)).unwrap();
    }
    for file in ["notes.txt", "backup-2024/data.tar", "t-0/notes.deleted", "t-0/1.swap"] {
        disk.open(&Path::new(DIR).join(file), OpenMode::Create).unwrap();
    }
    let directories =
        || disk.list(DIR.as_ref()).unwrap().into_iter().filter(|entry| entry.is_dir).collect::<Vec<_>>();
    let before = (directories(), file_names(&disk));
    let choose = |partition: &TopicPartition, _| match *partition == tp() {
        true => Disposition::Load(ten_per_segment()),
        false => Disposition::Stray,
    };
    let mut loaded = open_dir(disk.clone(), DIR).load_all(1, &choose, NOW).unwrap();
    assert_intact(&mut loaded.logs[0], "foreign files");
    assert!(loaded.deleted_dirs.is_empty());
    assert_eq!((directories(), file_names(&disk)), before);
}
