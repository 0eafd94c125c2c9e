//! The header and origin of one request.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_auth::SecurityProtocol;
use ottla_http::Party;
use ottla_protocol::{RequestKey, Str};

use super::long_poll::LongPoll;
use crate::broker::context::auto_topics::Requester;
use crate::broker::context::departures::is_librdkafka;
use crate::counters::ConnectionMeter;
use crate::quotas::Client;

const ANONYMOUS: &str = "ANONYMOUS";

/// Everything about a request except its body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub api_key: RequestKey,
    pub api_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<Str>,
    /// The client's address, or that of a hosted service's caller. The port is 0 in a forwarded request.
    pub peer: SocketAddr,
    /// Identifies the connection within this process.
    pub connection_id: u64,
    /// The principal of the client's connection.
    pub principal: Arc<Principal>,
    /// The name of the listener that received the request.
    pub listener: Arc<str>,
    /// The protocol of the connection on which the request, or its Envelope, arrived.
    pub security_protocol: SecurityProtocol,
    /// Whether a broker forwarded the request inside an Envelope.
    pub is_forwarded: bool,
    /// For a request to wait with. Not set for a forwarded request.
    pub long_poll: Option<Arc<LongPoll>>,
    /// The counters of the client's connection. Not set for a forwarded request.
    pub meter: Option<Arc<ConnectionMeter>>,
}

/// The authenticated sender of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    pub r#type: Str,
    pub name: Str,
    /// Whether the sender logged in with a delegation token.
    pub token_authenticated: bool,
    /// The groups of its OAuth token.
    pub groups: Vec<String>,
}

impl RequestContext {
    /// Returns the names that select the sender's quotas.
    pub(crate) fn client(&self) -> Client<'_> {
        Client::new(&self.principal.name, self.client_id.as_ref())
    }

    /// Returns whether the sender is built on librdkafka.
    pub(crate) fn is_from_librdkafka(&self) -> bool {
        self.meter.as_ref().and_then(|meter| meter.software()).is_some_and(|it| is_librdkafka(&it))
    }

    /// Returns the sender's user, or without a login its address.
    pub(crate) fn party(&self) -> Party {
        match &*self.principal.name {
            ANONYMOUS => self.peer.ip().into(),
            name => Party::User(name.into()),
        }
    }

    /// Returns the sender as the log names it when its request creates a topic.
    pub(crate) fn requester(&self) -> Requester {
        Requester { client_id: self.client_id.clone(), peer: self.peer }
    }

    /// Returns the client's address as Apache Kafka writes it into group metadata, such as `/127.0.0.1`.
    pub fn client_host(&self) -> String {
        format!("/{}", self.peer.ip())
    }
}

/// Returns the principal of a connection that has not authenticated: `User:ANONYMOUS`.
///
/// Each connection has its own, because every request changes the reference count.
pub fn anonymous() -> Arc<Principal> {
    let (kind, name) = (Str::from_static("User"), Str::from_static(ANONYMOUS));
    Arc::new(Principal { r#type: kind, name, token_authenticated: false, groups: Vec::new() })
}
