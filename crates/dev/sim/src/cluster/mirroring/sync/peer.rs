//! A cluster as the sync loop reaches it from its broker.

use std::slice;
use std::time::Duration;

use ottla_protocol::Request;
use tokio::time::Instant;

use crate::cluster::layout::{BROKERS, CLIENT_PORT};
use crate::cluster::mirroring::state::{Actor, SiteState};
use crate::cluster::session::Session;

/// How long the requests for one group are retried.
pub const GROUP_TIMEOUT: Duration = Duration::from_millis(1_500);

pub struct Peer {
    pub actor: Actor,
    /// The broker for the requests that any broker can handle. It changes when it does not respond.
    contact: i32,
    lanes: Vec<Session<SiteState>>,
}

impl Peer {
    pub fn new(actor: Actor) -> Self {
        Self { contact: actor.host, actor, lanes: Vec::new() }
    }

    /// Sends a request to one broker after the other, until one responds or the request timeout has passed.
    pub async fn ask<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        let client = &mut self.actor.session.client;
        let deadline = Instant::now() + client.request_timeout;
        for _ in 0..BROKERS {
            let response =
                client.ask_all(self.contact, CLIENT_PORT, slice::from_ref(request), None).await.pop();
            if response.is_some() {
                return response;
            }
            self.contact = self.contact % BROKERS + 1;
            if Instant::now() >= deadline {
                break;
            }
        }
        None
    }

    /// Returns sessions for this many concurrent requests.
    pub fn lanes(&mut self, count: usize) -> &mut [Session<SiteState>] {
        while self.lanes.len() < count {
            self.lanes.push(self.actor.session.fork());
        }
        &mut self.lanes[..count]
    }
}
