use ottla_admin::quorum::QuorumView;
use ottla_client::admin::QuorumDescription;
use ottla_protocol::api::describe_quorum::ReplicaState;

#[test]
fn slowest_voter_and_most_delayed_follower_may_differ() {
    let voter = |(replica_id, log_end_offset, last_caught_up_timestamp)| ReplicaState {
        replica_id,
        log_end_offset,
        last_caught_up_timestamp,
        ..Default::default()
    };
    let current_voters: Vec<_> = [(1, 4, 90), (2, 10, 100), (3, 8, 50)].map(voter).into();
    let leader = current_voters[1].clone();
    let mut view = QuorumView { leader, quorum: QuorumDescription { current_voters, ..Default::default() } };
    assert_eq!(view.replicas().map(|(_, replica)| replica.replica_id).collect::<Vec<_>>(), [2, 1, 3]);
    assert_eq!((view.lag(view.slowest_voter()), view.lag_ms(view.slowest_voter())), (6, Some(10)));
    assert_eq!(view.max_follower_lag_ms(), Some(50));
    view.quorum.current_voters[2].last_caught_up_timestamp = -1;
    assert_eq!(view.max_follower_lag_ms(), None);
}
