//! Tests of the file cache on a simulated disk.

use std::cell::Cell;

use super::*;
use crate::disk::{CrashImage, SimDisk, SimFault, read_file};

fn handles(disk: &SimDisk, recent_files_max: usize, unsynced_files_max: usize) -> Vec<Arc<FileHandle>> {
    disk.create_dir(Path::new("/d")).unwrap();
    let config = FileCacheConfig { recent_files_max, unsynced_files_max, run_blocking: count_blocking };
    let cache = FileCache::with_config(Arc::new(disk.clone()), config);
    (0..40).map(|n| cache.handle(PathBuf::from(format!("/d/{n}")))).collect()
}

thread_local! {
    static BLOCKING_CALLS: Cell<usize> = const { Cell::new(0) };
}

fn count_blocking(work: &mut dyn FnMut()) {
    BLOCKING_CALLS.set(BLOCKING_CALLS.get() + 1);
    work();
}

fn create_all(handles: &[Arc<FileHandle>]) {
    handles.iter().for_each(|handle| drop(handle.get_or_create().unwrap()));
}

#[test]
fn files_beyond_the_limits_are_synced_closed_and_reopened() {
    let disk = SimDisk::new();
    let handles = handles(&disk, 4, 8);
    for (n, handle) in handles.iter().enumerate() {
        handle.get_or_create().unwrap().write_all_at(&[n as u8], 0).unwrap();
        assert!(disk.open_files() <= 12, "{}", disk.open_files());
    }
    for (n, handle) in handles.iter().enumerate() {
        let mut byte = [0];
        handle.get().unwrap().read_exact_at(&mut byte, 0).unwrap();
        assert_eq!(byte, [n as u8]);
        assert!(disk.open_files() <= 12, "{}", disk.open_files());
    }
    disk.sync_dir(Path::new("/d")).unwrap();
    assert_eq!(read_file(&disk.crash(CrashImage::LoseUnsynced), Path::new("/d/7")).unwrap(), [7]);
    drop(handles);
    assert_eq!(disk.open_files(), 0);
}

#[test]
fn unsynced_files_borrow_spare_descriptors_and_return_them_when_they_are_needed() {
    let (disk, spare) = (SimDisk::new(), Arc::new(AtomicU64::new(20)));
    let (handles, lent) = (handles(&disk, 4, 8), spare.clone());
    let (cache, write) = (&handles[0].cache, |it: &Arc<FileHandle>| {
        it.get_or_create().unwrap().write_all_at(b"x", 0).unwrap()
    });
    cache.borrow_descriptors(move || lent.load(Ordering::Relaxed) as usize);
    handles[..28].iter().for_each(write);
    assert_eq!(
        (cache.unsynced_usage(), cache.borrowed_descriptors(), BLOCKING_CALLS.get()),
        ((28, 28), 20, 0)
    );
    spare.store(0, Ordering::Relaxed);
    handles[28..].iter().for_each(write);
    assert_eq!(cache.borrowed_descriptors(), 0);
}

#[test]
fn writer_does_not_keep_a_synced_file_open() {
    let disk = SimDisk::new();
    let (handles, mut writer) = (handles(&disk, 4, 4), AppendFile::default());
    create_all(&handles);
    for position in 0..3 {
        writer.get(&handles[0]).unwrap().write_all_at(b"x", position).unwrap();
        create_all(&handles[1..]);
        assert_eq!(disk.open_files(), 5);
    }
    handles[0].get().unwrap().sync().unwrap();
    create_all(&handles[1..]);
    assert_eq!(disk.open_files(), 4);
    assert_eq!(writer.get(&handles[0]).unwrap().len().unwrap(), 3);
}

#[test]
fn unused_files_are_closed_when_descriptors_run_out() {
    let disk = SimDisk::new();
    disk.inject(SimFault::OpenFilesMax(8));
    let handles = handles(&disk, 100, 100);
    let in_use = handles[0].get_or_create().unwrap();
    for handle in &handles {
        handle.get_or_create().unwrap().write_all_at(b"unsynced", 0).unwrap();
    }
    in_use.write_all_at(b"still open", 0).unwrap();
}

#[test]
fn users_of_an_evicted_file_share_one_descriptor() {
    let disk = SimDisk::new();
    let handles = handles(&disk, 4, 4);
    let mut users = Vec::new();
    for _ in 0..10 {
        users.push(handles[0].get_or_create().unwrap());
        create_all(&handles[1..]);
    }
    assert_eq!(disk.open_files(), 5);
}

#[test]
fn write_back_error_is_reported_by_the_next_sync_after_an_eviction() {
    for unsynced_files_max in [100, 4] {
        let disk = SimDisk::new();
        let handles = handles(&disk, 4, unsynced_files_max);
        handles[0].get_or_create().unwrap().write_all_at(b"lost", 0).unwrap();
        create_all(&handles[1..]);
        disk.fail_write_back();
        // With the lower limit, these writes make the cache sync and close the first file.
        for handle in &handles[1..] {
            handle.get().unwrap().write_all_at(b"kept", 0).unwrap();
        }
        for _ in 0..2 {
            handles[0].get().unwrap().sync().unwrap_err();
            create_all(&handles[1..]);
        }
        handles[0].get().unwrap().write_all_at(b"more", 4).unwrap_err();
        handles[1].get().unwrap().sync().unwrap();
    }
}

#[test]
fn synced_file_is_closed_by_eviction() {
    let disk = SimDisk::new();
    let handles = handles(&disk, 4, 100);
    for handle in &handles {
        let file = handle.get_or_create().unwrap();
        file.write_all_at(b"x", 0).unwrap();
        file.sync().unwrap();
    }
    assert_eq!(disk.open_files(), 4);
}

#[test]
fn handle_of_a_removed_file_does_not_open_its_successor() {
    let disk = SimDisk::new();
    let handles = handles(&disk, 4, 4);
    handles[0].get_or_create().unwrap().write_all_at(b"old", 0).unwrap();
    handles[0].cache.forget_dir(Path::new("/d"));
    assert_eq!(disk.open_files(), 0);
    assert_eq!(handles[0].get().unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn only_a_read_that_misses_the_page_cache_is_announced_as_blocking() {
    let disk = SimDisk::new();
    let handles = handles(&disk, 4, 4);
    let file = handles[0].get_or_create().unwrap();
    file.write_all_at(b"data", 0).unwrap();
    file.read_exact_at(&mut [0; 4], 0).unwrap();
    assert_eq!(BLOCKING_CALLS.get(), 0);
    disk.drop_page_cache();
    let mut read = [0; 4];
    file.read_exact_at(&mut read, 0).unwrap();
    assert_eq!((&read, BLOCKING_CALLS.get()), (b"data", 1));
}
