//! The `range` assignor.

use crate::{Group, Partition};

/// Splits each topic into contiguous ranges for its subscribers, in the order of the members. The first subscribers get
/// one more partition if the split is uneven.
///
/// Topics with the same subscribers and the same number of partitions are co-partitioned. Previous assignments are
/// ignored, so a member keeps its ranges as long as it keeps its position.
pub fn range(group: &Group) -> Vec<Vec<Partition>> {
    let mut members_by_subscription = vec![Vec::new(); group.subscriptions.len()];
    for (at, member) in group.members.iter().enumerate() {
        members_by_subscription[member.subscription].push(at);
    }
    let mut assignment = vec![Vec::new(); group.members.len()];
    let mut merged = Vec::new();
    for ((topic, &count), subscriptions) in
        (0..).zip(&group.partition_counts).zip(group.subscriptions_by_topic())
    {
        let subscribers = match subscriptions[..] {
            [] => continue,
            [only] => &members_by_subscription[only],
            _ => {
                merged.clear();
                merged.extend(subscriptions.iter().flat_map(|at| &members_by_subscription[*at]));
                merged.sort();
                &merged
            }
        };
        let (share, extra) = (count / subscribers.len() as u32, count % subscribers.len() as u32);
        for (position, &member) in (0..count).zip(subscribers) {
            let start = position * share + position.min(extra);
            let indexes = start..start + share + u32::from(position < extra);
            assignment[member].extend(indexes.map(|index| Partition { topic, index }));
        }
    }
    assignment
}
