//! The partitions in which a consumer group misses records, although its lag does not show it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::{GroupType, OffsetSpec};
use ottla_model::TopicPartition;

use crate::delivery::{Deliveries, Timing};
use crate::groups::{GroupView, PartitionLag};
use crate::offsets::{self, Leaderless};
use crate::pause::Paused;
use crate::units::plural;

/// What the consumers of a delayed or scheduled topic need.
pub const NEEDS_OFFSET: &str = "consumers need auto.offset.reset=earliest or a committed offset, or they skip the records \
                                that are not due when they start or restart";

/// Why a group misses records in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caution {
    /// The committed offset is this far below the log start offset.
    DeletedUnread(i64),
    /// The committed offset is past the end.
    PastEnd,
    /// The topic is delayed or scheduled, and a member has the partition without a committed offset.
    NoOffset,
    /// The partition is paused, and has no committed offset at which to resume.
    PausedWithoutOffset,
    /// The partition has this many records, and its owner has never committed an offset.
    NeverCommitted(i64),
    /// A member subscribes to the topic, but none owns the partition.
    Unassigned,
}

impl fmt::Display for Caution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const RESET: &str = "so a consumer will be reset by its auto.offset.reset";
        match self {
            Self::DeletedUnread(1) => write!(f, "1 record was deleted unread, {RESET}"),
            Self::DeletedUnread(count) => write!(f, "{count} records were deleted unread, {RESET}"),
            Self::PastEnd => write!(f, "the committed offset is past the end, {RESET}"),
            Self::NoOffset => write!(f, "there is no committed offset, and {NEEDS_OFFSET}"),
            Self::NeverCommitted(count) => write!(
                f,
                "the log has {}, and the owner has never committed an offset: either it has read nothing yet, as with \
                 auto.offset.reset=latest, or it fails or exceeds max.poll.interval.ms at its first record",
                plural(*count as usize, "record")
            ),
            Self::Unassigned => write!(
                f,
                "there is no owner, although a member subscribes to the topic: either the group's leader has not noticed the \
                 partition yet, or it assigns only its own topics, and all members need the same subscription"
            ),
            Self::PausedWithoutOffset => {
                write!(
                    f,
                    "there is no committed offset, so auto.offset.reset=latest skips what is written during the pause"
                )
            }
        }
    }
}

/// Returns the cautions for the `rows` of a group, as far as the leaders respond within `timeout`.
pub async fn fetch(
    admin: &Admin,
    view: &GroupView,
    rows: &[PartitionLag<'_>],
    paused: Option<&Paused>,
    timeout: Duration,
) -> BTreeMap<TopicPartition, Caution> {
    if view.kind == GroupType::Share {
        return BTreeMap::new();
    }
    let select = |is_wanted: fn(&PartitionLag<'_>) -> bool| {
        Vec::from_iter(rows.iter().filter(|it| is_wanted(it)).map(|it| it.partition.clone()))
    };
    let behind = select(|it| it.lag() > Some(0) || it.committed.is_none() && it.end > Some(0));
    let unset = select(|it| it.committed.is_none());
    let starts = offsets::lookup(admin, &behind, OffsetSpec::Earliest, Leaderless::Skip);
    let starts =
        admin.client().within(timeout, "ListOffsets", async { Ok(starts.await.unwrap_or_default()) });
    let (starts, deliveries) =
        tokio::join!(starts, Deliveries::of_partitions(admin.client(), &unset, timeout));
    let starts = starts.unwrap_or_default();
    let is_paused = |row: &PartitionLag<'_>| paused.is_some_and(|paused| paused.contains_key(&row.partition));
    let is_delayed = |row: &PartitionLag<'_>| {
        deliveries.timings.get(&*row.partition.topic).is_some_and(|timing| *timing != Timing::Immediate)
    };
    let caution = |row: &PartitionLag<'_>| match &row.committed {
        None if is_paused(row) => Some(Caution::PausedWithoutOffset),
        // Report this only if the pauses could be read. Otherwise a pause might be the reason why the partition has no
        // owner.
        _ if paused.is_some() && !is_paused(row) && view.subscribes_without_owner(row) == Some(true) => {
            Some(Caution::Unassigned)
        }
        None if is_delayed(row) => Some(Caution::NoOffset),
        None => {
            let records = row.end? - starts.get(&row.partition)?.as_ref()?.offset.0;
            (records > 0 && row.owner.is_some()).then_some(Caution::NeverCommitted(records))
        }
        Some(_) if row.lag()? < 0 => Some(Caution::PastEnd),
        Some(committed) => {
            let deleted = starts.get(&row.partition)?.as_ref()?.offset - committed.offset;
            (deleted > 0 && committed.offset.0 >= 0).then_some(Caution::DeletedUnread(deleted))
        }
    };
    rows.iter().filter_map(|row| Some((row.partition.clone(), caution(row)?))).collect()
}

/// Returns a sentence for the first partition with each kind of caution.
pub fn sentences(cautions: &BTreeMap<TopicPartition, Caution>) -> Vec<String> {
    let kinds = [
        Caution::DeletedUnread(0),
        Caution::PastEnd,
        Caution::NoOffset,
        Caution::PausedWithoutOffset,
        Caution::NeverCommitted(0),
        Caution::Unassigned,
    ]
    .map(|it| std::mem::discriminant(&it));
    let sentences = kinds.into_iter().filter_map(|kind| {
        let mut alike = cautions.iter().filter(|(_, it)| std::mem::discriminant(*it) == kind);
        let (partition, caution) = alike.next()?;
        Some(match alike.count() {
            0 => format!("in {partition}, {caution}"),
            others => format!("in {partition}, {caution} (likewise {})", plural(others, "other partition")),
        })
    });
    sentences.collect()
}
