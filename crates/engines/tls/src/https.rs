//! A blocking HTTP client that uses this crate's TLS and the proxies of Java's system properties.

use std::io;

use ureq::Agent;
use ureq::config::Config;

use crate::client::ClientTls;
pub use crate::connector::config_builder;
use crate::connector::{self, Handshake};
use crate::failure::{Failure, Side, explain_io};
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

/// Explains the error of a request if TLS caused it.
pub fn explain(error: &ureq::Error) -> Option<Failure> {
    match error {
        ureq::Error::Io(error) => explain_io(error, Side::Client),
        _ => None,
    }
}
