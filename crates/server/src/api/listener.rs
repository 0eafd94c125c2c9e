//! The state that all connections of one listener share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ottla_auth::SecurityProtocol;
use ottla_protocol::{Listener, RequestKey};

use super::hook::RequestHook;
use crate::broker::Broker;
use crate::controller::ControllerHandle;
use crate::roles::{Capacity, Node};

/// A listener as the request pipeline sees it.
pub struct ListenerContext {
    pub node: Arc<Node>,
    /// The listener's name, such as `PLAINTEXT`.
    pub name: Arc<str>,
    pub kind: Listener,
    /// The API keys that ApiVersions may list, in ascending order.
    pub advertised: Vec<RequestKey>,
    pub security_protocol: SecurityProtocol,
    /// Whether a client on another host has requested metadata, and the advertised host has been checked for it.
    pub has_checked_advertised_host: AtomicBool,
    /// Set in tests only.
    pub hook: Option<Arc<dyn RequestHook>>,
}

impl ListenerContext {
    /// Returns the memory and the threads for this listener's requests.
    pub fn capacity(&self) -> &Capacity {
        self.node.capacity(self.kind)
    }
}

/// A part of the node that a handler can take as its first parameter.
pub trait Role {
    fn of(listener: &ListenerContext) -> &Self;
}

impl Role for ListenerContext {
    fn of(listener: &ListenerContext) -> &Self {
        listener
    }
}

impl Role for Node {
    fn of(listener: &ListenerContext) -> &Self {
        &listener.node
    }
}

impl Role for Arc<Broker> {
    fn of(listener: &ListenerContext) -> &Self {
        listener.node.broker()
    }
}

impl Role for ControllerHandle {
    fn of(listener: &ListenerContext) -> &Self {
        listener.node.controller()
    }
}
