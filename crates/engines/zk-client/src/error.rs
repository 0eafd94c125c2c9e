//! The errors of the client.

use std::io;

use ottla_tls::TlsError;
use ottla_zk_protocol::{DecodeError, ErrorCode};

/// Why a client cannot connect, or a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A malformed connect string, path or credential.
    #[error("{0}")]
    Invalid(String),
    #[error("cannot use TLS for ZooKeeper: {0}")]
    Tls(#[from] TlsError),
    /// No server has opened a session. The text names each server with its error.
    #[error("cannot connect to ZooKeeper: {0}")]
    Unreachable(String),
    /// A request in flight may or may not have taken effect.
    #[error("lost the connection to ZooKeeper: {0}")]
    Disconnected(#[from] io::Error),
    #[error("ZooKeeper sent an invalid response: {0}")]
    Malformed(#[from] DecodeError),
    #[error("ZooKeeper sent a response that belongs to no pending request")]
    Unexpected,
    /// The server has rejected a request.
    #[error("znode {}: {code}", path.escape_debug())]
    Rejected { path: String, code: ErrorCode },
}

impl Error {
    /// Returns the error code, if the server has rejected a request.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }
}
