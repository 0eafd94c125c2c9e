//! Keeps a group's position in paused partitions that have no committed offset.
//!
//! Only the member that reads such a partition knows its position, and the member forgets it when it gives the
//! partition up. The next owner would apply `auto.offset.reset`, and with `latest` it would skip the records that were
//! written during the pause.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_model::{ErrorCode, Offset, TopicPartition};

use crate::error::list;
use crate::offsets::{self, Leaderless};
use crate::{Error, Result};

/// Where a group continues in a partition that has records and no committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the log start offset.
    Earliest,
    /// At the end before the pause.
    Latest,
}

/// The offsets that are still to be committed once their partitions are released.
#[derive(Debug, Default)]
#[must_use = "a position is lost unless it is stored"]
pub struct Positions(BTreeMap<TopicPartition, Offset>);

/// The offsets between which a partition's position can be.
pub(crate) struct Bounds {
    pub start: Offset,
    /// The last stable offset. That is where a `read_committed` consumer starts with `latest`.
    pub end: Offset,
    pub is_empty: bool,
}

/// Returns the bounds of those partitions in which the group has no committed offset.
pub(crate) async fn uncommitted(
    admin: &Admin,
    group: &str,
    mut partitions: Vec<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Bounds>> {
    let committed = admin.committed_offsets(group).await?;
    partitions.retain(|of| !committed.contains_key(of));
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let (mut bounds, mut leaderless) = (BTreeMap::new(), Vec::new());
    for (of, range) in offsets::ranges(admin, &partitions, Leaderless::Skip).await? {
        if let (Some(start), Some(end)) = range {
            bounds.insert(of, Bounds { start: Offset(start), end: Offset(end), is_empty: start == end });
        } else {
            leaderless.push(of);
        }
    }
    if !leaderless.is_empty() {
        return Err(Error::NoLeader(leaderless));
    }
    partitions.retain(|of| !bounds[of].is_empty);
    if !partitions.is_empty() {
        for (of, stable) in offsets::last_stable(admin, &partitions).await? {
            bounds.entry(of).and_modify(|it| it.end = it.end.min(stable));
        }
    }
    Ok(bounds)
}

/// Describes that the log start offset has been committed in these partitions, if there are any.
pub(crate) fn describe_rewound(partitions: &[TopicPartition]) -> Option<String> {
    (!partitions.is_empty()).then(|| {
        format!(
            "the group had no committed offset in {}, and continues at the log start offset there, so that it skips \
             nothing",
            list(partitions)
        )
    })
}

impl FromIterator<(TopicPartition, Offset)> for Positions {
    fn from_iter<I: IntoIterator<Item = (TopicPartition, Offset)>>(offsets: I) -> Self {
        Self(BTreeMap::from_iter(offsets))
    }
}

impl Positions {
    /// Chooses the positions. Without `start`, it fails with [`Error::NoPosition`] unless the partitions are empty.
    pub(super) fn choose(
        group: &str,
        bounds: BTreeMap<TopicPartition, Bounds>,
        start: Option<Start>,
    ) -> Result<Self> {
        let ambiguous =
            Vec::from_iter(bounds.iter().filter(|(_, it)| !it.is_empty).map(|(of, _)| of.clone()));
        if start.is_none() && !ambiguous.is_empty() {
            return Err(Error::NoPosition { group: group.into(), partitions: ambiguous });
        }
        let choose = |it: Bounds| if start == Some(Start::Latest) { it.end } else { it.start };
        Ok(bounds.into_iter().map(|(of, bounds)| (of, choose(bounds))).collect())
    }

    /// Returns whether all positions are stored.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the positions that are not stored yet.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicPartition, Offset)> {
        self.0.iter().map(|(of, offset)| (of, *offset))
    }

    /// Describes the positions that are not stored when a pause ends, if there are any.
    pub fn describe_unstored(&self) -> Option<String> {
        let positions = Vec::from_iter(self.iter().map(|(of, offset)| format!("{of}@{offset}")));
        (!positions.is_empty()).then(|| {
            format!(
                "no position could be stored for {}; a member with auto.offset.reset=latest that gives up such a \
                 partition skips records, unless you reset it to that offset",
                list(&positions)
            )
        })
    }

    /// Commits the positions in the partitions that are released, unless a member has committed there meanwhile.
    /// Returns the partitions in which it has committed.
    pub(super) async fn store(
        &mut self,
        admin: &Admin,
        group: &str,
        is_owned: impl Fn(&TopicPartition) -> bool,
    ) -> Result<Vec<TopicPartition>> {
        let released = Vec::from_iter(self.0.keys().filter(|of| !is_owned(of)).cloned());
        if released.is_empty() {
            return Ok(Vec::new());
        }
        let committed = admin.stable_offsets(group, &released).await?;
        self.0.retain(|of, _| !committed.contains_key(of));
        let offsets = released.into_iter().filter_map(|of| Some((of.clone(), (*self.0.get(&of)?).into())));
        let offsets = BTreeMap::from_iter(offsets);
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        match admin.commit_offsets(group, &offsets).await {
            Ok(()) => self.0.retain(|of, _| !offsets.contains_key(of)),
            // A member may still own the partitions, because a classic group does not show its owners while it
            // rebalances. The positions stay pending.
            Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => return Ok(Vec::new()),
            Err(error) if error.is_retriable() => return Err(error.into()),
            Err(error) => return Err(Error::PositionRejected(group.into(), error)),
        }
        Ok(offsets.into_keys().collect())
    }
}
