use ottla_admin::scrub::{Reports, State};
use ottla_client::Peers;
use ottla_model::NodeId;
use ottla_protocol::api::scrub::{ScrubDamage, ScrubDirectory, ScrubResponse};

#[test]
fn lost_range_is_named_once_and_each_replica_is_counted_once() {
    let range = |first_offset| ScrubDamage {
        topic: "t".into(),
        first_offset,
        last_offset: first_offset + 1,
        state: "lost".into(),
        ..Default::default()
    };
    let damage = (0..7).map(|index| range(10 * index)).collect();
    let response = ScrubResponse { damage, hidden_damaged_replicas: 1, ..Default::default() };
    let mut reports = Reports::new(Peers::Brokers);
    assert_eq!(reports.damaged_replicas(), None);
    reports.responses.extend([1, 2].map(|id| (NodeId(id), response.clone())));
    assert_eq!(reports.damaged_replicas(), Some(4));
    let lines = reports.describe(State::Lost);
    assert!(lines[0].starts_with("t-0 has lost offsets 0 to 1 on brokers 1,2,"), "{lines:?}");
    assert_eq!(lines[5..], ["`ottla scrub status` lists 2 more damaged ranges in the state lost"]);
    assert!(reports.describe(State::Waiting).is_empty());
}

#[test]
fn pass_is_overdue_only_after_a_whole_positive_interval() {
    for (interval_ms, overdue_ms, notes) in [(5000, 4999, 0), (5000, 5000, 1), (-1, 5000, 0), (0, 5000, 0)] {
        let directories = vec![ScrubDirectory { interval_ms, overdue_ms, ..Default::default() }];
        let mut reports = Reports::new(Peers::Brokers);
        reports.add(NodeId(1), Ok(ScrubResponse { directories, ..Default::default() }));
        assert_eq!(reports.describe_overdue().len(), notes, "{interval_ms} {overdue_ms}");
    }
}
