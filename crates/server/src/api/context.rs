//! The header and origin of one request.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_auth::SecurityProtocol;
use ottla_http::Party;
use ottla_protocol::records::embedded::DefaultPrincipalData;
use ottla_protocol::{RequestKey, Str};

use super::long_poll::LongPoll;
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
    pub principal: Arc<DefaultPrincipalData>,
    /// The name of the listener that received the request.
    pub listener: Arc<str>,
    /// The protocol of the connection on which the request, or its Envelope, arrived.
    pub security_protocol: SecurityProtocol,
    /// Whether a broker forwarded the request inside an Envelope.
    pub is_forwarded: bool,
    /// Set for a fetch.
    pub long_poll: Option<Arc<LongPoll>>,
    /// The counters of the client's connection. Not set for a pipelined or forwarded request.
    pub meter: Option<Arc<ConnectionMeter>>,
}

impl RequestContext {
    /// Returns the names that select the sender's quotas.
    pub(crate) fn client(&self) -> Client<'_> {
        Client::new(&self.principal, self.client_id.as_ref())
    }

    /// Returns the sender's user, or without a login its address.
    pub(crate) fn party(&self) -> Party {
        match &*self.principal.name {
            ANONYMOUS => self.peer.ip().into(),
            name => Party::User(name.into()),
        }
    }

    /// Returns the client's address as Apache Kafka writes it into group metadata, such as `/127.0.0.1`.
    pub fn client_host(&self) -> String {
        format!("/{}", self.peer.ip())
    }
}

/// Returns the principal of a connection that has not authenticated: `User:ANONYMOUS`.
///
/// Each connection has its own, because every request changes the reference count.
pub fn anonymous() -> Arc<DefaultPrincipalData> {
    let (kind, name) = (Str::from_static("User"), Str::from_static(ANONYMOUS));
    Arc::new(DefaultPrincipalData { r#type: kind, name, token_authenticated: false })
}
