//! The refresh of a follower's log that has missed a marker, which its leader has dropped with the aborted record.

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_model::Monotonic;

use super::*;

/// Returns the follower's log, and the leader's batches.
fn outdated_log() -> (SimDisk, LogDir, Log, Vec<Batch>) {
    let (disk, dir, mut log) = new_log(&settings());
    append(&mut log, producer_batch(1, 0, 0, 1, true));
    (0..12).for_each(|n| _ = append(&mut log, batch(1, 3, NOW.0 + n)));
    settle(&dir, &mut log);
    log.mark_outdated().unwrap();
    assert_eq!(log.last_stable_offset(), Offset::ZERO);
    let source = all(&log).split_off(1);
    (disk, dir, log, source)
}

/// Refreshes an outdated log and rebuilds its producer state, as a broker does. `meanwhile` precedes the swap.
fn refresh(
    dir: &LogDir,
    log: &mut Log,
    source: &[Batch],
    meanwhile: fn(&mut Log),
) -> Result<(), StorageError> {
    if let Some(mut repair) = log.refresh() {
        let end = log.close_segments_below(Offset::MAX, NOW)?;
        source_batches(source, &(Offset::ZERO..end)).iter().try_for_each(|batch| repair.add(batch))?;
        repair.replace_prefix(end);
        log.sync_job(SyncKind::Checkpoint).map_or(Ok(()), |job| log.complete_sync(job.run()))?;
        dir.checkpoint_recovery_points()?;
        let rewritten = log.rewrite_job(repair, NOW).unwrap().run()?.unwrap();
        meanwhile(log);
        log.put_repaired(rewritten)?;
    }
    while let Some(job) = log.reindex_job() {
        log.complete_reindex(job.run())?;
    }
    Ok(())
}

#[test]
fn refresh_ends_the_open_transaction_despite_a_crash_at_any_step() {
    let (original, dir, log, source) = outdated_log();
    stop(&dir, log);
    let (disk, dir, mut log) = restart(&original, &settings());
    let first = disk.operations();
    refresh(&dir, &mut log, &source, |_| ()).unwrap();
    assert!(disk.operations() > first + 20);
    for stop_at in first..=disk.operations() {
        let (disk, dir, mut log) = restart(&original, &settings());
        disk.inject(SimFault::StopAt(stop_at));
        let _ = refresh(&dir, &mut log, &source, |_| ());
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced, CrashImage::Torn(stop_at)] {
            let what = format!("stopped at {stop_at}, {image:?}");
            let (_, dir, mut log) = restart(&disk.crash(image), &settings());
            assert!(all(&log).ends_with(&source), "{what}");
            refresh(&dir, &mut log, &source, |_| ()).expect(&what);
            assert!(!log.is_outdated(), "{what}");
            assert_eq!((all(&log), committed(&log)), (source.clone(), source.clone()), "{what}");
        }
    }
}

/// A follower of a compacted leader sees an epoch begin at its first remaining batch.
#[test]
fn refresh_with_an_earlier_start_of_an_epoch_reports_no_damage() {
    let config = LogConfig { cleanup_compact: true, ..settings() };
    let (_, _, mut leader) = new_log(&config);
    [0, 0, 1, 1, 1].into_iter().for_each(|epoch| _ = stage(&mut leader, batch(1, 3, NOW.0), epoch, CLIENT));
    leader.write_staged().unwrap();
    let whole = all(&leader);
    // A source without the last offsets makes the refresh add an empty batch for them.
    for source in [&whole[..], &whole[..3]] {
        let (disk, dir, mut log) = new_log(&config);
        log.append_as_follower(whole[..2].to_vec(), NOW).unwrap();
        log.append_as_follower(whole[4..].to_vec(), NOW).unwrap();
        settle(&dir, &mut log);
        log.mark_outdated().unwrap();
        refresh(&dir, &mut log, source, |_| ()).unwrap();
        assert!(all(&log).starts_with(source));
        assert_eq!(log.end_offset_for_epoch(LeaderEpoch(0)), Some((LeaderEpoch(0), Offset(2))));
        assert_undamaged(&dir, &mut log, "after the refresh");
        assert!(read(&disk, "leader-epoch-checkpoint").ends_with(b"\n1 2\n"));
    }
}

#[test]
fn refresh_is_void_if_the_follower_is_absent_again_before_the_swap() {
    let (_disk, dir, mut log, source) = outdated_log();
    let before = all(&log);
    refresh(&dir, &mut log, &source, |log| log.mark_outdated().unwrap()).unwrap();
    assert!(log.is_outdated() && all(&log) == before);
}

#[test]
fn retention_waits_for_a_refresh() {
    let (_disk, dir, mut log, source) = outdated_log();
    let second = log.segment_sizes()[1].0;
    log.increment_log_start(second);
    refresh(&dir, &mut log, &source, |log| assert_eq!(log.apply_retention(NOW).unwrap(), 0)).unwrap();
    log.increment_log_start(log.log_end_offset());
    assert!(!log.is_outdated() && log.apply_retention(NOW).unwrap() > 0);
}

/// Records a failed refresh at each of these seconds, and returns whether the follower may then join the ISR.
fn may_join_after(log: &Log, seconds: impl IntoIterator<Item = i64>) -> bool {
    for second in seconds {
        log.set_refresh_failure("no response".to_owned(), false, Monotonic(1000 * second));
    }
    log.outdated().unwrap().may_join()
}

#[test]
fn follower_may_join_after_many_failures_under_one_leader() {
    let (_disk, _dir, log, _) = outdated_log();
    assert!(!may_join_after(&log, (0..70).step_by(10)));
    log.reset_refresh_failures();
    assert!(!may_join_after(&log, (100..170).step_by(10)) && may_join_after(&log, [170]));
}

#[test]
fn follower_may_not_join_earlier_if_its_failures_follow_each_other_quickly() {
    let (_disk, _dir, log, _) = outdated_log();
    assert!(!may_join_after(&log, [0]));
    log.reset_refresh_failures();
    assert!(!may_join_after(&log, 100..125) && may_join_after(&log, [125]));
}
