//! A checkpoint of high watermarks that does not have its checksum.

use std::path::Path;

use ottla_commit_log::disk::write_file_atomically;

use super::exact_listing::{running, start};
use super::*;

/// Returns the disk of a log whose high watermark is 5, and whose checkpoint may have been `changed` to 15.
fn stopped(is_clean: bool, is_changed: bool) -> SimDisk {
    let (disk, dir, mut log) = running(&settings());
    log.set_high_watermark(Offset(5));
    dir.checkpoint_high_watermarks().unwrap();
    if is_clean {
        stop(&dir, log);
    }
    let (disk, path) = (disk.kill(), Path::new(DIR).join("replication-offset-checkpoint"));
    if is_changed {
        write_file_atomically(&disk, &path, b"0\n1\nt 0 15\n").unwrap();
    }
    disk
}

#[test]
fn high_watermark_counts_only_with_its_checksum() {
    for is_clean in [true, false] {
        for (is_changed, expected) in [(false, 5), (true, 0)] {
            let (_dir, log) = start(&stopped(is_clean, is_changed), &settings(), (1, 2), true);
            assert_eq!(log.high_watermark(), Offset(expected), "{is_clean}");
        }
    }
}

#[test]
fn wrong_high_watermark_does_not_return_when_the_listing_is_no_longer_exact() {
    let disk = stopped(true, true);
    let _running = start(&disk, &settings(), (1, 2), false);
    assert_eq!(start(&disk.kill(), &settings(), (7, 3), false).1.high_watermark(), Offset::ZERO);
}

#[test]
fn high_watermark_of_another_program_needs_no_checksum() {
    assert_eq!(start(&stopped(false, true), &settings(), (7, 2), false).1.high_watermark(), Offset(15));
}
