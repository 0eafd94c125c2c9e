//! Checks a peer's response, or the failure of a request, and hands it to the state that sent the request.

use ottla_model::{ErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};

use super::{Raft, State};
use crate::peers::Purpose;
use crate::{Failure, Fault, FirstElection, Leadership, RequestId, Response, ResponseBody};

impl Raft {
    /// Handles the parts common to all responses, then dispatches on the request's purpose.
    pub(super) fn on_response(&mut self, now: Monotonic, id: RequestId, result: Result<Response, Failure>) {
        let Some((to, purpose)) = self.peers.complete(id) else { return };
        let is_fetch = self.fetch == Some(id);
        if is_fetch {
            self.fetch = None;
        }
        let failed = !matches!(&result, Ok(response) if response.error == ErrorCode::None);
        // A fetch that was abandoned for something else, such as an election, must no longer delay it.
        let is_given_up = matches!(purpose, Purpose::Fetch { .. }) && !is_fetch;
        if failed && !is_given_up {
            self.peers.pause(to.clone(), now + self.config.request_backoff_ms);
        }
        let response = match result {
            Ok(response) => response,
            Err(Failure::UnsupportedVersion) => return self.unsupported(now, purpose),
            Err(Failure::Unreachable) => {
                if self.leader_destination() == Some(to) {
                    self.shorten_fetch_timeout(now);
                }
                return self.unreachable(now, purpose);
            }
        };
        if let Some(voter) = purpose.voter() {
            self.unreached.remove(&voter);
        }
        if !matches!(purpose, Purpose::Join | Purpose::Versions { .. }) {
            if response.error == ErrorCode::InvalidRequest {
                let is_announcement = matches!(purpose, Purpose::Begin { .. } | Purpose::End { .. });
                return self.fault(match is_announcement {
                    true => Fault::LeadershipDenied(self.epoch),
                    false => Fault::Refused(purpose.name()),
                });
            }
            let Leadership { epoch, .. } = response.leadership;
            // Apache Kafka 4.4.0 sends no epoch when it rejects a FetchSnapshot request.
            let names_epoch = epoch.is_some() || response.error != ErrorCode::SnapshotNotFound;
            let is_stale =
                epoch < self.epoch && names_epoch || response.error == ErrorCode::UnknownLeaderEpoch;
            if is_stale || !self.leaves_room(epoch) {
                return;
            }
            // This node has lost its disk while it led. The others may need its vote to leave that epoch.
            if response.leadership.leader == Some(self.me().id)
                && self.log.end.offset == Offset::ZERO
                && self.config.first_election != FirstElection::Majority
                && epoch >= self.epoch
                && self.leader != Some(self.me().id)
            {
                return self.detach(now, LeaderEpoch(epoch.0 + 1), None);
            }
            if !self.adopt(now, &response.leadership) {
                let Leadership { epoch, leader, .. } = response.leadership;
                let (me, other) = (self.me().id, leader.unwrap_or(NodeId::NONE));
                return self.fault(match self.leader {
                    Some(known) if other != me => Fault::TwoLeaders { epoch, known, other },
                    _ => Fault::LeadsElsewhere { epoch, me },
                });
            }
        }
        match (purpose, response.body) {
            (Purpose::Vote { kind, epoch, voter }, ResponseBody::Vote { granted }) if epoch == self.epoch => {
                if matches!(response.error, ErrorCode::None | ErrorCode::InvalidVoterKey) {
                    self.ballot(now, kind, voter, granted);
                }
            }
            (Purpose::Begin { epoch, voter }, _)
                if !failed || response.error == ErrorCode::InvalidVoterKey =>
            {
                if epoch == self.epoch
                    && let State::Leader(leader) = &mut self.state
                {
                    leader.unnotified.remove(&voter);
                }
            }
            (Purpose::End { epoch, voter }, _) if !failed => {
                if epoch == self.epoch
                    && let State::Resigned { unnotified, .. } = &mut self.state
                {
                    unnotified.remove(&voter);
                }
            }
            (Purpose::Fetch { epoch, position }, ResponseBody::Fetch(fetched))
                if !failed && epoch == self.epoch =>
            {
                self.unreached.clear();
                self.fetched(now, position, fetched);
            }
            (Purpose::FetchSnapshot { epoch, snapshot, position }, ResponseBody::FetchSnapshot(piece))
                if epoch == self.epoch =>
            {
                self.fetched_snapshot(now, snapshot, position, response.error, piece);
            }
            (Purpose::UpdateVoter { epoch }, _) if epoch == self.epoch => self.updated(response.error),
            (Purpose::Versions { voter }, ResponseBody::ApiVersions { kraft_version }) => {
                self.versions_known(now, voter, response.error, kraft_version);
            }
            _ => {}
        }
    }

    fn unsupported(&mut self, now: Monotonic, purpose: Purpose) {
        match purpose {
            // A peer that does not support pre-votes is sent a real vote request right away (KIP-996).
            Purpose::Vote { kind: crate::Ballot::PreVote, epoch, .. } if epoch == self.epoch => {
                if matches!(self.state, State::Prospective { .. }) && self.may_vote_for(self.log.end) {
                    self.stand(now);
                }
            }
            Purpose::UpdateVoter { epoch } if epoch == self.epoch => {
                self.updated(ErrorCode::UnsupportedVersion)
            }
            other => self.unreachable(now, other),
        }
    }

    fn unreachable(&mut self, now: Monotonic, purpose: Purpose) {
        if let Purpose::Versions { voter } = purpose {
            self.versions_known(now, voter, ErrorCode::BrokerNotAvailable, None);
        }
        if let Some(voter) = purpose.voter() {
            self.unreached.insert(voter);
        }
    }
}
