//! Requests to other nodes: at most one in flight per destination, and a back-off after a failure.

use std::collections::BTreeMap;

use ottla_model::{LeaderEpoch, Monotonic, NodeId};

use crate::{Ballot, Destination, LogPosition, RequestId};

/// The purpose of a request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Vote {
        kind: Ballot,
        epoch: LeaderEpoch,
        voter: NodeId,
    },
    Begin {
        epoch: LeaderEpoch,
        voter: NodeId,
    },
    End {
        epoch: LeaderEpoch,
        voter: NodeId,
    },
    Fetch {
        epoch: LeaderEpoch,
        position: LogPosition,
    },
    FetchSnapshot {
        epoch: LeaderEpoch,
        snapshot: LogPosition,
        position: i64,
    },
    UpdateVoter {
        epoch: LeaderEpoch,
    },
    Join,
    /// Queries the versions of a node that is to become a voter.
    Versions {
        voter: NodeId,
    },
}

impl Purpose {
    /// Returns the voter that the request is addressed to, if it is addressed to a voter.
    pub fn voter(self) -> Option<NodeId> {
        match self {
            Self::Vote { voter, .. } | Self::Begin { voter, .. } | Self::End { voter, .. } => Some(voter),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Vote { .. } => "Vote",
            Self::Begin { .. } => "BeginQuorumEpoch",
            Self::End { .. } => "EndQuorumEpoch",
            Self::Fetch { .. } => "Fetch",
            Self::FetchSnapshot { .. } => "FetchSnapshot",
            Self::UpdateVoter { .. } => "UpdateRaftVoter",
            Self::Join => "AddRaftVoter",
            Self::Versions { .. } => "ApiVersions",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    last_id: u64,
    under_way: BTreeMap<RequestId, (Destination, Purpose)>,
    pauses: BTreeMap<Destination, Monotonic>,
}

/// Why nothing can be sent now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotReady {
    Busy,
    Paused { until: Monotonic },
}

impl Peers {
    pub fn ready(&self, now: Monotonic, to: &Destination) -> Result<(), NotReady> {
        if self.under_way.values().any(|(known, _)| known == to) {
            return Err(NotReady::Busy);
        }
        match self.pauses.get(to) {
            Some(&until) if until > now => Err(NotReady::Paused { until }),
            _ => Ok(()),
        }
    }

    pub fn send(&mut self, to: Destination, purpose: Purpose) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        self.pauses.remove(&to);
        self.under_way.insert(id, (to, purpose));
        id
    }

    /// Completes a request. Returns `None` if it was already completed or never sent.
    pub fn complete(&mut self, id: RequestId) -> Option<(Destination, Purpose)> {
        self.under_way.remove(&id)
    }

    pub fn pause(&mut self, to: Destination, until: Monotonic) {
        self.pauses.insert(to, until);
    }

    pub fn forget_pauses(&mut self) {
        self.pauses.clear();
    }
}
