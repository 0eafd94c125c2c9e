//! A checkpointed log start offset that is higher than the listed one.

use std::path::Path;

use ottla_commit_log::disk::{SimFault, write_file_atomically};
use ottla_commit_log::{Disposition, Run};

use super::exact_listing::{running, start};
use super::*;

/// Returns the disk of the killed process 1, whose checkpoint says that the log starts at offset 7.
fn with_raised_checkpoint() -> SimDisk {
    let (disk, dir, _log) = running(&settings());
    dir.checkpoint_log_starts().unwrap();
    let (disk, path) = (disk.kill(), Path::new(DIR).join("log-start-offset-checkpoint"));
    write_file_atomically(&disk, &path, b"0\n1\nt 0 7\n").unwrap();
    disk
}

#[test]
fn records_that_another_program_has_deleted_stay_deleted() {
    let (dir, log) = start(&with_raised_checkpoint(), &settings(), (7, 2), false);
    assert_eq!((log.log_start_offset(), dir.findings().is_empty()), (Offset(7), true));
}

#[test]
fn records_that_another_program_has_deleted_stay_deleted_if_a_start_is_interrupted() {
    for step in 0.. {
        let disk = with_raised_checkpoint();
        let dir = open_dir(disk.clone(), DIR);
        dir.begin_run(Run { id: 2, previous_id: Some(7), has_claim: false });
        disk.inject(SimFault::StopAt(disk.operations() + step));
        let loaded = dir.load_all(1, &|_, _| Disposition::Load(settings()), NOW);
        assert_eq!(start(&disk.kill(), &settings(), (2, 3), false).1.log_start_offset(), Offset(7), "{step}");
        if loaded.is_ok() {
            return;
        }
    }
}

#[test]
fn damaged_checkpoint_deletes_no_record_if_no_other_program_has_run() {
    let (dir, log) = start(&with_raised_checkpoint(), &settings(), (1, 2), true);
    assert_eq!((log.log_start_offset(), dir.findings().rebuilds()), (Offset::ZERO, 1));
}
