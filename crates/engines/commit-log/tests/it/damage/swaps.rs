//! A crash at every step of each kind of swap, and the rules for compacted ranges.

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{CleanerLimits, Disk};
use ottla_record::BatchBuilder;

use super::*;

/// Stops `repair` at each of its operations. After the restart, it must reach the result of an undisturbed run.
fn crash_at_every_step(
    damaged: &SimDisk,
    config: &LogConfig,
    repair: impl Fn(&LogDir, &mut Log) -> Result<(), StorageError>,
) -> Log {
    let start = |disk: &SimDisk| {
        let (disk, dir, log) = restart(disk, config);
        scrub(&log);
        (disk, dir, log)
    };
    let (disk, dir, mut expected) = start(damaged);
    let (first, damage) = (disk.operations(), ranges(&expected));
    repair(&dir, &mut expected).unwrap();
    assert!(disk.operations() > first + 20 && !damage.is_empty());
    for stop_at in first..=disk.operations() {
        let (disk, dir, mut log) = start(damaged);
        disk.inject(SimFault::StopAt(stop_at));
        let is_done = repair(&dir, &mut log).is_ok();
        let torn = (0..3).map(|seed| CrashImage::Torn(seed * 7919 + stop_at));
        for image in [CrashImage::ProcessKilled, CrashImage::LoseUnsynced].into_iter().chain(torn) {
            let what = format!("stopped at {stop_at}, {image:?}");
            let (_, dir, mut log) = start(&disk.crash(image));
            assert!(
                ranges(&log).is_empty() || ranges(&log) == damage && !is_done,
                "{what}: {:?}",
                ranges(&log)
            );
            repair(&dir, &mut log).expect(&what);
            assert_eq!(offsets(&all(&log)), offsets(&all(&expected)), "{what}");
            assert_eq!(committed(&log), committed(&expected), "{what}");
        }
    }
    expected
}

#[test]
fn splice_of_a_closed_or_an_active_segment_survives_a_crash_at_every_step() {
    for offsets in [[2, 4], [18, 20]] {
        let (disk, dir, log) = transactional_log(&settings());
        let original = all(&log);
        flip_records(&disk, &log, &offsets);
        stop(&dir, log);
        assert_eq!(
            all(&crash_at_every_step(&disk, &settings(), |dir, log| repair_from(dir, log, &original))),
            original
        );
    }
}

#[test]
fn filling_a_gap_of_two_segments_survives_a_crash_at_every_step() {
    let (disk, dir, log) = transactional_log(&settings());
    let (original, names) = (all(&log), [1, 2].map(|index| segment_name(&log, index)));
    stop(&dir, log);
    names.iter().for_each(|name| disk.remove_file(&path_of(name)).unwrap());
    assert_eq!(
        all(&crash_at_every_step(&disk, &settings(), |dir, log| repair_from(dir, log, &original))),
        original
    );
}

#[test]
fn accepted_loss_survives_a_crash_at_every_step() {
    let (disk, dir, log) = transactional_log(&settings());
    flip_records(&disk, &log, &[3, 4]);
    stop(&dir, log);
    crash_at_every_step(&disk, &settings(), |dir, log| give_up(dir, log).map(drop));
}

fn compacted() -> LogConfig {
    LogConfig { cleanup_compact: true, cleanup_delete: false, ..settings() }
}

/// Returns a log in which compaction has removed every second batch, and the batches before that.
fn compacted_log() -> (SimDisk, LogDir, Log, Vec<Batch>) {
    let (disk, dir, mut log) = new_log(&compacted());
    for n in 0..26 {
        let mut builder = BatchBuilder::default();
        builder.append(NOW + n, Some(&[if n % 2 == 0 { n as u8 } else { 99 }]), Some(b"v"));
        append(&mut log, Batch::parse(&builder.build()).unwrap());
    }
    settle(&dir, &mut log);
    let before = all(&log);
    crate::compaction::clean(&dir, &mut log, CleanerLimits::default(), NOW).unwrap();
    (disk, dir, log, before)
}

#[test]
fn replaced_prefix_survives_a_crash_at_every_step_and_is_cleaned_again() {
    let (disk, dir, log, uncompacted) = compacted_log();
    let end = dir.cleaner_offset(&tp()).unwrap();
    flip_records(&disk, &log, &[8]);
    stop(&dir, log);
    // The second source has nothing left of the last segments.
    for source in [&uncompacted[..], &uncompacted[..3]] {
        let repaired = crash_at_every_step(&disk, &compacted(), |dir, log| {
            repair_with(dir, log, |repair, damage| {
                assert!(repair.is_compacted(damage));
                source_batches(source, &(Offset(0)..end)).iter().try_for_each(|batch| repair.add(batch))?;
                repair.replace_prefix(end);
                Ok(())
            })?;
            assert_eq!(dir.cleaner_offset(&tp()), Some(Offset(0)));
            Ok(())
        });
        let is_kept = |it: &&Batch| source.contains(it) || it.header.base_offset >= end;
        assert_eq!(committed(&repaired), uncompacted.iter().filter(is_kept).cloned().collect::<Vec<_>>());
    }
}

#[test]
fn only_the_stored_batch_of_a_compacted_range_is_recognised_whichever_byte_is_damaged() {
    let (disk, dir, log, uncompacted) = compacted_log();
    let (original, (path, position)) = (all(&log), place_of(&log, 8));
    stop(&dir, log);
    for position in position..position + uncompacted[8].bytes.len() as u64 {
        let (disk, dir, mut log) = restart(&disk, &compacted());
        disk.damage(&path, SimDamage::Flip { position, mask: 2 }).unwrap();
        scrub(&log);
        assert_eq!(log.cleanable(None, NOW).unwrap(), None, "{position}");
        let same = |repair: &mut Repair, damage: &Damage| {
            for batch in source_batches(&uncompacted, &damage.offsets) {
                repair.is_stored_next(damage, &batch)?.then(|| repair.add(&batch)).transpose()?;
            }
            assert!(repair.patch_as_stored(damage), "{position}");
            Ok(())
        };
        repair_with(&dir, &mut log, same).unwrap();
        assert_eq!(all(&log), original, "{position}");
    }
}

#[test]
fn repair_stops_a_cleaning_and_waits_for_it() {
    let (disk, _dir, log, _) = compacted_log();
    let job = log.clean_job(log.cleanable(None, NOW).unwrap().unwrap(), CleanerLimits::default(), NOW);
    flip_records(&disk, &log, &[25]);
    scrub(&log);
    let repair = log.repair(Offset(25)).unwrap();
    assert!(repair.awaits_cleaner());
    assert!(matches!(job.start(&mut |_| ()), Err(StorageError::Damaged { .. })));
    assert!(!repair.awaits_cleaner());
}
