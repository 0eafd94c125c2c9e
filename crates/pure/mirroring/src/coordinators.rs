//! Which coordinators a broker's list of groups or transactions covers.
//!
//! A broker lists the groups of the partitions that it believes it leads. During a move, the old leader can have
//! resigned before the new one knows of its election, and the metadata of a third broker can show neither. Each broker
//! is therefore asked for its own metadata, before and after it lists its groups.

use std::collections::BTreeSet;

use ottla_model::{NodeId, Uuid};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

/// Returns the request whose responses [`held`] compares. The leaders of `topic` are the coordinators.
pub fn request(topic: &'static str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), topic_id: Uuid::ZERO };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() }
}

/// Returns the partitions that `broker` has led all the time between two of its own responses.
pub fn held(broker: NodeId, before: &MetadataResponse, after: &MetadataResponse) -> BTreeSet<i32> {
    let [before, after] = [before, after].map(|response| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let led = partitions.filter(|it| it.leader_id == broker.0);
        BTreeSet::from_iter(led.map(|it| (it.partition_index, it.leader_epoch)))
    });
    before.intersection(&after).map(|(index, _)| *index).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::metadata::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    /// Returns a response with the leader and the leader epoch of each partition.
    fn view(leaders: &[(i32, i32)]) -> MetadataResponse {
        let partitions = (0..).zip(leaders).map(|(partition_index, &(leader_id, leader_epoch))| {
            MetadataResponsePartition { partition_index, leader_id, leader_epoch, ..Default::default() }
        });
        let topic = MetadataResponseTopic { partitions: partitions.collect(), ..Default::default() };
        MetadataResponse { topics: vec![topic], ..Default::default() }
    }

    #[test]
    fn broker_holds_the_partitions_that_it_leads_throughout() {
        let steady = view(&[(1, 4), (3, 2), (1, 0)]);
        assert_eq!(held(NodeId(1), &steady, &steady), [0, 2].into());
    }

    #[test]
    fn no_broker_holds_a_partition_whose_new_leader_is_behind() {
        let (old, new) = (view(&[(3, 4)]), view(&[(1, 5)]));
        assert_eq!(held(NodeId(3), &new, &new), [].into());
        assert_eq!(held(NodeId(1), &old, &old), [].into());
        assert_eq!(held(NodeId(1), &old, &new), [].into());
    }

    #[test]
    fn broker_does_not_hold_a_partition_that_has_left_and_returned() {
        assert_eq!(held(NodeId(1), &view(&[(1, 4)]), &view(&[(1, 6)])), [].into());
    }
}
