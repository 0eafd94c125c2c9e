//! A follower whose leader has lost committed records, which no scenario can produce.

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};

use super::world::voter;
use crate::*;

fn at(offset: i64, epoch: i32) -> LogPosition {
    LogPosition { epoch: LeaderEpoch(epoch), offset: Offset(offset) }
}

/// Starts a follower with a seed up to offset 5, commits its log up to `end`, and returns its reaction to `offer`.
fn reaction(end: LogPosition, offer: Content) -> Result<Request, Fault> {
    let Voter { key, endpoints, kraft_version } = voter(2);
    let mut config = RaftConfig::new(Identity { key, endpoints, kraft_version });
    config.adopts_leaders_seed = true;
    let (epoch, leader, start) = (LeaderEpoch(2), Some(NodeId(1)), Offset(5));
    let epochs = Vec::from_iter((end.offset > start).then_some((end.epoch, start)));
    let log = LogShape { start, end, flushed: end.offset, epochs, snapshots: vec![at(5, 0)] };
    let history = VoterHistory::new([voter(1)].into_iter().collect());
    let mut raft = Raft::new(config, QuorumState { epoch, leader, voted: None }, log, history).unwrap();
    let mut actions = raft.step(Monotonic(0), Event::Start);
    for content in [Content::Batches(Vec::new()), offer] {
        let body = ResponseBody::Fetch(Fetched { high_watermark: end.offset, log_start: start, content });
        let leadership = Leadership { epoch, leader, endpoints: voter(1).endpoints.into() };
        let result = Ok(Response { error: ErrorCode::None, message: None, leadership, body });
        actions = raft.step(Monotonic(0), Event::Answered { id: actions.requests[0].id, result });
    }
    actions.fault.map_or_else(|| Ok(actions.requests.remove(0).request), Err)
}

#[test]
fn follower_stops_when_offered_a_snapshot_below_its_high_watermark() {
    let lost = |at| Err(Fault::CommittedLost { at: Offset(at), high_watermark: Offset(20) });
    assert_eq!(reaction(at(20, 1), Content::Snapshot(at(19, 2))), lost(19));
    assert_eq!(reaction(at(20, 1), Content::Diverging(at(3, 0))), lost(3));
}

#[test]
fn follower_fetches_a_snapshot_that_has_its_committed_records_or_replaces_only_its_seed() {
    for (end, offer) in [(at(20, 1), Content::Snapshot(at(20, 1))), (at(5, 0), Content::Diverging(at(3, 0)))]
    {
        assert!(matches!(reaction(end, offer), Ok(Request::FetchSnapshot(_))), "{end}");
    }
}

/// This happens after a lost quorum has been recovered from a log that is shorter than this node's.
#[test]
fn restarted_follower_stops_instead_of_truncating_below_its_snapshot() {
    let diverge_at = |offset| {
        let Voter { key, endpoints, kraft_version } = voter(2);
        let config = RaftConfig::new(Identity { key, endpoints, kraft_version });
        let (epoch, leader, start, end) = (LeaderEpoch(1002), Some(NodeId(1)), Offset::ZERO, at(20, 1));
        let epochs = vec![(end.epoch, start)];
        let log = LogShape { start, end, flushed: end.offset, epochs, snapshots: vec![at(15, 1)] };
        let history = VoterHistory::new([voter(1)].into_iter().collect());
        let mut raft = Raft::new(config, QuorumState { epoch, leader, voted: None }, log, history).unwrap();
        let id = raft.step(Monotonic(0), Event::Start).requests[0].id;
        let content = Content::Diverging(at(offset, 1));
        let body = ResponseBody::Fetch(Fetched { high_watermark: Offset(30), log_start: start, content });
        let leadership = Leadership { epoch, leader, endpoints: voter(1).endpoints.into() };
        let result = Ok(Response { error: ErrorCode::None, message: None, leadership, body });
        let actions = raft.step(Monotonic(0), Event::Answered { id, result });
        actions.fault.map_or(Ok(actions.truncate), Err)
    };
    assert_eq!(diverge_at(15), Ok(Some(Offset(15))));
    assert_eq!(diverge_at(14), Err(Fault::CommittedLost { at: Offset(14), high_watermark: Offset(15) }));
}
