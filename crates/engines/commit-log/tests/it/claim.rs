//! The claim of a dead process holds only while the page cache has been kept.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, SimFault, read_file, write_file_atomically};
use ottla_commit_log::{Disk, LogDir, OnDamage, OpenMode, SimDisk, claim};
use ottla_model::BrokerEpoch;

use crate::support::{DIR, open_dir};

const EPOCH: BrokerEpoch = BrokerEpoch(15);
const FILE: &str = "/data/.ottla-running";

/// Returns a directory whose claim has been written back.
fn running() -> (SimDisk, LogDir) {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    claim::write(&*dir.shared_disk(), dir.path(), EPOCH).unwrap();
    disk.sync_all(dir.path()).unwrap();
    (disk, dir)
}

fn claimed(disk: &SimDisk) -> Option<BrokerEpoch> {
    claim::verify(disk, Path::new(DIR)).unwrap()
}

#[test]
fn claim_survives_a_kill_but_no_reboot_or_remount() {
    let (disk, _dir) = running();
    assert_eq!(claimed(&disk.kill()), Some(EPOCH));
    assert_eq!(claimed(&disk.crash(CrashImage::LoseUnsynced)), None);
    assert_eq!(claimed(&disk.remount(CrashImage::LoseUnsynced)), None);
}

#[test]
fn copied_or_incomplete_claim_is_invalid() {
    let (disk, _dir) = running();
    let (content, copy) = (read_file(&disk, FILE.as_ref()).unwrap(), disk.kill());
    write_file_atomically(&copy, FILE.as_ref(), &content).unwrap();
    assert_eq!(claimed(&copy), None);
    for len in (0..content.len() as u64).rev() {
        disk.open(FILE.as_ref(), OpenMode::ReadWrite).unwrap().set_len(len).unwrap();
        assert_eq!(claimed(&disk), None, "{len} bytes");
    }
}

#[test]
fn failed_sync_revokes_the_claim_at_once() {
    let (disk, dir) = running();
    disk.inject(SimFault::FailSync(0));
    dir.checkpoint_high_watermarks().unwrap_err();
    assert_eq!(claimed(&disk.kill()), None);
}

#[test]
fn claim_whose_verification_failed_stays_invalid_at_the_next_start() {
    let disk = running().0.kill();
    let dir = open_dir(disk.clone(), DIR);
    disk.inject(SimFault::FailSync(0));
    claim::verify(&*dir.shared_disk(), dir.path()).unwrap_err();
    assert_eq!(claimed(&disk.kill()), None);
}

#[test]
fn clean_shutdown_and_discarding_the_journal_remove_the_claim() {
    let (disk, dir) = running();
    dir.replay_journal(OnDamage::Fail).unwrap();
    assert_eq!(claimed(&disk), Some(EPOCH));
    dir.replay_journal(OnDamage::Discard).unwrap();
    assert_eq!(claimed(&disk), None);

    let (disk, dir) = running();
    dir.close_clean(EPOCH).unwrap();
    assert_eq!(claimed(&disk), None);
}

#[test]
fn claim_on_a_full_disk_leaves_no_file_and_spares_the_reserve() {
    let disk = SimDisk::new();
    let dir = open_dir(disk.clone(), DIR);
    dir.reserve_space().unwrap();
    let used = disk.used_bytes();
    disk.inject(SimFault::Full(used + 10));
    assert!(claim::write(&*dir.shared_disk(), dir.path(), EPOCH).unwrap_err().is_full());
    assert!(read_file(&disk, FILE.as_ref()).is_err());
    assert_eq!(disk.used_bytes(), used);
}
