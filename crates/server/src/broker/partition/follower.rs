//! The writes of a follower: appending the leader's batches and truncating where the logs diverge.

use ottla_commit_log::{AppendError, StorageError};
use ottla_model::{LeaderEpoch, Millis, Offset};
use ottla_record::Batch;
use ottla_replication::{EpochEnd, truncation_offset};
use tracing::{info, warn};

use super::append::Durability;
use super::replica::Partition;

/// How far a follower's log goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerLog {
    pub end: Offset,
    /// The epoch of its last record; -1 if none is known.
    pub last_epoch: LeaderEpoch,
    /// The leader may hear of all of it.
    pub counts: bool,
}

/// What a leader's answer brings for a follower.
pub struct Replicated {
    /// In which the fetch was made.
    pub epoch: LeaderEpoch,
    /// Their checksums are verified.
    pub batches: Vec<Batch>,
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// Where a follower's log differs from its leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    /// The leader has this end of the last epoch that the follower knows, or of the one before, and begins there.
    Diverged(EpochEnd, Offset),
    /// The leader's log ends there, before the follower's.
    EndsAt(Offset),
    /// The leader's log begins there, behind the follower's end.
    BeginsAt(Offset),
}

/// Why a follower did not take what its fetcher brought.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error("the partition has another leader epoch by now")]
    Fenced,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl Partition {
    /// Whether a fetcher that works in `epoch` may write. Errors: FENCED_LEADER_EPOCH.
    fn check_follows(&self, epoch: LeaderEpoch) -> Result<(), FollowError> {
        if self.follows_in(epoch) { Ok(()) } else { Err(FollowError::Fenced) }
    }

    fn follower_log(&self) -> FollowerLog {
        let (end, synced) = (self.log.log_end_offset(), self.log.synced_offset());
        let must_be_synced =
            self.durability == Durability::Fsync || end - synced >= self.log.config().flush_messages;
        FollowerLog {
            end,
            counts: end <= synced || !must_be_synced,
            last_epoch: self.log.latest_epoch().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
        }
    }

    /// Writes what the leader sent, as it is, and takes over how far it is committed and where it begins.
    pub fn replicate(&mut self, replicated: Replicated, now: Millis) -> Result<FollowerLog, FollowError> {
        self.check_follows(replicated.epoch)?;
        if !replicated.batches.is_empty() {
            self.log.append_as_follower(replicated.batches, now)?;
        }
        let high_watermark = replicated.high_watermark.min(self.log.log_end_offset());
        if high_watermark > self.log.high_watermark() {
            self.log.set_high_watermark(high_watermark);
            self.handle.waiters.wake();
        }
        self.log.increment_log_start(replicated.log_start);
        Ok(self.follower_log())
    }

    /// How far the log goes.
    pub fn follower_position(&self, epoch: LeaderEpoch) -> Result<FollowerLog, FollowError> {
        self.check_follows(epoch)?;
        Ok(self.follower_log())
    }

    /// Gives up what the leader does not have.
    pub fn correct(
        &mut self,
        epoch: LeaderEpoch,
        correction: Correction,
        now: Millis,
    ) -> Result<FollowerLog, FollowError> {
        self.check_follows(epoch)?;
        match correction {
            Correction::Diverged(leader, log_start) => {
                let local = self.log.view().end_offset_for_epoch(leader.epoch);
                let local = local.map(|(epoch, end)| EpochEnd { epoch, end });
                let offset = truncation_offset(leader, local, self.log.log_end_offset());
                if offset <= log_start && log_start > Offset::ZERO {
                    // It may lie within a batch, which could not be appended to what is left.
                    self.log.truncate_fully_and_start_at(log_start, now)?;
                } else {
                    self.cut(offset, now)?;
                }
            }
            Correction::EndsAt(offset) => self.cut(offset, now)?,
            Correction::BeginsAt(offset) => {
                let partition = &self.handle.name;
                info!(%partition, %offset, "the leader's log begins behind the end of this one: starting anew");
                self.log.truncate_fully_and_start_at(offset, now)?;
            }
        }
        Ok(self.follower_log())
    }

    fn cut(&mut self, offset: Offset, now: Millis) -> Result<(), StorageError> {
        let (log_end, high_watermark) = (self.log.log_end_offset(), self.log.high_watermark());
        if offset < high_watermark {
            warn!(partition = %self.handle.name, %offset, %high_watermark, "cutting the log below its high watermark");
        } else if offset < log_end {
            info!(partition = %self.handle.name, %offset, %log_end, "cutting what the leader does not have");
        }
        self.log.truncate_to(offset, now)
    }
}
