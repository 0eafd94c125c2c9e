//! The age of a group's next record, and the first cause that applies to it.

use ottla_model::{Millis, Offset};

use crate::scan::FirstRecord;

/// The default of `diagnosis.lag.threshold.ms`.
pub const DEFAULT_THRESHOLD_MS: i64 = 60_000;

/// Why a group is behind in a partition. The first variant that applies is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The group has paused the partition.
    Paused,
    /// No consumer is a member of the group.
    NoMembers,
    /// The group is assigning its partitions.
    Rebalancing,
    /// No member subscribes to the topic, and the committed offset does not move.
    Unsubscribed,
    /// A member subscribes to the topic, but none owns the partition, and the committed offset does not move.
    Unassigned,
    /// The next record is at or after the last stable offset, or an open transaction has the group's offset.
    OpenTransaction,
    /// The committed offset has not changed for the threshold.
    Stuck,
    /// The committed offset changes, but the group is still behind.
    Slow,
}

impl Cause {
    const ALL: [Self; 8] = [
        Self::Paused,
        Self::NoMembers,
        Self::Rebalancing,
        Self::Unsubscribed,
        Self::Unassigned,
        Self::OpenTransaction,
        Self::Stuck,
        Self::Slow,
    ];

    /// Returns the name in responses, metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::NoMembers => "no_members",
            Self::Rebalancing => "rebalancing",
            Self::Unsubscribed => "unsubscribed",
            Self::Unassigned => "unassigned",
            Self::OpenTransaction => "open_transaction",
            Self::Stuck => "stuck",
            Self::Slow => "slow",
        }
    }

    /// Returns the cause with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }
}

/// Whether the members of a group can consume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// They must not consume the partition.
    Paused,
    /// There are none.
    Empty,
    /// They wait for their assignments.
    Rebalancing,
    /// None subscribes to the partition's topic.
    Unsubscribed,
    /// One subscribes to the topic, but none has been assigned the partition.
    Unassigned,
    /// They have their assignments.
    Consuming,
}

impl Activity {
    /// Returns the activity of a group of any type, from its state as ListGroups names it.
    pub fn of_state(state: &str) -> Self {
        match state {
            "Empty" | "Dead" => Self::Empty,
            "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => Self::Rebalancing,
            _ => Self::Consuming,
        }
    }
}

/// A group's state in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The state of the whole group, unless the partition is paused or has no owner.
    pub activity: Activity,
    /// The first record at or after the committed offset. `None` if only markers follow, or nothing.
    pub next_record: Option<FirstRecord>,
    /// The partition's last stable offset. It must be read after the high watermark that bounds `next_record`, or a
    /// record that arrives in between would appear to be in a transaction.
    pub last_stable: Offset,
    /// When the committed offset last changed. Only an Ottla coordinator knows that.
    pub last_progress: Option<Millis>,
    /// The topic's `delivery.delay.ms`. A record's age counts from when it is due.
    pub delay_ms: i64,
}

/// The lag in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeLag {
    /// The age of the next record: 0 if there is none, or if its timestamp is in the future.
    pub ms: i64,
    /// `None` below the threshold, and if only the unknown time of the last progress could decide.
    pub cause: Option<Cause>,
}

impl Position {
    /// Returns the lag at the wall-clock time `now`, or `None` if the next record has no timestamp.
    pub fn lag(&self, now: Millis, threshold_ms: i64) -> Option<TimeLag> {
        let Some(record) = self.next_record else { return Some(TimeLag::default()) };
        let since = |time: Millis| now.0.saturating_sub(time.0).max(0);
        let ms = (record.timestamp.0 >= 0).then(|| since(record.timestamp + self.delay_ms))?;
        // Consumers that assign partitions themselves may commit them for a group that has other members.
        let is_moving = self.last_progress.is_some_and(|time| since(time) < threshold_ms);
        let cause = match self.activity {
            _ if ms < threshold_ms => None,
            Activity::Paused => Some(Cause::Paused),
            Activity::Empty => Some(Cause::NoMembers),
            Activity::Rebalancing => Some(Cause::Rebalancing),
            Activity::Unsubscribed if !is_moving => Some(Cause::Unsubscribed),
            Activity::Unassigned if !is_moving => Some(Cause::Unassigned),
            _ if record.offset >= self.last_stable => Some(Cause::OpenTransaction),
            _ => self.last_progress.map(|_| if is_moving { Cause::Slow } else { Cause::Stuck }),
        };
        Some(TimeLag { ms, cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(1_000);

    fn position(state: &str, timestamp: i64, last_stable: i64, last_progress: Option<i64>) -> Position {
        Position {
            activity: Activity::of_state(state),
            next_record: Some(FirstRecord {
                offset: Offset(5),
                timestamp: Millis(timestamp),
                producer: None,
            }),
            last_stable: Offset(last_stable),
            last_progress: last_progress.map(Millis),
            delay_ms: 0,
        }
    }

    #[test]
    fn first_cause_that_applies_is_reported_from_the_threshold_on() {
        for (position, expected) in [
            (position("Empty", 901, 5, Some(0)), None),
            (position("Empty", 900, 5, Some(0)), Some("no_members")),
            (position("PreparingRebalance", 900, 5, Some(0)), Some("rebalancing")),
            (position("Reconciling", 900, 5, Some(0)), Some("rebalancing")),
            (position("Stable", 900, 5, Some(0)), Some("open_transaction")),
            (position("Stable", 900, 5, None), Some("open_transaction")),
            (position("Stable", 900, 6, Some(900)), Some("stuck")),
            (position("Stable", 900, 6, Some(901)), Some("slow")),
            (position("Stable", 900, 6, None), None),
        ] {
            let cause = position.lag(NOW, 100).unwrap().cause;
            assert_eq!(cause.map(Cause::name), expected, "{position:?}");
            assert_eq!(expected.and_then(Cause::from_name), cause);
        }
    }

    #[test]
    fn partition_without_an_owner_is_not_stuck_and_is_slow_while_its_offset_moves() {
        let cause = |activity, last_progress| {
            Position { activity, ..position("Stable", 0, 6, last_progress) }.lag(NOW, 100).unwrap().cause
        };
        assert_eq!(cause(Activity::Unsubscribed, Some(900)), Some(Cause::Unsubscribed));
        assert_eq!(cause(Activity::Unassigned, None), Some(Cause::Unassigned));
        assert_eq!(cause(Activity::Unsubscribed, Some(901)), Some(Cause::Slow));
    }

    #[test]
    fn lag_on_a_delayed_topic_counts_from_the_due_time() {
        let lag =
            |delay_ms| Position { delay_ms, ..position("Stable", 100, 6, Some(0)) }.lag(NOW, 100).unwrap();
        assert_eq!(lag(i64::MAX), TimeLag::default());
        assert_eq!(lag(850), TimeLag { ms: 50, cause: None });
        assert_eq!(lag(800), TimeLag { ms: 100, cause: Some(Cause::Stuck) });
    }

    #[test]
    fn lag_is_zero_without_a_record_or_with_a_future_one_and_unknown_without_a_timestamp() {
        let caught_up = Position { next_record: None, ..position("Empty", 0, 5, None) };
        assert_eq!(caught_up.lag(NOW, 0), Some(TimeLag::default()));
        assert_eq!(position("Empty", i64::MAX, 5, None).lag(NOW, 100), Some(TimeLag::default()));
        assert_eq!(position("Empty", -1, 5, None).lag(NOW, 100), None);
    }
}
