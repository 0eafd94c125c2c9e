//! An undamaged log yields no finding, whatever happens to it during a pass.

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{CheckedReader, CleanerLimits, ScrubJob};
use ottla_model::random::Random;
use ottla_model::{Monotonic, ProducerId};

use super::*;

fn append_any(log: &mut Log, random: &mut Random, epoch: i32) {
    let producer = 1 + random.below(2) as i64;
    let sequence = log.producers().get(ProducerId(producer)).map_or(0, |state| state.last_sequence() + 1);
    let (batch, origin) = match random.below(6) {
        0 => (marker(producer, 0, TransactionResult::Abort), MARKER),
        1 => (marker(producer, 0, TransactionResult::Commit), MARKER),
        2 | 3 => (producer_batch(producer, 0, sequence, 1 + random.below(2) as i32, true), CLIENT),
        _ => (batch(1 + random.below(3) as i32, 5, NOW.0 + random.below(1000) as i64), CLIENT),
    };
    stage(log, batch, epoch, origin);
    log.write_staged().unwrap();
    log.set_high_watermark(log.log_end_offset());
}

/// Cleans up to `groups_max` groups, as a cleaning that is interrupted does.
fn clean_some(dir: &LogDir, log: &mut Log, groups_max: u64, step: i64) {
    let Some(cleanable) =
        log.cleanable(dir.cleaner_offset(&tp()), NOW).unwrap().filter(|it| it.is_due(log.config()))
    else {
        return;
    };
    let mut cleaning =
        log.clean_job(cleanable, CleanerLimits::default(), NOW + step).start(&mut |_| ()).unwrap();
    for _ in 0..groups_max {
        match cleaning.next_group(&mut |_| ()).unwrap() {
            Some(group) => assert!(log.put_cleaned(group).unwrap()),
            None => return dir.set_cleaner_offset(&tp(), log.complete_clean(cleaning).unwrap().0).unwrap(),
        }
    }
}

/// Copies the log as a move between directories does, and replaces it with the copy.
fn move_log(dir: &LogDir, log: Log) -> Log {
    let mut future =
        dir.create_future_log(&tp(), log.topic_id().unwrap(), log.config().clone(), NOW).unwrap();
    future.truncate_fully_and_start_at(log.log_start_offset(), NOW).unwrap();
    let bytes = CheckedReader::new(log.view(), log.log_start_offset(), Offset::MAX).read(usize::MAX).unwrap();
    future
        .append_as_follower(
            Batches::new(bytes.unwrap_or_default()).map(Result::unwrap).collect::<Vec<_>>(),
            NOW,
        )
        .unwrap();
    dir.remove_dir(&dir.delete_log(log).unwrap()).unwrap();
    dir.promote_future_log(&mut future).unwrap();
    settle(dir, &mut future);
    future
}

#[test]
fn compaction_truncation_retention_moves_and_crashes_yield_no_finding() {
    for seed in 0..std::env::var("DAMAGE_SEEDS").map_or(60, |count| count.parse().unwrap()) {
        let config = LogConfig {
            cleanup_compact: seed % 2 == 0,
            min_cleanable_dirty_ratio: 0.0,
            delete_retention_ms: 10,
            retention_bytes: 3000,
            file_delete_delay_ms: 0,
            ..settings()
        };
        let ((mut disk, mut dir, mut log), mut random, mut epoch) = (new_log(&config), Random::new(seed), 0);
        settle(&dir, &mut log);
        let mut job: Option<ScrubJob> = None;
        // Torn writes after an unsynced truncation can mix two histories, which is damage.
        let mut is_truncated = false;
        for step in 0..150 {
            let span = log.log_end_offset() - log.log_start_offset();
            let (action, offset) =
                (random.below(16), log.log_end_offset() + -(random.below(span.min(12) as u64 + 1) as i64));
            match action {
                0 => {
                    // A follower truncates where a batch of its leader ends.
                    let end = read_all(&log, offset, 1).first().map_or(offset, |it| it.header.next_offset());
                    log.truncate_to(end, NOW).unwrap();
                    (epoch, is_truncated) = (epoch + 1, true);
                }
                1 | 2 => clean_some(&dir, &mut log, 1 + random.below(8), step),
                3 => _ = log.apply_retention(NOW).unwrap(),
                4 => log.delete_job(Monotonic::MAX).map_or((), |job| job.run().unwrap()),
                5 => log.sync_job(SyncKind::Checkpoint).map_or((), |job| {
                    log.complete_sync(job.run()).unwrap();
                    is_truncated = false;
                }),
                6 => dir.checkpoint_recovery_points().unwrap(),
                7 if step % 3 == 0 => log = move_log(&dir, log),
                8 => {
                    let torn = if is_truncated { CrashImage::LoseUnsynced } else { CrashImage::Torn(seed) };
                    let image =
                        [CrashImage::ProcessKilled, torn, CrashImage::LoseUnsynced][step as usize % 3];
                    if step % 4 == 0 {
                        stop(&dir, log);
                    }
                    (disk, dir, log) = restart(&disk.crash(image), &config);
                    log.unconfirmed_gap().into_iter().for_each(|gap| log.truncate_to(gap, NOW).unwrap());
                    (job, epoch) = (None, epoch + 1);
                }
                _ => (0..3).for_each(|_| append_any(&mut log, &mut random, epoch)),
            }
            if job.as_mut().is_none_or(|job| job.step().unwrap().is_none()) {
                job = log.scrub_job(NOW).unwrap();
            }
            let what = format!("seed {seed}, step {step}, action {action}");
            if step % 5 == 0 || !dir.findings().is_empty() {
                assert_undamaged(&dir, &mut log, &what);
            }
        }
    }
}

#[test]
fn closing_time_index_entry_from_before_a_kill_survives_a_later_power_failure() {
    let config = LogConfig { index_interval_bytes: 4096, ..settings() };
    let (disk, dir, mut log) = new_log(&config);
    append(&mut log, batch(1, 3, NOW.0));
    settle(&dir, &mut log);
    log.close_segments_below(Offset(1), NOW).unwrap();
    log.write_staged().unwrap();
    let disk = disk.kill();
    let dir = open_dir(disk.clone(), dir.path());
    let mut log = load_dir(&dir, &config).logs.pop().unwrap();
    append(&mut log, batch(1, 3, NOW.0 + 1));
    settle(&dir, &mut log);
    let after = disk.crash(ottla_commit_log::disk::CrashImage::LoseUnsynced);
    assert_eq!(read(&after, "00000000000000000000.timeindex").len(), 12);
}

/// Without an exact listing, only the checkpointed recovery point tells a start how long the log must be.
#[test]
fn full_truncation_that_is_interrupted_at_any_step_is_no_loss() {
    let original = transactional_log(&settings()).0;
    for step in 0.. {
        let (disk, _dir, mut log) = restart(&original, &settings());
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let truncated = log.truncate_fully_and_start_at(Offset(100), NOW);
        for image in [CrashImage::ProcessKilled, CrashImage::Torn(step)] {
            let (_, dir, _log) = restart(&disk.crash(image), &settings());
            assert!(dir.findings().is_empty(), "step {step}, {image:?}: {:?}", dir.findings());
        }
        if truncated.is_ok() {
            return;
        }
    }
}

#[test]
fn durable_restart_that_is_interrupted_at_any_step_never_lowers_the_log_end() {
    let (original, _, log) = transactional_log(&settings());
    let end = log.log_end_offset();
    for (start, step) in
        [end, Offset(100)].into_iter().flat_map(|start| (0..200).map(move |step| (start, step)))
    {
        let (disk, dir, mut log) = restart(&original, &settings());
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let restarted = log.restart_durably_at(start, NOW);
        let killed = disk.crash(CrashImage::ProcessKilled);
        // Another thread may write the checkpoint at any step.
        disk.heal();
        dir.checkpoint_log_starts().unwrap();
        assert!(restarted.is_ok() || step < 199, "the steps do not cover the whole restart");
        for image in [killed, disk.crash(CrashImage::ProcessKilled)] {
            let (_, dir, log) = restart(&image, &settings());
            assert!(dir.findings().is_empty(), "step {step}: {:?}", dir.findings());
            assert!([end, start].contains(&log.log_end_offset()), "step {step}: {}", log.log_end_offset());
        }
    }
}

#[test]
fn restart_inside_a_batch_that_is_interrupted_at_any_step_never_lowers_the_log_end() {
    let (_, _, mut leader) = new_log(&settings());
    (0..2).for_each(|_| _ = append(&mut leader, batch(5, 3, NOW.0)));
    let batches = all(&leader).split_off(1);
    let (original, dir, mut log) = new_log(&settings());
    log.truncate_fully_and_start_at(Offset(7), NOW).unwrap();
    stop(&dir, log);
    for step in 0..200 {
        let (disk, dir, mut log) = restart(&original, &settings());
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let appended = log.append_as_electable_follower(batches.clone(), NOW);
        let killed = disk.crash(CrashImage::ProcessKilled);
        // Another thread may write the checkpoint at any step.
        disk.heal();
        dir.checkpoint_log_starts().unwrap();
        for image in [killed, disk.crash(CrashImage::ProcessKilled)] {
            let (_, dir, log) = restart(&image, &settings());
            assert!(dir.findings().is_empty(), "step {step}: {:?}", dir.findings());
            let offsets = (log.log_start_offset().0, log.log_end_offset().0);
            assert!([(7, 7), (7, 10)].contains(&offsets), "step {step}: {offsets:?}");
            assert!(appended.is_err() || offsets == (7, 10), "step {step}: {offsets:?}");
        }
        if appended.is_ok() {
            return;
        }
    }
    panic!("the steps do not cover the whole restart");
}
