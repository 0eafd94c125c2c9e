//! The entries of the replicated log, which docs/formats/znodes.md describes.

use std::borrow::Cow;

use ottla_zk_protocol::{Decode, DecodeError, Encode, record};

use crate::Identities;

record! {
    /// The binding of a session to one connection.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct Attachment {
        pub session_id: i64,
        /// The zxid of the connection's [`Command::Connect`]. A later one fences the connection's writes.
        pub generation: i64,
    }
}

/// An entry of the log. It has no zxid and no time, so a follower can encode it and the leader only appends it.
#[derive(Clone, PartialEq, Eq)]
pub enum Command<'a> {
    /// Opens a session with `password` if `session_id` is 0, and otherwise resumes one. Resuming goes through the log
    /// so that a lagging server never reports a session as expired.
    Connect { session_id: i64, password: &'a [u8], timeout_ms: i32 },
    /// A client's write, with everything that its result depends on besides the tree.
    Request { session: Attachment, identities: Cow<'a, Identities>, ttl_nodes: bool, body: &'a [u8] },
    /// Ends a session and deletes its ephemeral znodes, unless the session was resumed after the leader's decision.
    ExpireSession { session: Attachment },
    /// Deletes a container or TTL znode if it is still due for deletion.
    Reap { path: &'a str },
}

impl Encode for Command<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Connect { session_id, password, timeout_ms } => {
                (1_u8, session_id, password, timeout_ms).encode(out);
            }
            Self::Request { session, identities, ttl_nodes, body } => {
                (2_u8, (session, &**identities, ttl_nodes, body)).encode(out);
            }
            Self::ExpireSession { session } => (3_u8, session).encode(out),
            Self::Reap { path } => (4_u8, path).encode(out),
        }
    }
}

impl<'a> Decode<'a> for Command<'a> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        Ok(match u8::decode(input)? {
            1 => {
                let (session_id, password, timeout_ms) = Decode::decode(input)?;
                Self::Connect { session_id, password, timeout_ms }
            }
            2 => {
                let (session, identities, ttl_nodes, body) = Decode::decode(input)?;
                Self::Request { session, identities: Cow::Owned(identities), ttl_nodes, body }
            }
            3 => Self::ExpireSession { session: Decode::decode(input)? },
            4 => Self::Reap { path: Decode::decode(input)? },
            other => return Err(DecodeError::Type(other.into())),
        })
    }
}
