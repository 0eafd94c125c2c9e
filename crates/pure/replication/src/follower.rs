//! A partition's follower: its next fetch position, and its reaction to the leader's responses.
//!
//! This module owns the fetch position and the truncation state. The caller passes the log's offsets and applies the
//! returned steps to the log.

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, Offset};

/// One partition that this broker follows, as its fetcher keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// Constant: a new leader epoch gets a new state. Responses to fetches of other epochs are ignored.
    leader_epoch: LeaderEpoch,
    /// The offset of the next fetch. Responses to fetches from other offsets are ignored.
    offset: Offset,
    /// The epoch of the record before `offset`; -1 if the log knows none.
    last_epoch: LeaderEpoch,
    /// Fetches are sent, and responses accepted, only in [`Phase::Fetching`].
    phase: Phase,
    /// The earliest time of the next fetch.
    delayed_until: Monotonic,
    /// The number of consecutive failures without progress.
    failures: u32,
}

/// The first delay after a failure; each further one is twice as long, up to the configured back-off.
const BACKOFF_MS_MIN: i64 = 5;
/// The consecutive failures that a change of the leader does not explain. By default they take about five seconds.
const STUCK_FAILURES: u32 = 12;

/// What a follower does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Fetching,
    /// The log must be synced before the next fetch reports its end to the leader. Nothing is fetched until then.
    Syncing,
    /// The fetch offset is outside the leader's log, and the leader's offsets are being queried.
    OutOfRange,
    /// Nothing is fetched until the metadata has a newer leader epoch.
    Stopped,
}

/// Where an epoch ends, in the leader's log or the follower's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

/// A leader's response to a fetch of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// Records, perhaps none.
    Records,
    /// The follower's last epoch ends earlier in the leader's log.
    Diverging(EpochEnd),
    Failed(ErrorCode),
}

/// What the follower has to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Append what came, then [`FollowerState::advance`].
    Append,
    /// Truncate the log to [`truncation_offset`], then call [`FollowerState::advance`].
    Truncate(EpochEnd),
    /// Query the leader's log end offset. If it is below the follower's, an unclean election lost records: truncate to
    /// it. Otherwise query the leader's log start offset, and restart the log there if it is past the follower's end.
    /// Then call [`FollowerState::advance`], and [`FollowerState::fail`] if neither applies or the leader does not
    /// respond.
    AskForEnds,
    /// Log the error and fetch again later.
    Retry(ErrorCode),
    /// Wait for the metadata.
    Stop,
}

impl FollowerState {
    /// Follows from now on, in `leader_epoch`. `log_end` and `last_epoch` are the log's.
    pub fn new(leader_epoch: LeaderEpoch, log_end: Offset, last_epoch: LeaderEpoch) -> Self {
        Self {
            leader_epoch,
            offset: log_end,
            last_epoch,
            phase: Phase::Fetching,
            delayed_until: Monotonic(0),
            failures: 0,
        }
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The offset to fetch from.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// The epoch of the record before it.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.last_epoch
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// When it may be fetched next.
    pub fn delayed_until(&self) -> Monotonic {
        self.delayed_until
    }

    /// Whether it belongs into a fetch that is made now.
    pub fn is_ready(&self, now: Monotonic) -> bool {
        self.phase == Phase::Fetching && self.delayed_until <= now
    }

    /// Handles the leader's response to the fetch sent in `epoch` from `offset`. Returns `None` if that fetch is stale.
    pub fn on_response(
        &mut self,
        (epoch, offset): (LeaderEpoch, Offset),
        answer: FetchOutcome,
        now: Monotonic,
        backoff_ms: i64,
    ) -> Option<Step> {
        if epoch != self.leader_epoch || offset != self.offset || self.phase != Phase::Fetching {
            return None;
        }
        Some(match answer {
            FetchOutcome::Records => Step::Append,
            FetchOutcome::Diverging(end) => Step::Truncate(end),
            FetchOutcome::Failed(ErrorCode::OffsetOutOfRange) => {
                self.phase = Phase::OutOfRange;
                Step::AskForEnds
            }
            FetchOutcome::Failed(ErrorCode::FencedLeaderEpoch) => {
                self.phase = Phase::Stopped;
                Step::Stop
            }
            FetchOutcome::Failed(error) => {
                self.fail(now, backoff_ms);
                Step::Retry(error)
            }
        })
    }

    /// The log now ends at `log_end`, whose last record is of `last_epoch`.
    pub fn advance(&mut self, log_end: Offset, last_epoch: LeaderEpoch) {
        // A position that is still out of range is no progress.
        if self.phase != Phase::OutOfRange || (log_end, last_epoch) != (self.offset, self.last_epoch) {
            self.failures = 0;
        }
        self.offset = log_end;
        self.last_epoch = last_epoch;
        if self.phase == Phase::OutOfRange {
            self.phase = Phase::Fetching;
        }
    }

    /// Pauses fetching until the log is synced, because the next fetch reports the records as stored.
    pub fn await_sync(&mut self) {
        if self.phase == Phase::Fetching {
            self.phase = Phase::Syncing;
        }
    }

    /// Everything below `offset` is on the disk.
    pub fn synced(&mut self, offset: Offset) {
        if self.phase == Phase::Syncing && offset >= self.offset {
            self.phase = Phase::Fetching;
        }
    }

    /// Delays the next fetch with exponential back-off, up to `backoff_ms`. The first delays are short because a new
    /// leader often learns of its election just after its followers do.
    pub fn fail(&mut self, now: Monotonic, backoff_ms: i64) {
        self.hold(now + (BACKOFF_MS_MIN << self.failures.min(20)).min(backoff_ms));
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns whether so many fetches have failed in a row that the cause should be logged.
    pub fn is_stuck(&self) -> bool {
        self.failures >= STUCK_FAILURES
    }

    /// Not fetched before `until`.
    pub fn hold(&mut self, until: Monotonic) {
        self.delayed_until = until;
        if self.phase == Phase::OutOfRange {
            self.phase = Phase::Fetching;
        }
    }

    /// Stops for good: the log is offline.
    pub fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }
}

/// Returns the offset to truncate to. `leader` is where the follower's last epoch ends in the leader's log, and `local`
/// is where that epoch (or the largest one below it) ends in the follower's log.
///
/// The next fetch shows whether the logs agree. If they do not, the follower truncates again.
pub fn truncation_offset(leader: EpochEnd, local: Option<EpochEnd>, log_end: Offset) -> Offset {
    let offset = match (leader.end, local) {
        // The leader knows neither this epoch nor an earlier one, so there is no evidence of divergence.
        (Offset::NONE, _) => log_end,
        // The follower knows no such epoch, so it relies on the leader's offset.
        (end, None) => end,
        (end, Some(local)) if local.epoch == leader.epoch => end.min(local.end),
        (_, Some(local)) => local.end,
    };
    offset.min(log_end)
}
