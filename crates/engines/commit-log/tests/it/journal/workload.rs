//! A log directory with a small journal, steps on its logs, and a ledger of what must survive a crash.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::disk::{CrashImage, read_file};
use ottla_commit_log::{
    AppendError, CleanerLimits, Disk, Disposition, Journal, JournalConfig, Log, LogConfig, LogDir,
    MetaProperties, Outbox, Run, SimDisk, StorageError, SyncKind, names,
};
use ottla_model::{BrokerEpoch, LeaderEpoch, Millis, Monotonic, NodeId, Offset, TopicPartition, Uuid};
use ottla_record::{Batch, BatchBuilder, ValidBatch};

use crate::support::*;

pub const DIRECTORY_ID: Uuid = Uuid::from_u128(7 << 70);
pub const TOPIC_ID: Uuid = Uuid::from_u128(1 << 80);
const SEGMENT_MS: i64 = 1000;
/// A file holds five commits.
pub const LIMITS: JournalConfig = JournalConfig {
    file_bytes: 24 << 10,
    files_max: 3,
    queued_bytes_max: 12 << 10,
    file_ms_max: 30_000,
    idle_ms: 60_000,
    sync_threads_max: 1,
};

/// An operation on the journal, or on the log with an index.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Appends one batch. All batches have the same size, or checksums would hide stale entries.
    Small(usize),
    /// Appends more batches in one write than the journal takes.
    Large(usize),
    /// Appends one batch to a new segment.
    Roll(usize),
    Sync(usize),
    Checkpoint(usize),
    /// Removes up to so many batches.
    Truncate(usize, i64),
    /// Restarts the log at its start offset.
    Restart(usize),
    /// Deletes the log, and creates one with the same name and topic id.
    Recreate(usize),
    Compact(usize),
    /// Deletes all durable segments by retention.
    Expire(usize),
    Commit,
    /// Maintains the journal after so many milliseconds.
    Maintain(i64),
}

/// What has been promised about one log.
#[derive(Default, Clone)]
pub struct Ledger {
    /// The batches that the log may have.
    written: BTreeMap<Offset, Batch>,
    /// The log must have the batches from `start` to `acknowledged`.
    start: Offset,
    pub acknowledged: Offset,
    /// Below it, a batch may be missing if a later one has its key.
    pub compacted: Offset,
}

pub struct Workload {
    pub disk: SimDisk,
    pub dir: LogDir,
    pub journal: Arc<Journal>,
    pub outbox: Arc<Outbox>,
    pub logs: Vec<Log>,
    pub ledgers: [Ledger; 2],
    now: Millis,
    timestamps: [Millis; 2],
    batches: u32,
}

fn settings() -> LogConfig {
    LogConfig {
        segment_ms: SEGMENT_MS,
        cleanup_compact: true,
        min_cleanable_dirty_ratio: 0.0,
        retention_bytes: 0,
        file_delete_delay_ms: 0,
        ..config()
    }
}

fn next_salt() -> u64 {
    thread_local!(static SALT: Cell<u64> = const { Cell::new(1) });
    SALT.replace(SALT.get() + 1)
}

impl Workload {
    /// Returns two empty logs, whose journal has not opened yet.
    pub fn new() -> Self {
        Self::in_run(None)
    }

    /// As [`Self::new`]. With a `run`, the listing is exact.
    pub fn in_run(run: Option<Run>) -> Self {
        let disk = SimDisk::new();
        let dir = open_dir(disk.clone(), DIR);
        if let Some(run) = run {
            dir.begin_run(run);
            load_dir(&dir, &settings());
        }
        let meta =
            MetaProperties { cluster_id: "c".into(), node_id: NodeId(1), directory_id: Some(DIRECTORY_ID) };
        dir.write_meta_properties(&meta).unwrap();
        let journal = dir.enable_journal(DIRECTORY_ID, LIMITS, next_salt);
        let (outbox, logs, ledgers) = (journal.add_outbox(), Vec::new(), Default::default());
        let mut workload =
            Self { disk, dir, journal, outbox, logs, ledgers, now: NOW, timestamps: [NOW; 2], batches: 0 };
        (0..2).for_each(|index| workload.create(index).unwrap());
        workload
    }

    /// Returns two logs with one synced batch each and an open journal, after these further steps.
    pub fn after(steps: &[Step]) -> Self {
        let mut workload = Self::new();
        workload
            .run(&[Step::Small(0), Step::Small(1), Step::Sync(0), Step::Sync(1), Step::Maintain(0)])
            .unwrap();
        workload.run(steps).unwrap();
        workload
    }

    fn create(&mut self, index: usize) -> Result<(), StorageError> {
        let mut log =
            self.dir.create_log(&TopicPartition::new("t", index as i32), TOPIC_ID, settings(), NOW)?;
        log.use_journal(self.outbox.clone(), index as u32);
        self.logs.insert(index, log);
        Ok(())
    }

    pub fn run(&mut self, steps: &[Step]) -> Result<(), StorageError> {
        for step in steps {
            self.step(*step)?;
            for (log, ledger) in self.logs.iter_mut().zip(&mut self.ledgers) {
                assert!(
                    log.durable_offset() >= ledger.acknowledged,
                    "{step:?} has lowered the durable offset"
                );
                ledger.acknowledged = log.durable_offset();
                log.set_high_watermark(ledger.acknowledged);
            }
        }
        Ok(())
    }

    pub fn stop(&mut self) -> Result<(), StorageError> {
        self.dir.close_logs(std::mem::take(&mut self.logs))?;
        self.dir.close_clean(BrokerEpoch(1))
    }

    fn step(&mut self, step: Step) -> Result<(), StorageError> {
        match step {
            Step::Small(index) => self.append(index, 1),
            Step::Large(index) => self.append(index, 8),
            Step::Roll(index) => {
                self.timestamps[index] = self.timestamps[index] + 2 * SEGMENT_MS;
                self.append(index, 1)
            }
            Step::Sync(index) => self.sync(index, SyncKind::Commit),
            Step::Checkpoint(index) => {
                self.sync(index, SyncKind::Checkpoint)?;
                self.dir.checkpoint_recovery_points()
            }
            Step::Truncate(index, count) => {
                let (log, ledger) = (&mut self.logs[index], &mut self.ledgers[index]);
                let offset = (log.log_end_offset() + -count).max(ledger.compacted).max(ledger.start);
                ledger.acknowledged = ledger.acknowledged.min(offset);
                log.truncate_to(offset, NOW).map(|()| drop(ledger.written.split_off(&offset)))
            }
            Step::Restart(index) => {
                let (start, ledger) = (self.logs[index].log_start_offset(), &mut self.ledgers[index]);
                ledger.acknowledged = Offset::ZERO;
                self.logs[index].truncate_fully_and_start_at(start, NOW)?;
                *ledger = Ledger { start, ..Ledger::default() };
                Ok(())
            }
            Step::Recreate(index) => {
                self.ledgers[index].acknowledged = Offset::ZERO;
                let deleted = self.dir.delete_log(self.logs.remove(index))?;
                self.ledgers[index] = Ledger::default();
                self.dir.remove_dir(&deleted)?;
                self.create(index)
            }
            Step::Compact(index) => self.compact(index),
            Step::Expire(index) => {
                let (log, ledger) = (&mut self.logs[index], &mut self.ledgers[index]);
                ledger.start = log.high_watermark();
                log.apply_retention(NOW)?;
                ledger.start = log.log_start_offset();
                log.delete_job(Monotonic::MAX).map_or(Ok(()), |job| job.run())
            }
            Step::Commit => {
                self.journal.commit();
                let completed = self.outbox.take_completed();
                completed.into_iter().try_for_each(|token| self.logs[token as usize].complete_commit())?;
                assert!(!self.logs.iter().any(Log::awaits_commit), "a log would wait forever");
                Ok(())
            }
            Step::Maintain(ms) => {
                self.now = self.now + ms;
                self.journal.maintain(Monotonic(self.now.0));
                self.journal.failure().map_or(Ok(()), |error| Err(StorageError::Offline(error.to_string())))
            }
        }
    }

    fn append(&mut self, index: usize, count: i64) -> Result<(), StorageError> {
        let end = self.logs[index].log_end_offset();
        let build = |offset: Offset| {
            self.batches += 1;
            let (mut builder, value) = (BatchBuilder::default(), self.batches.to_be_bytes().repeat(256));
            builder.append(self.timestamps[index], Some(&[key_of(offset)]), Some(&value));
            let batch = ValidBatch::trusted(Batch::parse(&builder.build()).unwrap());
            let batch = Batch::parse(&batch.stamp(offset, LeaderEpoch(0)).to_bytes()).unwrap();
            self.ledgers[index].written.insert(offset, batch.clone());
            batch
        };
        let batches: Vec<_> = (0..count).map(|n| end + n).map(build).collect();
        match self.logs[index].append_as_follower(batches, NOW) {
            Ok(_) => Ok(()),
            Err(AppendError::Storage(error)) => Err(error),
            Err(error) => panic!("{error}"),
        }
    }

    fn sync(&mut self, index: usize, kind: SyncKind) -> Result<(), StorageError> {
        let log = &mut self.logs[index];
        log.sync_job(kind).map_or(Ok(()), |job| log.complete_sync(job.run()))
    }

    fn compact(&mut self, index: usize) -> Result<(), StorageError> {
        let (log, ledger) = (&mut self.logs[index], &mut self.ledgers[index]);
        let Some(cleanable) = log.cleanable(None, NOW)?.filter(|it| it.is_due(log.config())) else {
            return Ok(());
        };
        ledger.compacted = ledger.compacted.max(cleanable.first_uncleanable);
        let mut cleaning = log.clean_job(cleanable, CleanerLimits::default(), NOW).start(&mut |_| ())?;
        while let Some(group) = cleaning.next_group(&mut |_| ())? {
            assert!(log.put_cleaned(group)?);
        }
        Ok(())
    }

    /// Checks the logs that a power failure would leave now.
    pub fn check_power_loss(&self) {
        self.check(&self.disk.crash(CrashImage::LoseUnsynced), "after a power failure");
    }

    /// Starts on `disk`, and checks that no acknowledged batch is lost, no removed one is back, and there is no hole.
    pub fn check(&self, disk: &SimDisk, what: &str) {
        let mut logs = start(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!((journal_files(disk), is_marked(disk)), (0, false), "{what}");
        for (index, ledger) in (0..).zip(&self.ledgers) {
            let Some(log) = logs.iter_mut().find(|log| log.partition().partition == index) else {
                assert_eq!(ledger.acknowledged, Offset::ZERO, "{what}: log {index} is lost");
                continue;
            };
            if let Some(offset) = log.lost_tail() {
                log.truncate_to(offset, NOW).unwrap();
            }
            assert!(log.log_end_offset() >= ledger.acknowledged, "{what}: log {index} has lost its end");
            let batches = read_all(&log.view(), log.log_start_offset(), 1 << 20);
            let found: BTreeMap<_, _> =
                batches.iter().map(|batch| (batch.header.base_offset, batch)).collect();
            for (offset, batch) in &found {
                assert!(
                    ledger.written.get(offset) == Some(batch),
                    "{what}: log {index} has a stale batch at {offset}"
                );
            }
            for offset in (ledger.start.0..log.log_end_offset().0).map(Offset) {
                let is_replaced = offset < ledger.compacted
                    && found.range(offset..).any(|(later, _)| key_of(*later) == key_of(offset));
                assert!(
                    found.contains_key(&offset) || is_replaced,
                    "{what}: log {index} lacks offset {offset}"
                );
            }
        }
    }
}

fn key_of(offset: Offset) -> u8 {
    (offset.0 % 3) as u8
}

/// Loads the logs as a new process would.
pub fn start(disk: &SimDisk) -> Result<Vec<Log>, StorageError> {
    let dir =
        LogDir::open(context(disk.clone()), DIR).map_err(|error| StorageError::Offline(error.to_string()))?;
    Ok(dir.load_all(1, &|_, _| Disposition::Load(settings()), NOW)?.logs)
}

pub fn journal_files(disk: &SimDisk) -> usize {
    disk.list(Path::new(DIR)).unwrap().iter().filter(|entry| names::is_journal_file(&entry.name)).count()
}

pub fn is_marked(disk: &SimDisk) -> bool {
    let text = String::from_utf8(read_file(disk, &Path::new(DIR).join("meta.properties")).unwrap()).unwrap();
    text.contains("\nversion=ottla-journal-start-and-stop-ottla-first\n")
}
