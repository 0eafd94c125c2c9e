//! Offset resets: a plan of new offsets for a group without members, which the caller can show before committing it.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::admin::{GroupType, OffsetSpec};
use ottla_model::{ErrorCode, Millis, Offset, TopicPartition};

use crate::offsets::{self, Leaderless};
use crate::{Error, Result, groups};

/// The offsets to reset to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResetTo {
    /// The log start offset.
    Earliest,
    /// The end offset.
    Latest,
    /// The first record at or after this time, or the end offset if there is none.
    Time(Millis),
    /// This offset in every partition.
    Offset(i64),
    /// One offset per partition. A partition without an entry is left out of the plan.
    Offsets(BTreeMap<TopicPartition, i64>),
    /// The committed offset plus this number.
    Shift(i64),
    /// The committed offset, even if it is out of range, or the end offset if there is none.
    Current,
}

/// The reset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reset {
    /// The offset that is committed now, or the start offset of a share group.
    pub old: Option<i64>,
    /// The offset to commit.
    pub new: i64,
    /// The requested offset, before it was limited to the log's range. `None` if the request yields no offset for this
    /// partition, so that the end offset is used.
    pub requested: Option<i64>,
}

/// The new offsets of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetPlan {
    /// The group id.
    pub group: String,
    /// The group type. A group that does not exist is created as a share group, or else as a classic group.
    pub kind: GroupType,
    /// The reset of each partition.
    pub partitions: BTreeMap<TopicPartition, Reset>,
}

impl ResetPlan {
    /// Computes the plan like [`Self::of_type`], for a group that commits offsets.
    pub async fn new(
        admin: &Admin,
        group: &str,
        partitions: &[TopicPartition],
        to: &ResetTo,
        leaderless: Leaderless,
    ) -> Result<Self> {
        Self::of_type(admin, GroupType::Classic, group, partitions, to, leaderless).await
    }

    /// Computes the new offsets and changes nothing. With [`Leaderless::Skip`], a partition without a leader fails at
    /// once with [`Error::NoLeader`].
    pub async fn of_type(
        admin: &Admin,
        kind: GroupType,
        group: &str,
        partitions: &[TopicPartition],
        to: &ResetTo,
        leaderless: Leaderless,
    ) -> Result<Self> {
        let committed = groups::offsets(admin, group, kind).await?;
        Self { group: group.into(), kind, partitions: BTreeMap::new() }
            .compute(admin, &committed, partitions, to, leaderless)
            .await
    }

    /// Computes the plan for a group with members. It waits for their open transactions in these partitions.
    pub async fn of_running(
        admin: &Admin,
        group: &str,
        partitions: &[TopicPartition],
        to: &ResetTo,
    ) -> Result<Self> {
        let committed = admin.stable_offsets(group, partitions).await?.into_iter();
        let committed = committed.map(|(of, committed)| (of, Some(committed.offset.0))).collect();
        Self { group: group.into(), kind: GroupType::Classic, partitions: BTreeMap::new() }
            .compute(admin, &committed, partitions, to, Leaderless::Skip)
            .await
    }

    /// Computes the plan for a listed group, or for a new one of type `kind`. If the group has members, the partitions
    /// must be paused and have no owner.
    pub async fn checked(
        admin: &Admin,
        kind: GroupType,
        group: &str,
        partitions: &[TopicPartition],
        to: &ResetTo,
    ) -> Result<Self> {
        match require_inactive(admin, group, StateFrom::Listing).await {
            Ok(()) => Self::of_type(admin, kind, group, partitions, to, Leaderless::Skip).await,
            Err(Error::GroupActive { state, .. }) => {
                crate::pause::require_released(admin, group, &state, partitions).await?;
                Self::of_running(admin, group, partitions, to).await
            }
            Err(error) => Err(error),
        }
    }

    async fn compute(
        mut self,
        admin: &Admin,
        committed: &BTreeMap<TopicPartition, Option<i64>>,
        partitions: &[TopicPartition],
        to: &ResetTo,
        leaderless: Leaderless,
    ) -> Result<Self> {
        let mut ranges = BTreeMap::new();
        for (partition, range) in offsets::ranges(admin, partitions, leaderless).await? {
            let (Some(start), Some(end)) = range else { return Err(Error::NoLeader(vec![partition])) };
            ranges.insert(partition, (start, end));
        }
        let at_time = match to {
            // Skipping would be mistaken for a partition that has no record this recent.
            ResetTo::Time(time) => {
                offsets::lookup(admin, partitions, OffsetSpec::At(*time), Leaderless::Wait).await?
            }
            _ => BTreeMap::new(),
        };
        for partition in partitions {
            let (start, end) = ranges[partition];
            let old = committed.get(partition).copied().flatten();
            let requested = match to {
                ResetTo::Earliest => Some(start),
                ResetTo::Latest => Some(end),
                ResetTo::Time(_) => at_time[partition].map(|found| found.offset.0),
                ResetTo::Offset(offset) => Some(*offset),
                ResetTo::Offsets(offsets) if !offsets.contains_key(partition) => continue,
                ResetTo::Offsets(offsets) => Some(offsets[partition]),
                ResetTo::Shift(by) => {
                    Some(old.ok_or_else(|| Error::NothingToShift(partition.clone()))?.saturating_add(*by))
                }
                ResetTo::Current => old,
            };
            let new = match (requested, to) {
                (None, _) => end,
                (Some(offset), ResetTo::Current) => offset,
                (Some(offset), _) => offset.max(start).min(end),
            };
            self.partitions.insert(partition.clone(), Reset { old, new, requested });
        }
        Ok(self)
    }

    /// Fails with [`Error::GroupMoved`] if a partition's committed offset differs from that in an earlier plan.
    pub fn check_unmoved(&self, earlier: &Self) -> Result<()> {
        for (of, reset) in &self.partitions {
            let before = earlier.partitions.get(of).and_then(|it| it.old);
            if let Some((from, to)) = before.zip(reset.old).filter(|(from, to)| from != to) {
                return Err(Error::GroupMoved { partition: of.clone(), from, to });
            }
        }
        Ok(())
    }

    /// Commits the new offsets. A share group also loses the delivery counts of these partitions.
    pub async fn commit(&self, admin: &Admin) -> Result<()> {
        let offsets = self.partitions.iter().map(|(of, reset)| (of.clone(), Offset(reset.new)));
        if self.kind != GroupType::Share {
            let offsets = offsets.map(|(of, offset)| (of, offset.into())).collect();
            return Ok(admin.commit_offsets(&self.group, &offsets).await?);
        }
        let mut results = admin.alter_share_offsets(&self.group, &offsets.collect()).await?.into_iter();
        results.try_for_each(|(of, result)| result.map_err(|error| Error::Partition(of, error)))
    }
}

/// The request from which [`require_inactive`] takes a group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFrom {
    /// ListGroups to every broker, which covers all group types.
    Listing,
    /// A description from the group's coordinator, as `kafka-consumer-groups` requests it.
    Description,
}

/// Fails with [`Error::GroupActive`] if the group has members, whose commits would race with a reset. A group that
/// does not exist is inactive: committing offsets creates it.
pub async fn require_inactive(admin: &Admin, group: &str, source: StateFrom) -> Result<()> {
    let state = match source {
        StateFrom::Listing => groups::find(admin, group).await?.map(|listed| listed.state),
        StateFrom::Description => match admin.describe_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
            described => Some(described?.state),
        },
    };
    match state.filter(|state| state != "Empty" && state != "Dead") {
        Some(state) => Err(Error::GroupActive { group: group.into(), state }),
        None => Ok(()),
    }
}
