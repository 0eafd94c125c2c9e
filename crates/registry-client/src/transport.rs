//! The way in which a request reaches a registry.

use std::fmt;

use crate::error::RegistryError;

/// The HTTP methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are HTTP's")]
pub enum Method {
    Get,
    Post,
    Put,
    Delete,
}

/// A response with any status.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

/// A connection to a registry. It is displayed as its address, without credentials.
pub trait Transport: fmt::Display + Send + Sync {
    /// Sends a request, and blocks until it has the response or has timed out. `path` includes the query.
    fn send(&self, method: Method, path: &str, body: &[u8]) -> Result<Response, RegistryError>;
}
