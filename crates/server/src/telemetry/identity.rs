//! The attributes by which subscriptions select a client, and with which its metrics are labelled.

use std::net::SocketAddr;
use std::sync::Weak;

use ottla_model::{NodeId, Uuid};
use ottla_protocol::Str;

use crate::counters::{ConnectionMeter, Software, shortened};

/// The sender of a telemetry request. The broker takes everything but the instance id from the connection and the
/// request's header.
pub struct Identity {
    pub instance_id: Uuid,
    pub client_id: Str,
    /// `None` if the client has not named its software in ApiVersions.
    pub software: Option<Software>,
    pub address: SocketAddr,
    /// Such as `User:alice`.
    pub principal: String,
    /// The broker that has received the request.
    pub node_id: NodeId,
    /// Can be upgraded while the connection is open.
    pub connection: Weak<ConnectionMeter>,
}

impl Identity {
    /// Returns the attributes under their names in KIP-714.
    pub(super) fn labels(&self) -> [(&'static str, Str); 8] {
        let unknown = || Str::from_static("unknown");
        let software = self.software.as_ref();
        [
            ("client_instance_id", self.instance_id.to_string().into()),
            ("client_id", shortened(&self.client_id)),
            ("client_software_name", software.map_or_else(unknown, |it| it.name.clone())),
            ("client_software_version", software.map_or_else(unknown, |it| it.version.clone())),
            ("client_source_address", self.address.ip().to_canonical().to_string().into()),
            ("client_source_port", self.address.port().to_string().into()),
            ("principal", shortened(&self.principal)),
            ("node_id", self.node_id.0.to_string().into()),
        ]
    }
}
