//! Workloads that are stopped at every operation on the disk, and replays that are.

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_model::Offset;
use ottla_model::random::Random;

use super::workload::Step::{self, *};
use super::workload::{Workload, journal_files, start};

/// Leaves entries of a log in one file, and their `void` in the next one.
const VOID_IN_LATER_FILE: &[&[Step]] = &[
    &[Small(0), Small(1), Commit, Small(0), Commit, Small(0), Commit, Maintain(0)],
    &[Small(0), Commit, Small(1), Commit, Truncate(0, 3), Small(0), Sync(0), Small(0), Small(1), Commit],
];

fn check_images(workload: &Workload, seed: u64, what: &str) {
    for image in [CrashImage::LoseUnsynced, CrashImage::Torn(seed), CrashImage::Scattered(seed)] {
        workload.check(&workload.disk.crash(image), &format!("{what}, {image:?}"));
    }
    let killed = workload.disk.kill();
    workload.check(&killed, &format!("{what}, killed"));
    workload.check(&killed.crash(CrashImage::LoseUnsynced), &format!("{what}, power failure after a replay"));
}

/// Stops `run` at each of its operations, and returns the workload that was not stopped.
fn stop_everywhere(new: fn() -> Workload, run: impl Fn(&mut Workload) -> bool) -> Workload {
    let attempt = |count| {
        let mut workload = new();
        workload.disk.inject(SimFault::StopAt(workload.disk.operations() + count));
        let is_complete = run(&mut workload);
        assert_ne!(is_complete, workload.disk.stopped());
        check_images(&workload, count, &format!("stopped at {count}"));
        is_complete.then_some(workload)
    };
    (0..10_000).find_map(attempt).expect("the workload ends")
}

fn stop_steps(steps: &[&[Step]]) -> Workload {
    stop_everywhere(|| Workload::after(&[]), |workload| workload.run(&steps.concat()).is_ok())
}

#[test]
fn opening_and_closing_survive_every_crash() {
    let steps = [Small(0), Sync(0), Maintain(0), Small(0), Commit];
    stop_everywhere(Workload::new, |workload| workload.run(&steps).and_then(|()| workload.stop()).is_ok());
    let idle = stop_steps(&[&VOID_IN_LATER_FILE.concat(), &[Maintain(0), Maintain(60_000)]]);
    assert_eq!(journal_files(&idle.disk), 0);
}

#[test]
fn appends_rolls_and_reuse_survive_every_crash() {
    let reused = stop_steps(&[
        &[Small(0), Small(1), Commit, Large(0), Small(0), Small(1), Commit, Sync(0)],
        &[Small(0), Roll(0), Small(0), Commit, Sync(0), Maintain(0)],
        &[Small(0), Small(1), Commit, Maintain(0)].repeat(9),
    ]);
    assert_eq!((journal_files(&reused.disk), reused.ledgers[1].acknowledged), (2, Offset(12)));
}

#[test]
fn truncated_batches_never_return() {
    stop_steps(&[
        &[Small(0), Small(0), Small(0), Commit, Small(0), Truncate(0, 3), Large(0), Sync(0), Maintain(0)],
        &[Small(1), Small(1), Commit, Restart(1), Small(1), Sync(1), Small(1), Commit],
        // The journal has no room for the last of these.
        &[Small(0), Small(0), Commit, Truncate(0, 2), Small(0), Sync(0)].repeat(2),
    ]);
}

#[test]
fn truncation_across_segments_leaves_no_hole() {
    stop_steps(&[
        &[Small(0), Small(0), Commit, Roll(0), Sync(0), Truncate(0, 2), Small(0), Sync(0)].repeat(2)
    ]);
}

#[test]
fn batches_of_a_deleted_log_never_return() {
    stop_steps(&[&[Small(0), Small(0), Commit, Small(0), Recreate(0), Small(0), Sync(0), Small(0), Commit]]);
}

#[test]
fn compaction_and_retention_survive_every_crash() {
    let workload = stop_steps(&[
        &[Small(0), Small(0), Small(0), Small(0), Commit, Roll(0), Sync(0), Compact(0), Sync(0)],
        &[Maintain(0), Maintain(30_000), Small(0), Commit, Compact(0)],
        &[Small(1), Commit, Expire(1), Maintain(0), Maintain(30_000)],
    ]);
    assert_eq!((workload.ledgers[0].compacted, workload.logs[1].log_start_offset()), (Offset(5), Offset(2)));
}

#[test]
fn interrupted_replay_can_be_repeated() {
    let workload = Workload::after(&VOID_IN_LATER_FILE.concat());
    assert_eq!(journal_files(&workload.disk), 2);
    for crashed in [workload.disk.kill(), workload.disk.crash(CrashImage::LoseUnsynced)] {
        for stop_at in 0.. {
            let disk = crashed.kill();
            disk.inject(SimFault::StopAt(stop_at));
            assert_ne!(start(&disk).is_ok(), disk.stopped());
            for image in [CrashImage::LoseUnsynced, CrashImage::Scattered(stop_at)] {
                workload.check(&disk.crash(image), &format!("replay stopped at {stop_at}, {image:?}"));
            }
            if !disk.stopped() {
                break;
            }
        }
    }
}

/// `JOURNAL_SEEDS` sets the number of workloads.
#[test]
fn random_mix_of_all_steps_survives_a_crash() {
    for seed in 0..std::env::var("JOURNAL_SEEDS").map_or(40, |seeds| seeds.parse().unwrap()) {
        let (mut random, mut workload, mut steps) = (Random::new(seed), Workload::after(&[]), Vec::new());
        workload.disk.inject(SimFault::StopAt(workload.disk.operations() + random.below(400)));
        while workload.run(steps.last().copied().as_slice()).is_ok() {
            let log = random.below(2) as usize;
            steps.push(match random.below(50) {
                0 => Large(log),
                1 | 2 => Roll(log),
                3 => Checkpoint(log),
                4 | 5 => Truncate(log, 1 + random.below(4) as i64),
                6 => [Restart(log), Recreate(log), Expire(log)][random.below(3) as usize],
                7 => Compact(log),
                8..12 => Maintain(random.below(25_000) as i64),
                12..18 => Sync(log),
                18..30 => Commit,
                _ => Small(log),
            });
        }
        assert!(workload.disk.stopped(), "seed {seed}");
        check_images(&workload, seed, &format!("seed {seed}, {steps:?}"));
    }
}
