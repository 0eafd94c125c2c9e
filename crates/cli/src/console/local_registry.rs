//! Lets a node's console use the node's own schema registry, without a connection or a login.

use std::fmt;

use ottla_admin::login::Visitor;
use ottla_registry::Registry;
use ottla_registry_client::{Method, RegistryError, Response, Transport};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::REGISTRY_TIMEOUT;

/// A change is made as the visitor, whose rights the registry checks.
pub struct LocalRegistry(pub Registry, pub Option<Visitor>);

impl Transport for LocalRegistry {
    /// Must be called on a blocking thread of the console's runtime.
    fn send(&self, method: Method, path: &str, body: &[u8]) -> Result<Response, RegistryError> {
        let method = match method {
            Method::Get => ottla_http::Method::GET,
            Method::Post => ottla_http::Method::POST,
            Method::Put => ottla_http::Method::PUT,
            Method::Delete => ottla_http::Method::DELETE,
        };
        let call = self.0.call(method, path, body, self.1.as_ref());
        let read = Handle::current().block_on(async { timeout(REGISTRY_TIMEOUT, call).await });
        let late = |_| RegistryError::Unreachable(format!("{self}: it cannot read its topic in time"));
        read.map(|(status, body)| Response { status, body: body.into() }).map_err(late)
    }
}

impl fmt::Display for LocalRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this node")
    }
}
