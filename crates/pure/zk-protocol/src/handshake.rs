//! The first frame in each direction, which opens or resumes a session. The types omit `Debug`, to keep the password
//! out of logs.

use crate::{Decode, DecodeError, Encode};

/// The length of a session's password.
pub const PASSWORD_BYTES: usize = 16;

const PROTOCOL_VERSION: i32 = 0;

/// A client's first frame.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// A server that has applied less than this closes the connection.
    pub last_zxid_seen: i64,
    pub timeout_ms: i32,
    /// The session to resume, or 0 for a new one.
    pub session_id: i64,
    pub password: &'a [u8],
    /// Whether the client accepts a read-only server. Old clients omit the field.
    pub read_only: Option<bool>,
}

/// A server's first frame.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ConnectResponse<'a> {
    /// The negotiated session timeout, or 0 if the session has expired.
    pub timeout_ms: i32,
    pub session_id: i64,
    pub password: &'a [u8],
    /// Whether the server is read-only. Present only if the request had the field.
    pub read_only: Option<bool>,
}

impl ConnectResponse<'_> {
    /// Returns the response to an unknown session or a wrong password. `read_only` is the request's field.
    pub fn expired(read_only: Option<bool>) -> Self {
        let read_only = read_only.and(Some(false));
        Self { timeout_ms: 0, session_id: 0, password: &[0; PASSWORD_BYTES], read_only }
    }
}

impl Encode for ConnectRequest<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        (PROTOCOL_VERSION, self.last_zxid_seen).encode(out);
        (self.timeout_ms, self.session_id, self.password).encode(out);
        out.extend(self.read_only.map(u8::from));
    }
}

impl<'a> Decode<'a> for ConnectRequest<'a> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let (_version, last_zxid_seen): (i32, _) = Decode::decode(input)?;
        let (timeout_ms, session_id, password) = Decode::decode(input)?;
        Ok(Self { last_zxid_seen, timeout_ms, session_id, password, read_only: bool::decode(input).ok() })
    }
}

impl Encode for ConnectResponse<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        (PROTOCOL_VERSION, self.timeout_ms, self.session_id, self.password).encode(out);
        out.extend(self.read_only.map(u8::from));
    }
}

impl<'a> Decode<'a> for ConnectResponse<'a> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let (_version, timeout_ms, session_id, password): (i32, _, _, _) = Decode::decode(input)?;
        Ok(Self { timeout_ms, session_id, password, read_only: bool::decode(input).ok() })
    }
}
