//! The search for the first batch after a time.

use ottla_commit_log::{Disk, LogConfig, OpenMode};
use ottla_model::random::Random;
use ottla_model::{Millis, Offset};
use ottla_record::control::TransactionResult::Commit;

use crate::support::*;
use crate::transactions::end;

#[test]
fn continued_search_matches_the_batches_through_appends_truncations_deletions_and_clock_steps() {
    let config = LogConfig { segment_bytes: 5_000, index_interval_bytes: 300, ..config() };
    let ((_disk, _dir, mut log), mut random) = (new_log(&config), Random::new(1));
    let (mut time, mut earlier, mut held) = (NOW, None, 0);
    for _ in 0..1_500 {
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        match random.below(100) {
            0..2 => log.truncate_to((end + -(random.below(20) as i64)).max(start), NOW).unwrap(),
            2..4 => log.delete_records(start + random.below((end - start) as u64 + 1) as i64).unwrap(),
            4..6 => time = time + -100,
            6..10 => _ = append(&mut log, batch(1, 10, -1)),
            10..50 => time = time + random.below(40) as i64,
            _ => {
                _ = append(
                    &mut log,
                    batch(1 + random.below(3) as i32, 10, time.0 - 300 + random.below(400) as i64),
                )
            }
        }
        log.set_high_watermark(log.log_end_offset());
        let (start, found) = (log.log_start_offset(), log.view().time_limit(time, earlier).unwrap());
        let first =
            read_all(&log.view(), start, 100_000).into_iter().find(|it| it.header.max_timestamp > time);
        let expected = first.map(|it| (it.header.base_offset.max(start), Some(it.header.max_timestamp)));
        assert_eq!((found.offset, found.timestamp), expected.unwrap_or((log.log_end_offset(), None)));
        (earlier, held) = (Some(found), held + usize::from(expected.is_some()));
    }
    assert!((300..1_200).contains(&held), "{held} searches found a batch");
}

#[test]
fn marker_and_batch_without_a_timestamp_hold_nothing_back() {
    let (_disk, _dir, mut log) = new_log(&config());
    (0..600).for_each(|_| _ = append(&mut log, batch(1, 10, -1)));
    end(&mut log, 7, Commit);
    append(&mut log, batch(1, 10, 0));
    assert_eq!(log.view().time_limit(Millis(i64::MIN), None).unwrap().offset, Offset(601));
}

#[test]
fn damaged_timestamp_is_recorded_instead_of_holding_the_log_back() {
    const MAX_TIMESTAMP_AT: usize = 35;
    let (disk, _dir, mut log) = new_log(&LogConfig { verify_age_ms: 0, ..config() });
    for timestamp in [NOW, NOW, NOW, NOW + 50] {
        append(&mut log, batch(1, 10, timestamp.0));
    }
    let file = disk.open(&path_of("00000000000000000000.log"), OpenMode::ReadWrite).unwrap();
    file.write_all_at(&[0x7f], (batch(1, 10, 0).bytes.len() + MAX_TIMESTAMP_AT) as u64).unwrap();
    assert_eq!(log.view().time_limit(NOW, None).unwrap().offset, Offset(3));
    assert_eq!(log.view().damage()[0].ranges[0].offsets, Offset(1)..Offset(2));
}
