use ottla_admin::internals::{Effect, Suspects, effect};
use ottla_client::metadata::PartitionMetadata;
use ottla_model::{NodeId, TopicPartition};

#[test]
fn broker_must_stay_while_all_other_in_sync_replicas_are_damaged_or_unknown() {
    let (of, all) = (TopicPartition::new("t", 0), [1, 2, 3].map(NodeId));
    let partition = PartitionMetadata { replicas: all.into(), isr: all.into(), ..Default::default() };
    let suspects = Suspects { damaged: [(of.clone(), NodeId(2))].into(), unknown: [NodeId(3)].into() };
    let effects = all.map(|node| suspects.effect(&of, &partition, node, &all));
    assert_eq!(effects, [Some(Effect::LosesIntactCopy), None, None]);
    assert!(Effect::LosesIntactCopy.is_obstacle());
}

#[test]
fn partition_is_an_obstacle_only_while_waiting_can_help() {
    let ids = |ids: &[i32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    // Broker 1 is to be stopped, and broker 4 does not respond.
    for (replicas, isr, minimum, expected) in [
        (&[1, 2, 3][..], &[1, 2, 3][..], Some(2), None),
        (&[1, 2, 3], &[2, 3], Some(2), None),
        (&[1, 2, 3], &[1, 2], Some(2), Some(Effect::FallsBelowMinimum)),
        (&[1, 2, 4], &[1, 2, 4], Some(2), Some(Effect::FallsBelowMinimum)),
        (&[1, 2, 3], &[1, 2, 3], None, Some(Effect::UnknownMinimum)),
        (&[1, 2], &[1], Some(2), Some(Effect::LosesLeader)),
        (&[1, 2], &[1, 2], Some(2), Some(Effect::NoSpareReplica)),
        (&[1], &[1], Some(1), Some(Effect::OnlyReplica)),
        (&[2, 3], &[2], Some(2), None),
    ] {
        let (replicas, isr) = (ids(replicas), ids(isr));
        let partition =
            PartitionMetadata { leader: isr.first().copied(), replicas, isr, ..Default::default() };
        assert_eq!(effect(&partition, minimum, NodeId(1), &ids(&[1, 2, 3])), expected, "{partition:?}");
    }
}
