use ottla_admin::tiering::{PartitionTier, Tiers};
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::describe_tiering::{
    ExtendedDescribeTieringResponse, ExtendedTieringStore, TieringPartition, TieringRemote, TieringTopic,
};

fn response(outage: Option<&str>, replica: TieringPartition) -> ExtendedDescribeTieringResponse {
    ExtendedDescribeTieringResponse {
        store: Some(ExtendedTieringStore { outage: outage.map(Into::into), ..Default::default() }),
        topics: vec![TieringTopic { name: "t".into(), partitions: vec![replica] }],
        ..Default::default()
    }
}

#[test]
fn figures_are_unknown_until_the_leader_has_read_the_tiers_metadata() {
    let (mut tiers, of) = (Tiers::default(), TopicPartition::new("t", 0));
    let remote = Some(TieringRemote::default());
    tiers.add(NodeId(2), response(None, TieringPartition { remote: remote.clone(), ..Default::default() }));
    assert_eq!((tiers.is_tiered("t"), tiers.partition(&of)), (true, PartitionTier::default()));

    let leader = TieringPartition { is_leader: true, local_bytes: 7, remote: None, ..Default::default() };
    tiers.add(NodeId(1), response(None, leader.clone()));
    let tier = tiers.partition(&of);
    assert_eq!((tier.local_bytes, tier.remote_bytes, tier.lag_bytes), (Some(7), None, None));

    tiers.add(NodeId(1), response(None, TieringPartition { remote, ..leader }));
    let tier = tiers.partition(&of);
    assert_eq!((tier.remote_bytes, tier.lag_segments, tier.last_tiered), (Some(0), Some(0), None));
}

#[test]
fn leaders_problem_precedes_its_outage_and_a_followers_problem() {
    let (mut tiers, of) = (Tiers::default(), TopicPartition::new("t", 0));
    for (broker, outage, problem, expected) in [
        (2, None, Some("slow"), "on broker 2: slow"),
        (1, Some("down"), None, "the object store is unavailable: down"),
        (1, Some("down"), Some("corrupt"), "corrupt"),
    ] {
        let problem = problem.map(Into::into);
        let replica = TieringPartition { is_leader: broker == 1, problem, ..Default::default() };
        tiers.add(NodeId(broker), response(outage, replica));
        assert_eq!(tiers.partition(&of).problem.as_deref(), Some(expected));
    }
}
