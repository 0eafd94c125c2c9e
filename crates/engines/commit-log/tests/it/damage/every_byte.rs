//! Each byte of a log and of its side files is changed in turn. A reader must get the right records or none.

use std::path::Path;

use ottla_commit_log::disk::CrashImage;
use ottla_commit_log::{Disk, Disposition};

use super::*;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Moment {
    Running,
    AfterShutdown,
    AfterCrash,
}

/// Flips the bits that `mask_of` returns in every second byte, from the one at `first` on.
fn change_bytes(moment: Moment, first: usize, mask_of: fn(u64) -> u8) {
    let (disk, dir, mut log) = transactional_log(&settings());
    log.delete_records(Offset(2)).unwrap();
    log.sync_job(SyncKind::Checkpoint).into_iter().for_each(|job| log.complete_sync(job.run()).unwrap());
    dir.checkpoint_log_starts().unwrap();
    let (original, expected, topic_id, end) =
        (all(&log), committed(&log), log.topic_id(), log.log_end_offset());
    assert_eq!((log.segment_count(), original.len(), expected.len()), (4, 17, 8));
    if moment != Moment::AfterCrash {
        stop(&dir, log);
    }
    let load = |disk: &SimDisk| {
        let dir = open_dir(disk.clone(), DIR);
        let choose = |_: &_, id: Option<_>| {
            if id.is_none() || id == topic_id { Disposition::Load(settings()) } else { Disposition::Stray }
        };
        dir.load_all(1, &choose, NOW).map(|mut loaded| (loaded.logs.pop(), dir))
    };
    let dirs = [path_of(""), Path::new(DIR).to_owned()];
    let files = dirs
        .iter()
        .flat_map(|dir| disk.list(dir).unwrap().into_iter().map(|file| (dir.join(file.name), file.len)));
    let bytes = files.flat_map(|(path, len)| (0..len).map(move |at| (path.clone(), at)));
    for (path, position) in bytes.skip(first).step_by(2) {
        let mask = mask_of(position);
        let what = format!("{moment:?}: byte {position} of {} ^ {mask}", path.display());
        let disk = disk.crash(CrashImage::ProcessKilled);
        let loaded = (moment == Moment::Running).then(|| load(&disk));
        // A start removes or renames some files.
        let _ = disk.damage(&path, SimDamage::Flip { position, mask });
        let (log, dir) = loaded.unwrap_or_else(|| load(&disk)).expect(&what);
        let mut log = log.expect(&what);
        assert!(log.log_start_offset() <= Offset(2) && log.log_end_offset() == end, "{what}");
        log.set_high_watermark(end);
        log.increment_log_start(Offset(2));
        // The first reader starts at another offset each time.
        for from in [2 + position as i64 % (end.0 - 2), 2].map(Offset) {
            let later: Vec<_> =
                expected.iter().filter(|it| it.header.last_offset() >= from).cloned().collect();
            assert!(later.starts_with(&committed_from(&log, from)), "{what}: from {from}");
        }
        scrub(&log);
        assert!(
            path.extension().is_none_or(|it| it != "log") || log.needs_repair() || position < 85,
            "{what}"
        );
        repair_from(&dir, &mut log, &original).expect(&what);
        assert!(all(&log) == original && committed(&log) == expected, "{what}");
        assert!(!original.iter().any(|it| log.epochs().contradicts(&it.header)), "{what}");
    }
}

/// Defines four tests, which together flip two bits of every byte.
macro_rules! every_byte {
    ($name:ident, $moment:expr) => {
        mod $name {
            use super::*;

            #[test]
            fn lowest_bit_of_even_bytes() {
                change_bytes($moment, 0, |_| 1);
            }

            #[test]
            fn lowest_bit_of_odd_bytes() {
                change_bytes($moment, 1, |_| 1);
            }

            #[test]
            fn higher_bit_of_even_bytes() {
                change_bytes($moment, 0, |position| 2 << (position % 7));
            }

            #[test]
            fn higher_bit_of_odd_bytes() {
                change_bytes($moment, 1, |position| 2 << (position % 7));
            }
        }
    };
}

every_byte!(while_the_log_is_open, Moment::Running);
every_byte!(after_a_shutdown, Moment::AfterShutdown);
every_byte!(after_a_crash, Moment::AfterCrash);
