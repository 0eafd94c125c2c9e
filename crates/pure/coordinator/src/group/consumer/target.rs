//! Computes the target assignment: converts a group to the assignor's indexes, and the result back to topic ids.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_assignor as assignor;
use ottla_model::Uuid;

use super::group::ConsumerWrite;
use super::member::{Partition, sorted};
use crate::group::config::consumer::Assignor;

/// Writes a new target assignment if the group epoch has risen and the assignment interval has passed. It
/// omits the paused partitions.
pub(super) fn update(write: &mut ConsumerWrite<'_>) {
    if !write.is_assignment_due() {
        return;
    }
    let (group, image) = (write.snapshot(), Arc::clone(&write.cluster.image));
    // In the order of their ids, so that the assignor's sorted result is a sorted target.
    let topics = group.topics.keys().filter_map(|name| image.topics.by_name(name));
    let topics: Vec<(Uuid, u32)> =
        sorted(topics.map(|topic| (topic.id, topic.partitions.len() as u32)).collect());
    let index_of =
        |topic_id: Uuid| topics.binary_search_by_key(&topic_id, |(id, _)| *id).ok().map(|at| at as u32);

    // Static members come first, by instance id, so that they keep their ranges when their member ids change.
    let mut members: Vec<_> = group.membership.members.iter().collect();
    members.sort_by_key(|(_, member)| {
        (member.metadata.instance_id.is_none(), member.metadata.instance_id.as_ref())
    });

    let partition_counts = topics.iter().map(|(_, count)| *count).collect();
    let mut input = assignor::Group { partition_counts, ..Default::default() };
    // Equal subscriptions share one allocation. The addresses are only looked up, so their order has no effect.
    let mut subscriptions = BTreeMap::new();
    for (member_id, member) in &members {
        let shared = &member.metadata.subscription;
        let subscription = *subscriptions.entry(Arc::as_ptr(shared)).or_insert_with(|| {
            let names = group.subscribed_topics(shared).into_iter().flatten();
            input.subscriptions.push(names.filter_map(|name| index_of(image.topics.id(name)?)).collect());
            input.subscriptions.len() - 1
        });
        let owned = group.target(member_id).iter().filter_map(|(topic_id, index)| {
            Some(assignor::Partition { topic: index_of(*topic_id)?, index: u32::try_from(*index).ok()? })
        });
        input.members.push(assignor::Member { subscription, owned: owned.collect() });
    }
    let assignment = match group.assignor(&write.config.consumer) {
        Assignor::Uniform => assignor::uniform(&input),
        Assignor::Range => assignor::range(&input),
    };
    let with_id = |it: &assignor::Partition| -> Partition { (topics[it.topic as usize].0, it.index as i32) };
    let pauses = write.pauses;
    let is_consumed = |(topic_id, index): &Partition| {
        pauses.is_empty()
            || image.topics.by_id(*topic_id).is_none_or(|topic| !pauses.covers(&topic.name, *index))
    };
    let targets = assignment.iter().map(|target| target.iter().map(with_id).filter(is_consumed).collect());
    write.put_targets(members.iter().map(|(id, _)| (*id).clone()).zip(targets));
    tracing::info!(
        group = write.id().as_str(),
        epoch = group.membership.epoch,
        members = members.len(),
        "computed a new target assignment"
    );
}
