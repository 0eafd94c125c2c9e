use ottla_admin::reassign::repairs::Obstacle;
use ottla_admin::scrub::Reports;
use ottla_client::{Error, Peers};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::scrub::{ScrubDamage, ScrubResponse};

/// Decides the removal of one of three replicas. Broker 1 may report a range in `state`, which waits for broker 3.
fn obstacle(removed: i32, state: Option<&str>, silent: Option<i32>) -> Option<Obstacle> {
    let range = |state: &str| ScrubDamage { state: state.into(), waiting_for: vec![3], ..Default::default() };
    let mut reports = Reports::new(Peers::Brokers);
    reports
        .add(NodeId(1), Ok(ScrubResponse { damage: Vec::from_iter(state.map(range)), ..Default::default() }));
    if let Some(id) = silent {
        reports.add(NodeId(id), Err(failure()));
    }
    Obstacle::of(&[1, 2, 3].map(NodeId), &[NodeId(removed)].into(), &reports.damage(), &reports.failures)
}

fn failure() -> Error {
    ErrorCode::RequestTimedOut.into()
}

#[test]
fn replica_stays_only_while_a_repair_may_need_it() {
    for (state, staying) in
        [(None, &[][..]), (Some("repairing"), &[2, 3]), (Some("waiting"), &[3]), (Some("lost"), &[])]
    {
        for id in 1..=3 {
            let expected = staying.contains(&id).then_some(Obstacle::Awaited(NodeId(id)));
            assert_eq!(obstacle(id, state, None), expected, "{state:?}");
        }
    }
}

#[test]
fn silent_broker_is_an_obstacle_only_if_it_keeps_its_replica() {
    assert_eq!(obstacle(3, None, Some(2)), Some(Obstacle::Unknown(NodeId(2), failure())));
    assert_eq!(obstacle(3, None, Some(3)), None);
}
