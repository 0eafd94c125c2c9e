//! Lets a node's console read the node's own schema registry, without a connection or a login.

use std::fmt;

use ottla_registry::Registry;
use ottla_registry_client::{Method, RegistryError, Response, Transport};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::REGISTRY_TIMEOUT;

pub struct LocalRegistry(pub Registry);

impl Transport for LocalRegistry {
    /// Must be called on a blocking thread of the console's runtime.
    fn send(&self, method: Method, path: &str, _: &[u8]) -> Result<Response, RegistryError> {
        if method != Method::Get {
            return Err(RegistryError::Config("the console cannot change the schema registry".into()));
        }
        let read = Handle::current().block_on(async { timeout(REGISTRY_TIMEOUT, self.0.read(path)).await });
        let late = |_| RegistryError::Unreachable(format!("{self}: it cannot read its topic in time"));
        read.map(|(status, body)| Response { status, body: body.into() }).map_err(late)
    }
}

impl fmt::Display for LocalRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this node")
    }
}
