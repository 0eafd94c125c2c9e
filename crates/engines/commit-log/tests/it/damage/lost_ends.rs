//! What a log knows of its lost end outlasts the changes and crashes that follow.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{Disk, Disposition, Run};

use super::exact_listing::{proofs, running, start};
use super::*;

/// Opens the directory in the process `id`.
fn open(disk: &SimDisk, id: u64) -> LogDir {
    let dir = open_dir(disk.clone(), DIR);
    dir.begin_run(Run { id, previous_id: Some(id - 1), has_claim: false });
    dir
}

fn remove_segments(disk: &SimDisk) {
    for name in file_names(disk).iter().filter(|name| name.starts_with('0')) {
        disk.remove_file(&path_of(name)).unwrap();
    }
    disk.sync_all(Path::new(DIR)).unwrap();
}

#[test]
fn lost_end_outlasts_a_crash_at_any_step_of_the_start() {
    for step in 0.. {
        let (disk, dir, log) = running(&settings());
        let end = log.log_end_offset();
        stop(&dir, log);
        remove_segments(&disk);
        let dir = open(&disk, 2);
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let loaded = dir.load_all(1, &|_, _| Disposition::Load(settings()), NOW);
        let log = load_dir(&open(&disk.kill(), 3), &settings()).logs.pop().unwrap();
        assert_eq!(log.lost_end(), Some(Offset::ZERO..end), "step {step}");
        if loaded.is_ok() && !disk.stopped() {
            return;
        }
    }
}

#[test]
fn open_ended_loss_outlasts_a_restart_after_the_tier() {
    let after_tier = running(&settings()).2.local_start(NOW).unwrap();
    for is_lost in [true, false] {
        let disk = running(&settings()).0.kill();
        if is_lost {
            remove_segments(&disk);
        }
        let (_dir, mut log) = start(&disk, &settings(), (1, 2), true);
        assert_eq!(proofs(&log).is_empty(), !is_lost);
        log.restart_after_tier(&after_tier, NOW).unwrap();
        let restarted = load_dir(&open(&disk.crash(CrashImage::LoseUnsynced), 3), &settings());
        assert_eq!((log.is_replacement(), restarted.logs[0].is_replacement()), (is_lost, is_lost));
    }
}
