//! The state of the connections between this member and the others.
//!
//! A follower forwards writes on the connection on which it fetches. A connection that loses or delays a write
//! therefore also fails a fetch, and the follower stops serving.

use std::collections::BTreeMap;

use ottla_model::{Monotonic, NodeId, Offset};
use ottla_quorum::Reply;
use ottla_raft::{Failure, Outgoing, Request, RequestId, ResponseBody, Token};

use crate::outbox::Outbox;
use crate::peer_protocol;

/// The connection that this member opens to a voter whenever it has something to send.
#[derive(Default)]
pub struct Link {
    pub outbox: Outbox,
    /// The request that awaits its response, and when it was sent.
    in_flight: Option<(RequestId, Monotonic)>,
    /// Whether the last fetch on this connection succeeded.
    pub is_fetching: bool,
}

impl Link {
    /// Returns the request that `reply` responds to, if there is one.
    pub fn complete(&mut self, reply: &Reply) -> Option<RequestId> {
        if matches!(reply.response.body, ResponseBody::Fetch(_)) {
            self.is_fetching = reply.response.error.is_ok();
        }
        self.in_flight.take().map(|(id, _)| id)
    }

    /// Forgets the closed connection, and returns the request that has failed with it.
    pub fn reset(&mut self) -> Option<RequestId> {
        std::mem::take(self).in_flight.map(|(id, _)| id)
    }
}

/// All connections with other members.
#[derive(Default)]
pub struct Peers {
    links: BTreeMap<NodeId, Link>,
    /// The connections that other members have opened. Each one's number is the token of its requests.
    inbound: BTreeMap<Token, (NodeId, Outbox)>,
    accepted: u64,
    /// The offset from which each member needs this member's log, and the time of its request.
    needs: BTreeMap<NodeId, (Offset, Monotonic)>,
}

impl Peers {
    /// Records the offset at which the sender of a fetch continues.
    pub fn observe(&mut self, now: Monotonic, from: NodeId, request: &Request) {
        let position = match request {
            Request::Fetch(fetch) => fetch.position,
            Request::FetchSnapshot(fetch) => fetch.snapshot,
            _ => return,
        };
        self.needs.insert(from, (position.offset, now));
    }

    /// Returns whether a member that has fetched at `since` or later needs the log below `offset`.
    pub fn is_log_needed(&self, offset: Offset, since: Monotonic) -> bool {
        self.needs.values().any(|(from, at)| *from < offset && *at >= since)
    }

    pub fn link(&mut self, voter: NodeId) -> &mut Link {
        self.links.entry(voter).or_default()
    }

    /// Queues a request. Returns its outcome if that is known at once.
    pub fn send(&mut self, now: Monotonic, outgoing: &Outgoing) -> Option<Failure> {
        let link = self.link(outgoing.to.node.expect("an ensemble has no bootstrap servers"));
        if !peer_protocol::write_request(link.outbox.buffer(), &outgoing.request) {
            return Some(Failure::UnsupportedVersion);
        }
        link.in_flight = Some((outgoing.id, now));
        None
    }

    /// Closes the connections with a request that was sent before `deadline`.
    pub fn time_out(&mut self, deadline: Monotonic) {
        let is_late = |link: &&mut Link| link.in_flight.is_some_and(|(_, sent)| sent < deadline);
        self.links.values_mut().filter(is_late).for_each(|link| link.outbox.abort());
    }

    /// Registers a connection from `member`, and closes the earlier one, which that member has given up.
    pub fn accept(&mut self, member: NodeId) -> Token {
        self.inbound.values_mut().filter(|(from, _)| *from == member).for_each(|(_, outbox)| outbox.abort());
        self.accepted += 1;
        self.inbound.insert(Token(self.accepted), (member, Outbox::default()));
        Token(self.accepted)
    }

    pub fn inbound(&mut self, token: Token) -> Option<&mut Outbox> {
        self.inbound.get_mut(&token).map(|(_, outbox)| outbox)
    }

    pub fn remove_inbound(&mut self, token: Token) {
        self.inbound.remove(&token);
    }
}
