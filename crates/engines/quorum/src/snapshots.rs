//! Decides when snapshots are written and when old ones are deleted.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_commit_log::{Disk, IoContext};
use ottla_model::{LeaderEpoch, Millis, Monotonic, Now, Offset};
use ottla_raft::VoterSet;

use super::driver::{Driver, QuorumError};
use super::record::LogRecord;
use super::snapshot::{self, SnapshotError, SnapshotHead, SnapshotId};

/// The interval between checks for old snapshots.
const CLEAN_INTERVAL_MS: i64 = 60_000;

/// `metadata.log.max.…` and `metadata.max.retention.…`
#[derive(Clone, Copy, Debug)]
pub struct SnapshotLimits {
    pub after_bytes: i64,
    /// 0: never by time.
    pub after_ms: i64,
    pub retention_bytes: i64,
    pub retention_ms: i64,
}

/// The snapshot schedule. The writing is a [`SnapshotJob`], which runs on another thread.
pub struct Snapshots {
    limits: SnapshotLimits,
    last: Option<SnapshotId>,
    last_at: Monotonic,
    bytes_since: u64,
    running: bool,
    next_clean: Monotonic,
}

/// Everything a snapshot is made of. Blocks until the snapshot is on disk.
#[must_use]
pub struct SnapshotJob {
    pub id: SnapshotId,
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    timestamp: Millis,
    kraft_version: i16,
    voters: Option<VoterSet>,
}

impl SnapshotJob {
    /// `records` are the image's, encoded.
    pub fn run(self, now: Millis, records: impl Iterator<Item = Bytes>) -> Result<SnapshotId, SnapshotError> {
        let head = SnapshotHead {
            id: self.id,
            last_contained_log_timestamp: self.timestamp,
            kraft_version: self.kraft_version,
            voters: self.voters.as_ref(),
        };
        snapshot::write(&*self.disk, &self.directory, head, now, records)?;
        Ok(self.id)
    }
}

impl Snapshots {
    pub fn new(limits: SnapshotLimits, last: Option<(SnapshotId, Millis)>, now: Now) -> Self {
        let last_at = last.map_or(now.steady, |(_, timestamp)| now.timer_start(timestamp));
        Self {
            limits,
            last: last.map(|(id, _)| id),
            last_at,
            bytes_since: 0,
            running: false,
            next_clean: now + CLEAN_INTERVAL_MS,
        }
    }

    /// Returns the newest complete snapshot.
    pub fn newest(&self) -> Option<SnapshotId> {
        self.last
    }

    /// Counts a delivered batch.
    pub fn delivered(&mut self, size_bytes: usize) {
        self.bytes_since += size_bytes as u64;
    }

    /// A snapshot of everything below `end`, if it is time for one. `timestamp` is that of the last record.
    pub fn due(
        &mut self,
        now: Now,
        driver: &Driver<impl LogRecord>,
        end: Offset,
        epoch: LeaderEpoch,
        timestamp: Millis,
    ) -> Option<SnapshotJob> {
        let by_bytes = self.bytes_since as i64 >= self.limits.after_bytes;
        let by_time = self.limits.after_ms > 0 && now.steady - self.last_at >= self.limits.after_ms;
        let by_damage = self.last.is_some() && self.last == driver.damaged_snapshot;
        let id = SnapshotId { end, epoch };
        if self.running
            || self.bytes_since == 0
            || !(by_bytes || by_time || by_damage)
            || self.last == Some(id)
        {
            return None;
        }
        self.running = true;
        self.bytes_since = 0;
        self.last_at = now.steady;
        let (voters, kraft_version) = driver.raft().history().at(end);
        Some(SnapshotJob {
            id,
            disk: driver.disk().clone(),
            directory: driver.directory().to_path_buf(),
            timestamp,
            kraft_version,
            voters: voters.cloned(),
        })
    }

    /// A [`SnapshotJob`] has ended.
    pub fn written(&mut self, id: Option<SnapshotId>) {
        self.running = false;
        self.last = id.or(self.last);
    }

    /// A snapshot was fetched from the leader.
    pub fn installed(&mut self, now: Now, id: SnapshotId, timestamp: Millis) {
        self.last = Some(id);
        self.last_at = now.timer_start(timestamp);
        self.bytes_since = 0;
    }

    /// Brings the next check for old snapshots forward to `at`.
    pub fn schedule_clean(&mut self, at: Monotonic) {
        self.next_clean = self.next_clean.min(at);
    }

    /// Returns when [`Self::clean`] next has work.
    pub fn next_clean(&self) -> Monotonic {
        self.next_clean
    }

    /// Deletes the oldest snapshots, and the log up to the next one, while the size or age limit is exceeded. Returns
    /// whether it deleted anything.
    pub fn clean(&mut self, now: Now, driver: &mut Driver<impl LogRecord>) -> Result<bool, QuorumError> {
        if now.steady < self.next_clean {
            return Ok(false);
        }
        self.next_clean = now + CLEAN_INTERVAL_MS;
        let (disk, directory) = (driver.disk().clone(), driver.directory().to_path_buf());
        let mut ids = snapshot::list(&*disk, &directory)?;
        ids.retain(|id| *id != SnapshotId::BOOTSTRAP);
        let before = ids.len();
        while let [oldest, next, ..] = ids[..] {
            let mut size = driver.view().size_bytes();
            for entry in disk.list(&directory).during("list", || directory.clone())? {
                size += SnapshotId::parse(&entry.name).map_or(0, |_| entry.len);
            }
            // An unreadable snapshot can be deleted, because a newer one exists.
            let too_old = match snapshot::read_timestamp(&*disk, &directory.join(oldest.file_name())) {
                Ok(timestamp) => {
                    self.limits.retention_ms >= 0 && now.wall - timestamp > self.limits.retention_ms
                }
                Err(error) => {
                    tracing::warn!(%error, "removing an old snapshot that cannot be read");
                    true
                }
            };
            let too_much = self.limits.retention_bytes >= 0 && size as i64 > self.limits.retention_bytes;
            if !too_much && !too_old {
                break;
            }
            let rule = if too_much { "bytes" } else { "ms" };
            tracing::info!(
                file = oldest.file_name(),
                "deleting a snapshot, because of metadata.max.retention.{rule}"
            );
            // A snapshot must cover the log start offset, so advance that offset before deleting the older snapshot.
            driver.log_mut().increment_log_start(next.end);
            driver.log_mut().apply_retention(now.wall)?;
            snapshot::remove(&*disk, &directory, oldest)?;
            ids.remove(0);
        }
        if let Some(job) = driver.log_mut().delete_job(now.steady) {
            job.run()?;
        }
        Ok(ids.len() < before)
    }
}
