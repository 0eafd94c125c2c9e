//! An HTTP/1.1 listener with TLS and limits. It serves the metrics, the console, the registry and the proxy.
//!
//! This crate has no routes. It bounds what a peer can hold before and after a [`Handler`] runs: connections, memory
//! and time. A handler receives a request only once its whole body has arrived, and its future is dropped
//! when the peer closes the connection. A [`FairQueue`] divides what handlers share among their callers.

mod address;
mod body;
mod connection;
mod fair_queue;
mod handler;
mod limits;
mod listener;
mod login_queue;
pub mod metrics;
pub mod origin;
mod party;
mod unsent;
mod write_timeout;

pub use address::{HttpAddress, InvalidAddress};
pub use body::BodyCharge;
pub use fair_queue::{FairQueue, Place};
pub use handler::{Body, Handler, Peer, Request, Response, response, text};
pub use hyper::{Method, StatusCode, header};
pub use limits::{Limits, Usage};
pub use listener::HttpListener;
pub use login_queue::{LoginPlace, LoginQueue};
pub use ottla_transport::ListenError;
pub use party::Party;
pub use unsent::Unsent;
