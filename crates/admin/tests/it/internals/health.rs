mod recovery;

use std::sync::Arc;
use std::time::Duration;

use ottla_admin::health::{Health, NodeHealth, NodeState, Quorum, Status};
use ottla_admin::quorum::QuorumView;
use ottla_client::Peers;
use ottla_client::admin::QuorumDescription;
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::describe_quorum::ReplicaState;
use ottla_protocol::api::describe_tiering::ExtendedTieringStore;
use ottla_protocol::api::scrub::{ScrubDamage, ScrubResponse};

#[test]
fn responding_broker_is_a_problem_unless_it_fetches_from_the_active_controller() {
    let replica = |(replica_id, at)| ReplicaState {
        replica_id,
        last_fetch_timestamp: at,
        last_caught_up_timestamp: at,
        ..Default::default()
    };
    let quorum = QuorumDescription {
        leader_id: 1,
        current_voters: vec![replica((1, 60_000))],
        observers: [(2, 59_000), (3, 40_000)].map(replica).into(),
        ..Default::default()
    };
    let up = NodeHealth { address: String::new(), rack: None, state: NodeState::Up };
    let health = Health {
        quorum: Quorum::Active(QuorumView::new(quorum).unwrap()),
        nodes: (1..=4).map(|id| (NodeId(id), up.clone())).collect(),
        ..Health::of(Arc::default(), Peers::Brokers, Duration::ZERO)
    };
    let problem = |id| (Status::Degraded, format!("broker {id} does not replicate the metadata log"));
    assert_eq!(health.problems(), [3, 4].map(problem));
}

#[test]
fn status_follows_the_state_of_a_repair_and_a_missing_report_is_a_problem() {
    let status = |result| {
        let mut health = Health::of(Arc::default(), Peers::Controllers, Duration::ZERO);
        (health.quorum, health.is_metadata_old) = (Quorum::Unknown(""), false);
        health.scrub.add(NodeId(1), result);
        health.status().name()
    };
    let damaged = |state: &str| {
        let damage = vec![ScrubDamage { state: state.into(), ..Default::default() }];
        status(Ok(ScrubResponse { damage, ..Default::default() }))
    };
    assert_eq!(
        ["repairing", "waiting", "lost", "other"].map(damaged),
        ["healthy", "degraded", "unavailable", "degraded"]
    );
    assert_eq!(status(Ok(ScrubResponse { hidden_damaged_replicas: 1, ..Default::default() })), "degraded");
    assert_eq!(status(Err(ErrorCode::RequestTimedOut.into())), "degraded");
}

#[test]
fn tier_problems_name_each_damage_once_and_only_the_first_replicas() {
    let mut health = Health::of(Arc::default(), Peers::Brokers, Duration::ZERO);
    (health.quorum, health.is_metadata_old, health.lacks_fenced) = (Quorum::Unknown(""), false, false);
    health.tiers_pending = 1;
    assert!(health.problems()[0].1.ends_with("the state of tiered storage did not arrive in time"));

    let store =
        ExtendedTieringStore { damages: vec!["x is missing".into()], outage: None, ..Default::default() };
    health.tiers.stores.extend([1, 2].map(|id| (NodeId(id), store.clone())));
    let replica = |index| ((TopicPartition::new("t", index), NodeId(1)), "corrupt".to_owned());
    health.tiers.problems.extend((0..7).map(replica));
    let problems = health.problems();
    assert_eq!(
        problems[0],
        (Status::Unavailable, "records cannot be read from the tier: x is missing".into())
    );
    assert_eq!(problems[1], (Status::Degraded, "t-0 cannot be tiered on broker 1: corrupt".into()));
    assert_eq!(problems[6..], [(Status::Degraded, "2 more replicas cannot be tiered".into())]);
}
