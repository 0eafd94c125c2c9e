//! The results of one step of an exchange.

use std::fmt;

use ottla_auth::Identity;

/// A server's response to a message.
#[derive(Debug, PartialEq, Eq)]
pub enum ServerStep {
    /// The bytes to send. The client's next message follows.
    Challenge(Vec<u8>),
    /// The login succeeded. `bytes` is `None` if the mechanism has no final message: after a SaslHandshake of version 0
    /// the server then sends no frame.
    Success { bytes: Option<Vec<u8>>, identity: Identity },
    /// The login failed. `message` is Apache Kafka's text for the client, and `cause` is for the server's log.
    Failure { message: String, cause: String },
}

/// A client's response to a message.
#[derive(PartialEq, Eq)]
pub enum ClientStep {
    /// The bytes to send. The server's response follows.
    Send(Vec<u8>),
    Done,
}

impl fmt::Debug for ClientStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Done { "Done" } else { "Send([hidden])" })
    }
}
