//! Which ranges the reads, the scrub and a start find, and what is stored about them.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, write_file_atomically};
use ottla_commit_log::{Disk, Disposition, checkpoint};
use ottla_model::{BrokerEpoch, Monotonic, TopicPartition, Uuid};
use ottla_record::BatchBuilder;

use super::*;

fn read_at(log: &LogView, offset: i64) -> Result<Vec<(i64, i64)>, ReadError> {
    let bytes = log.read_bytes(Offset(offset), Offset::MAX, 1 << 20)?;
    Ok(offsets(&Batches::new(bytes).map(Result::unwrap).collect::<Vec<_>>()))
}

fn remove_segment(disk: &SimDisk, name: &str) {
    let files = file_names(disk)
        .into_iter()
        .filter(|file| file.starts_with(&name[..20]) && !file.contains("snapshot"));
    files.for_each(|file| disk.remove_file(&path_of(&file)).unwrap());
}

#[test]
fn reads_end_before_a_damaged_range_and_continue_after_it() {
    let (disk, dir, log) = transactional_log(&settings());
    flip_records(&disk, &log, &[3]);
    assert_eq!(read_at(&log, 0).unwrap(), [(0, 1), (2, 2)]);
    assert!(read_at(&log, 3).unwrap_err().awaits_repair());
    assert_eq!(read_at(&log, 4).unwrap(), [(4, 4), (5, 5)]);
    assert_eq!((ranges(&log), dir.findings().count(DamageKind::Batch)), (vec![(DamageKind::Batch, 3, 3)], 1));
}

#[test]
fn fetch_verifies_only_what_was_not_written_or_verified_within_the_age() {
    let (disk, _dir, mut log) = transactional_log(&LogConfig { verify_age_ms: 60_000, ..settings() });
    let (old, in_tail) = (place_of(&log, 3), place_of(&log, 20));
    let flip = |(path, at): &(std::path::PathBuf, u64)| {
        disk.damage(path, SimDamage::Flip { position: at + 63, mask: 1 }).unwrap()
    };
    let pass = |seconds: std::ops::Range<i64>| {
        seconds.for_each(|second| log.expire_checks(Monotonic(1000 * second)))
    };
    flip(&in_tail);
    pass(0..25);
    assert!(read_at(&log, 20).is_ok());
    pass(25..60);
    assert!(read_at(&log, 20).is_err() && read_at(&log, 3).is_ok());
    flip(&old);
    assert!(read_at(&log, 3).is_ok());
    pass(60..120);
    log.set_config(LogConfig { verify_age_ms: -1, ..settings() });
    assert!(read_at(&log, 3).is_ok());
    log.set_config(LogConfig { verify_age_ms: 60_000, ..settings() });
    assert!(read_at(&log, 3).is_err());
}

#[test]
fn scrub_finds_damage_below_the_page_cache_and_the_cache_repairs_it() {
    let (disk, dir, mut log) = transactional_log(&settings());
    let (original, (path, position)) = (all(&log), place_of(&log, 9));
    disk.damage(&path, SimDamage::FlipBelowCache { position: position + 63, mask: 1 }).unwrap();
    assert_eq!(all(&log), original);
    disk.set_clock_ms(NOW.0 + 5000);
    scrub(&log);
    assert_eq!(ranges(&log), [(DamageKind::Batch, 9, 9)]);
    repair_with(&dir, &mut log, |repair, damage| repair.patch_from_cache(damage).map(|it| assert!(it)))
        .unwrap();
    disk.drop_page_cache();
    assert_eq!((all(&log), disk.modified_ms(&path).unwrap()), (original, NOW.0));
}

#[test]
fn unreadable_page_is_damage_and_leaves_the_log_online() {
    let config = LogConfig { verify_age_ms: 0, ..config() };
    let (disk, dir, mut log) = new_log(&config);
    (0..30).for_each(|n| _ = append(&mut log, batch(1, 952, n)));
    settle(&dir, &mut log);
    let original = all(&log);
    assert_eq!(original[0].bytes.len(), 1024);
    disk.damage(&place_of(&log, 0).0, SimDamage::Unreadable(8192..12288)).unwrap();
    for finder in [scrub, |log: &LogView| assert_eq!(read_at(log, 0).unwrap().len(), 8)] {
        let (_, dir, mut log) = restart(&disk, &config);
        finder(&log);
        assert_eq!((ranges(&log), log.unreadable_segments()), (vec![(DamageKind::Unreadable, 8, 11)], 1));
        assert_eq!(read_at(&log, 12).unwrap().len(), 18);
        repair_from(&dir, &mut log, &original).unwrap();
        assert_eq!(all(&log), original);
    }
}

#[test]
fn range_does_not_end_at_a_batch_inside_a_value() {
    let (disk, dir, mut log) = new_log(&LogConfig { verify_age_ms: 0, ..config() });
    let (mut inner, mut outer) = (
        BatchBuilder::default().base_offset(Offset(1)).leader_epoch(LeaderEpoch(0)),
        BatchBuilder::default(),
    );
    inner.append(NOW, None, Some(b"forged"));
    outer.append(NOW, None, Some(&inner.build()));
    for batch in [batch(1, 5, 0), Batch::parse(&outer.build()).unwrap(), batch(1, 5, 0)] {
        append(&mut log, batch);
    }
    settle(&dir, &mut log);
    let ((path, position), next) = (place_of(&log, 1), place_of(&log, 2).1);
    disk.damage(&path, SimDamage::Flip { position: position + 16, mask: 8 }).unwrap();
    scrub(&log);
    assert_eq!(log.damage()[0].ranges[0].bytes, position..next);
}

#[test]
fn missing_segment_is_a_gap_that_survives_restarts_and_keeps_the_log_start() {
    for index in 0..3 {
        let (disk, dir, log) = transactional_log(&settings());
        let (original, expected, sizes, name) =
            (all(&log), committed(&log), log.segment_sizes(), segment_name(&log, index));
        stop(&dir, log);
        remove_segment(&disk, &name);
        let disk = restart(&disk, &settings()).0.crash(CrashImage::LoseUnsynced);
        let (_, dir, mut log) = restart(&disk, &settings());
        assert_eq!(ranges(&log), [(DamageKind::Gap, sizes[index].0.0, sizes[index + 1].0.0 - 1)]);
        assert!(log.log_start_offset() == Offset(0) && expected.starts_with(&committed(&log)), "{index}");
        repair_from(&dir, &mut log, &original).unwrap();
        assert_eq!((all(&log), committed(&log), log.segment_sizes()), (original, expected, sizes));
    }
}

#[test]
fn segment_that_is_removed_while_the_log_is_open_is_found_by_the_scrub() {
    let (disk, dir, mut log) = transactional_log(&settings());
    let (original, expected) = (all(&log), committed(&log));
    remove_segment(&disk, &segment_name(&log, 2));
    scrub(&log);
    assert_eq!(ranges(&log)[0].0, DamageKind::Gap);
    repair_from(&dir, &mut log, &original).unwrap();
    let log = restart(&disk, &settings()).2;
    assert_eq!((all(&log), committed(&log)), (original, expected));
}

#[test]
fn missing_or_shorter_last_segment_is_reported_as_a_shortened_log() {
    for kept_bytes in [None, Some(0), Some(78), Some(100)] {
        let (disk, dir, log) = transactional_log(&settings());
        let (name, original) = (segment_name(&log, 3), all(&log));
        stop(&dir, log);
        match kept_bytes {
            Some(len) => write(&disk, &name, &read(&disk, &name)[..len]),
            None => remove_segment(&disk, &name),
        }
        let dir = open_dir(disk, DIR);
        let loaded = load_dir(&dir, &settings());
        assert_eq!((loaded.report.logs_shortened, dir.findings().count(DamageKind::Gap)), (1, 1));
        assert!(original.starts_with(&all(&loaded.logs[0])), "{kept_bytes:?}");
    }
}

#[test]
fn missing_transaction_index_is_rebuilt_before_the_log_serves() {
    for is_clean in [true, false] {
        let (disk, dir, log) = transactional_log(&settings());
        let expected = committed(&log);
        if is_clean {
            stop(&dir, log);
        }
        let indexes: Vec<_> =
            file_names(&disk).into_iter().filter(|name| name.ends_with(".txnindex")).collect();
        indexes.iter().for_each(|name| disk.remove_file(&path_of(name)).unwrap());
        let (_, dir, log) = restart(&disk, &settings());
        assert_eq!((committed(&log), dir.findings().count(DamageKind::Index)), (expected, 3), "{is_clean}");
    }
}

#[test]
fn scrub_finds_a_transaction_index_that_was_missing_before_it_was_listed() {
    let (disk, dir, log) = transactional_log(&settings());
    let expected = committed(&log);
    stop(&dir, log);
    disk.remove_file(&path_of("00000000000000000000.txnindex")).unwrap();
    disk.remove_file(&Path::new(DIR).join(".ottla-checks")).unwrap();
    let (_, dir, mut log) = restart(&disk, &settings());
    scrub(&log);
    assert_eq!(committed(&log), []);
    repair_from(&dir, &mut log, &[]).unwrap();
    assert_eq!(committed(&log), expected);
}

#[test]
fn listing_is_discarded_after_another_program_has_run() {
    let (disk, dir, log) = transactional_log(&settings());
    let (name, second) = (segment_name(&log, 0), log.segment_sizes()[1].0);
    stop(&dir, log);
    remove_segment(&disk, &name);
    let marker = checkpoint::format_clean_shutdown(BrokerEpoch(2));
    write_file_atomically(&disk, &Path::new(DIR).join(checkpoint::CLEAN_SHUTDOWN), marker.as_bytes())
        .unwrap();
    let (_, dir, mut log) = restart(&disk, &settings());
    assert_eq!(log.log_start_offset(), second);
    assert_undamaged(&dir, &mut log, "");
}

#[test]
fn confirmed_gap_is_served_and_is_not_reported_again() {
    let (disk, dir, log) = transactional_log(&settings());
    let name = segment_name(&log, 1);
    stop(&dir, log);
    remove_segment(&disk, &name);
    let (disk, dir, mut log) = restart(&disk, &settings());
    confirm_gaps(&dir, &mut log);
    assert_eq!(all(&log).len(), 13);
    stop(&dir, log);
    let (_, dir, mut log) = restart(&disk, &settings());
    assert_undamaged(&dir, &mut log, "");
}

#[test]
fn requested_pass_and_its_findings_continue_after_a_restart() {
    let (disk, dir, log) = transactional_log(&settings());
    flip_records(&disk, &log, &[3, 14]);
    log.request_scrub();
    let mut job = log.scrub_job(NOW).unwrap().unwrap();
    while job.step().unwrap().is_some() {}
    let left = log.size_bytes() - log.segment_sizes()[0].1;
    stop(&dir, log);
    let log = restart(&disk, &settings()).2;
    assert_eq!((log.is_scrub_pending(), log.scrub_bytes_left(), ranges(&log).len()), (true, left, 1));
    scrub(&log);
    let state = log.scrub_state();
    assert_eq!((state.is_requested, state.last_pass, ranges(&log).len()), (false, Some(NOW), 2));
}

#[test]
fn truncation_inside_a_damaged_range_keeps_its_earlier_offsets_for_the_repair() {
    let (disk, dir, mut log) = transactional_log(&settings());
    let original = all(&log);
    flip_records(&disk, &log, &[9, 10]);
    log.truncate_to(Offset(10), NOW).unwrap();
    assert_eq!(ranges(&log), [(DamageKind::Batch, 9, 9)]);
    let rest: Vec<_> = original.iter().filter(|it| it.header.base_offset >= Offset(10)).cloned().collect();
    log.append_as_follower(rest, NOW).unwrap();
    log.set_high_watermark(log.log_end_offset());
    repair_from(&dir, &mut log, &original).unwrap();
    assert_eq!((all(&log), committed(&log)), (original, committed(&transactional_log(&settings()).2)));
}

/// No checksum covers a base offset or a length.
#[test]
fn damaged_header_past_the_recovery_point_neither_extends_the_log_nor_passes_for_a_torn_write() {
    for (offset, byte) in (0..3).flat_map(|offset| (0..12).map(move |byte| (offset, byte))) {
        let (disk, _dir, mut log) = new_log(&config());
        (0..3).for_each(|_| _ = append(&mut log, batch(1, 3, NOW.0)));
        let (path, position) = place_of(&log, offset);
        disk.damage(&path, SimDamage::Flip { position: position + byte, mask: 4 }).unwrap();
        let loaded = load_dir(&open_dir(disk.kill(), DIR), &config());
        let found = (loaded.report.logs_shortened, loaded.logs[0].fetch_position().0);
        assert_eq!(found, (1, Offset(offset)), "byte {byte}");
    }
}

#[test]
fn directory_with_the_id_of_another_topic_is_not_adopted() {
    let (disk, dir, log) = new_log(&config());
    let (own_id, other_id) = (log.topic_id(), Uuid::from_u128(77 << 64));
    let other = dir.create_log(&TopicPartition::new("u", 0), other_id, config(), NOW).unwrap();
    let copied = other.path().join("partition.metadata");
    dir.close_logs(vec![other]).unwrap();
    stop(&dir, log);
    disk.rename(&copied, &path_of("partition.metadata")).unwrap();
    let choose = |_: &_, id| if id == own_id { Disposition::Load(config()) } else { Disposition::Stray };
    assert!(open_dir(disk.kill(), DIR).load_all(1, &choose, NOW).unwrap().logs.is_empty());
}

#[test]
fn listing_replaces_a_damaged_checkpoint_of_recovery_points() {
    let (disk, _dir, log) = transactional_log(&settings());
    flip_records(&disk, &log, &[2]);
    write_file_atomically(&disk, &Path::new(DIR).join(checkpoint::RECOVERY_POINT_CHECKPOINT), b"?").unwrap();
    assert_eq!(restart(&disk, &settings()).2.log_end_offset(), log.log_end_offset());
}
