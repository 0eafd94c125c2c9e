//! Paced syncs: which segment is synced, when none is, and what a failure does.

use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use ottla_commit_log::disk::{CrashImage, SimFault};
use ottla_commit_log::{Backlog, BacklogEntry, Log, LogConfig, LogDir, PacedSync, SimDisk, SyncKind};
use ottla_model::{Offset, TopicPartition, Uuid};

use crate::support::*;

/// A segment counts from 256 bytes.
const LIMIT_BYTES: u64 = 32 << 10;

struct Fixture {
    disk: SimDisk,
    logs: Vec<Log>,
    backlog: Backlog,
    entries: Receiver<BacklogEntry>,
    _dir: LogDir,
}

impl Fixture {
    fn new(log_count: i32, config: LogConfig) -> Self {
        let (disk, backlog, (sender, entries)) = (SimDisk::new(), Backlog::new(LIMIT_BYTES), channel());
        let dir = open_dir(disk.clone(), DIR);
        dir.report_backlog(&backlog, move |entry| sender.send(entry).unwrap());
        let create = |index| {
            let partition = TopicPartition::new("t", index);
            let mut log = dir.create_log(&partition, Uuid::from_u128(1 << 80), config.clone(), NOW).unwrap();
            append(&mut log, batch(1, 1, NOW.0));
            checkpoint(&dir, &mut log);
            log
        };
        Self { logs: (0..log_count).map(create).collect(), disk, backlog, entries, _dir: dir }
    }

    fn write_kib(&mut self, log: usize, kib: usize) {
        (0..kib).for_each(|_| _ = append(&mut self.logs[log], batch(1, 950, NOW.0)));
    }

    fn take_due(&mut self) -> Option<PacedSync> {
        self.entries.try_iter().for_each(|entry| self.backlog.add(entry));
        self.backlog.take_due()
    }

    /// Runs the syncs that are due, and returns their number.
    fn drain(&mut self) -> usize {
        std::iter::from_fn(|| self.take_due()).map(|sync| sync.run().unwrap()).count()
    }

    /// Returns the log end offsets that a power failure would leave.
    fn durable_ends(&self) -> Vec<i64> {
        let dir = open_dir(self.disk.crash(CrashImage::LoseUnsynced), DIR);
        let mut logs = load_dir(&dir, &config()).logs;
        logs.sort_by_key(|log| log.partition().partition);
        logs.iter().map(|log| log.log_end_offset().0).collect()
    }
}

#[test]
fn segment_with_the_most_unsynced_data_is_synced_once_all_exceed_the_limit() {
    let mut fixture = Fixture::new(3, config());
    [(0, 8), (1, 15), (2, 8)].into_iter().for_each(|(log, kib)| fixture.write_kib(log, kib));
    assert_eq!(fixture.drain(), 0);
    fixture.write_kib(2, 4);
    assert_eq!(fixture.drain(), 1);
    assert_eq!(fixture.durable_ends(), [1, 16, 1]);
    assert_eq!(fixture.logs[1].recovery_point(), Offset(1));
}

#[test]
fn logs_with_little_data_each_are_neither_reported_nor_synced() {
    let mut fixture = Fixture::new(200, config());
    fixture.logs.iter_mut().for_each(|log| _ = append(log, batch(1, 150, NOW.0)));
    assert_eq!(fixture.entries.try_iter().count(), 0);
}

#[test]
fn segment_that_another_sync_has_covered_no_longer_counts() {
    let mut fixture = Fixture::new(1, config());
    fixture.write_kib(0, 40);
    let outcome = fixture.logs[0].sync_job(SyncKind::Commit).unwrap().run();
    fixture.logs[0].complete_sync(outcome).unwrap();
    assert_eq!(fixture.drain(), 0);
}

#[test]
fn rolled_segment_is_synced_below_the_limit() {
    let mut fixture = Fixture::new(1, LogConfig { segment_bytes: 8 << 10, ..config() });
    fixture.write_kib(0, 10);
    let syncs = |it: &Fixture| it.disk.syncs(|path| path == path_of("00000000000000000000.log"));
    let before = syncs(&fixture);
    assert_eq!((fixture.drain(), syncs(&fixture) - before), (1, 1));
}

#[test]
fn segment_that_a_quiet_log_rolls_by_time_is_left_to_the_checkpoint() {
    let mut fixture = Fixture::new(1, LogConfig { segment_ms: 1000, ..config() });
    fixture.write_kib(0, 10);
    let outcome = fixture.logs[0].sync_job(SyncKind::Commit).unwrap().run();
    fixture.logs[0].complete_sync(outcome).unwrap();
    append(&mut fixture.logs[0], batch(1, 1, NOW.0));
    append(&mut fixture.logs[0], batch(1, 1, NOW.0 + 2000));
    assert!(fixture.disk.files().iter().any(|(path, ..)| *path == path_of("00000000000000000012.log")));
    assert_eq!(fixture.drain(), 0);
}

#[test]
fn failed_sync_takes_the_log_offline_and_is_not_repeated() {
    let mut fixture = Fixture::new(1, config());
    fixture.write_kib(0, 40);
    let overlapping = fixture.logs[0].sync_job(SyncKind::Checkpoint).unwrap();
    fixture.disk.inject(SimFault::FailSync(0));
    fixture.take_due().unwrap().run().unwrap_err();
    assert!(fixture.logs[0].is_offline());
    assert_eq!(fixture.drain(), 0);
    // The kernel reports the error only once, so a later sync would succeed.
    fixture.logs[0].complete_sync(overlapping.run()).unwrap_err();
    assert_eq!(fixture.logs[0].recovery_point(), Offset(1));
}

#[test]
fn short_rest_follows_a_sync_only_while_no_segment_has_much_unsynced_data() {
    let mut fixture = Fixture::new(40, config());
    (0..40).for_each(|log| _ = append(&mut fixture.logs[log], batch(1, 900, NOW.0)));
    let ms = Duration::from_millis;
    let small = fixture.take_due().unwrap();
    assert_eq!([small.rest_after(ms(3)), small.rest_after(ms(500))], [Some(ms(6)), Some(ms(20))]);
    fixture.write_kib(0, 4);
    assert_eq!(fixture.take_due().unwrap().rest_after(ms(3)), None);
}
