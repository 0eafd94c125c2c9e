//! A blocking HTTP client that uses this crate's TLS and the proxies of Java's system properties.

use std::io;

use ureq::Agent;
use ureq::config::Config;

use crate::client::ClientTls;
use crate::connector::{self, Handshake};
pub use crate::proxy::proxy;

/// Returns an HTTP client. Without `tls`, it cannot use HTTPS.
pub fn agent(config: Config, tls: Option<ClientTls>) -> Agent {
    let handshake = |tls: ClientTls| -> Handshake {
        Box::new(move |host| {
            tls.reload_if_changed();
            tls.connect(host).map_err(io::Error::other)
        })
    };
    connector::agent(config, tls.map(handshake))
}
