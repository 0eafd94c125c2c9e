//! What the crashes of a [`SimDisk`] leave.

use super::*;

#[test]
fn writes_of_a_killed_process_can_still_lose_any_sector() {
    let (disk, path) = (SimDisk::new(), Path::new("/a"));
    disk.create_dir(Path::new("/")).unwrap();
    disk.open(path, OpenMode::Create).unwrap().write_all_at(&[1; 1024], 0).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let (killed, read) = (disk.kill(), |disk: &SimDisk| crate::disk::read_file(disk, path).unwrap());
    assert_eq!(read(&killed), [1; 1024]);
    assert_eq!(read(&killed.crash(CrashImage::LoseUnsynced)), b"");
    let only_second = [[0; 512], [1; 512]].concat();
    assert!((0..20).any(|seed| read(&killed.crash(CrashImage::Scattered(seed))) == only_second));
}

#[test]
fn a_crash_takes_unsynced_bytes_and_names() {
    let disk = SimDisk::new();
    let dir = Path::new("/d");
    disk.create_dir(dir).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let file = disk.open(&dir.join("a"), OpenMode::Create).unwrap();
    file.write_all_at(b"one", 0).unwrap();
    file.sync().unwrap();
    assert!(disk.crash(CrashImage::LoseUnsynced).list(dir).unwrap().is_empty());
    disk.sync_dir(dir).unwrap();
    file.write_all_at(b"two", 3).unwrap();
    let read = |disk: SimDisk| crate::disk::read_file(&disk, &dir.join("a")).unwrap();
    assert_eq!(read(disk.crash(CrashImage::LoseUnsynced)), b"one");
    assert_eq!(read(disk.crash(CrashImage::ProcessKilled)), b"onetwo");
    disk.inject(SimFault::FailSync(0));
    file.sync().unwrap_err();
    file.sync().unwrap();
    assert_eq!(read(disk.crash(CrashImage::LoseUnsynced)), b"one", "a failed sync is final");
}
