use ottla_admin::topics::Health::*;
use ottla_admin::topics::{PartitionView, TopicConfig, TopicView};
use ottla_client::admin::OngoingReassignment;
use ottla_model::{NodeId, Uuid};

#[test]
fn health_follows_the_leader_the_isr_and_reassignments() {
    let (name, value) = ("min.insync.replicas".into(), Some("2".into()));
    let configs = vec![TopicConfig { name, value, is_override: true, is_default: false }];
    let topic =
        TopicView { name: "t".into(), id: Uuid::ZERO, is_internal: false, partitions: vec![], configs };
    let health = |leader, isr: &[i32], reassignment| {
        let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
        let partition = PartitionView { leader, replicas, isr, reassignment, ..Default::default() };
        let all = [UnderReplicated, Unavailable, UnderMinIsr, AtMinIsr, NotPreferred];
        all.into_iter().filter(|health| topic.is(&partition, *health)).collect::<Vec<_>>()
    };
    assert_eq!(health(Some(1), &[1, 2, 3], None), []);
    assert_eq!(health(Some(2), &[2, 3], None), [UnderReplicated, AtMinIsr, NotPreferred]);
    assert_eq!(health(Some(1), &[1], None), [UnderReplicated, UnderMinIsr]);
    assert_eq!(health(None, &[1, 2, 3], None), [Unavailable, UnderMinIsr, NotPreferred]);
    let (replicas, adding) = ([1, 2, 3].map(NodeId).into(), vec![NodeId(3)]);
    let growing = OngoingReassignment { replicas, adding, removing: vec![] };
    assert_eq!(health(Some(1), &[1, 2], Some(growing)), [AtMinIsr]);
}
