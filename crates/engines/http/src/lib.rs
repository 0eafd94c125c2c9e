//! An HTTP/1.1 listener with TLS and limits. It serves the metrics, the console, the registry and the proxy.
//!
//! This crate has no routes. It bounds what a peer can hold before and after a [`Handler`] runs: connections, memory
//! and time. A handler receives a request only once its whole body has arrived.

mod address;
mod connection;
mod handler;
mod limits;
mod listener;
pub mod metrics;
pub mod origin;
mod unsent;
mod write_timeout;

pub use address::{HttpAddress, InvalidAddress};
pub use handler::{Body, Handler, Peer, Request, Response, response, text};
pub use hyper::{Method, StatusCode, header};
pub use limits::{Limits, Usage};
pub use listener::HttpListener;
pub use ottla_transport::{Blocking, ListenError};
pub use unsent::Unsent;
