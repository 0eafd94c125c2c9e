//! The requests that follow the handshake.

use std::fmt;

use crate::{
    Decode, DecodeError, Encode, ErrorCode, OpCode, WatchKind, WatchMode, perms, record, write_frame,
};

record! {
    /// The start of every request.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct RequestHeader {
        /// Echoed in the response.
        pub xid: i32,
        pub op: OpCode,
    }
}

record! {
    /// An entry of a znode's access control list.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct Acl<'a> {
        /// The bits of [`perms`] that the entry grants.
        pub perms: i32,
        pub scheme: &'a str,
        pub id: &'a str,
    }
}

impl Acl<'static> {
    /// The entry that grants every permission to every client.
    pub const OPEN: Self = Self { perms: perms::ALL, scheme: "world", id: "anyone" };
}

record! {
    /// The start of each part of a `multi` or `multiRead`, in the request and in the response.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct MultiHeader {
        pub op: OpCode,
        pub done: bool,
        pub error: ErrorCode,
    }
}

impl MultiHeader {
    /// The header that follows the last part.
    pub const END: Self = Self { op: OpCode::ERROR, done: true, error: ErrorCode(-1) };
}

macro_rules! requests {
    ($($(#[$meta:meta])* $op:ident => $name:ident $({ $($field:ident: $type:ty),* })?,)*) => {
        /// The body of a request. Null data differs from empty data.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Request<'a> {
            $($(#[$meta])* $name $({ $($field: $type),* })?,)*
        }

        impl<'a> Request<'a> {
            /// Returns the type for the request's header.
            pub fn op(&self) -> OpCode {
                match self {
                    $(Self::$name { .. } => OpCode::$op,)*
                }
            }

            /// Decodes the body that follows a header with the type `op`.
            pub fn decode(op: OpCode, input: &mut &'a [u8]) -> Result<Self, DecodeError> {
                let request = match op {
                    $(OpCode::$op => Self::$name $({ $($field: Decode::decode(input)?),* })?,)*
                    _ => return Err(DecodeError::Type(op.0)),
                };
                request.check_parts().map(|()| request)
            }
        }

        impl Encode for Request<'_> {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$name $({ $($field),* })? => { $($($field.encode(out);)*)? })*
                }
            }
        }
    };
}

requests! {
    CREATE => Create { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl<'a>>, flags: i32 },
    /// Like `Create`, with a `Stat` in the response.
    CREATE2 => Create2 { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl<'a>>, flags: i32 },
    CREATE_CONTAINER => CreateContainer { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl<'a>>, flags: i32 },
    CREATE_TTL => CreateTtl { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl<'a>>, flags: i32, ttl_ms: i64 },
    DELETE => Delete { path: &'a str, version: i32 },
    EXISTS => Exists { path: &'a str, watch: bool },
    GET_DATA => GetData { path: &'a str, watch: bool },
    SET_DATA => SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    GET_ACL => GetAcl { path: &'a str },
    /// `version` is the expected `aversion`.
    SET_ACL => SetAcl { path: &'a str, acl: Vec<Acl<'a>>, version: i32 },
    GET_CHILDREN => GetChildren { path: &'a str, watch: bool },
    /// Like `GetChildren`, with a `Stat` in the response.
    GET_CHILDREN2 => GetChildren2 { path: &'a str, watch: bool },
    SYNC => Sync { path: &'a str },
    PING => Ping,
    /// Valid only inside `Multi`.
    CHECK => Check { path: &'a str, version: i32 },
    /// Creates, deletes, `SetData` and `Check`, which succeed or fail together.
    MULTI => Multi { requests: Batch<'a> },
    /// `GetData` and `GetChildren`, which succeed or fail separately.
    MULTI_READ => MultiRead { requests: Batch<'a> },
    RECONFIG => Reconfig { joining: &'a str, leaving: &'a str, members: &'a str, version: i64 },
    CHECK_WATCHES => CheckWatches { path: &'a str, kind: WatchKind },
    REMOVE_WATCHES => RemoveWatches { path: &'a str, kind: WatchKind },
    /// `kind` is unused, and 0.
    AUTH => Auth { kind: i32, scheme: &'a str, secret: Credentials<'a> },
    /// Restores watches after a reconnect. `zxid` is the last one that the client saw.
    SET_WATCHES => SetWatches { zxid: i64, data: Vec<&'a str>, exist: Vec<&'a str>, child: Vec<&'a str> },
    SET_WATCHES2 => SetWatches2 {
        zxid: i64, data: Vec<&'a str>, exist: Vec<&'a str>, child: Vec<&'a str>,
        persistent: Vec<&'a str>, recursive: Vec<&'a str>
    },
    SASL => Sasl { token: Credentials<'a> },
    GET_EPHEMERALS => GetEphemerals { prefix: &'a str },
    GET_ALL_CHILDREN_NUMBER => GetAllChildrenNumber { path: &'a str },
    ADD_WATCH => AddWatch { path: &'a str, mode: WatchMode },
    WHO_AM_I => WhoAmI,
    CLOSE_SESSION => CloseSession,
}

impl Request<'_> {
    /// Appends the request to `out` as a frame.
    pub fn write(&self, xid: i32, out: &mut Vec<u8>) {
        write_frame(out, &(RequestHeader { xid, op: self.op() }, self));
    }

    /// Rejects a read inside a `multi` and a write inside a `multiRead`.
    fn check_parts(&self) -> Result<(), DecodeError> {
        let (Self::Multi { requests } | Self::MultiRead { requests }) = self else { return Ok(()) };
        let misplaced = requests.0.iter().map(Self::op).find(|op| op.is_write() != self.op().is_write());
        misplaced.map_or(Ok(()), |op| Err(DecodeError::Type(op.0)))
    }
}

/// The parts of a `multi` or `multiRead`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch<'a>(pub Vec<Request<'a>>);

impl Encode for Batch<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        for request in &self.0 {
            (MultiHeader { op: request.op(), done: false, ..MultiHeader::END }, request).encode(out);
        }
        MultiHeader::END.encode(out);
    }
}

impl<'a> Decode<'a> for Batch<'a> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let mut requests = Vec::new();
        while let MultiHeader { op, done: false, .. } = MultiHeader::decode(input)? {
            // This also bounds the recursion.
            if !op.is_multi_part() && !matches!(op, OpCode::GET_DATA | OpCode::GET_CHILDREN) {
                return Err(DecodeError::Type(op.0));
            }
            requests.push(Request::decode(op, input)?);
        }
        Ok(Self(requests))
    }
}

/// A password or token, which `Debug` hides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credentials<'a>(pub &'a [u8]);

impl fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Encode for Credentials<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl<'a> Decode<'a> for Credentials<'a> {
    fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        Decode::decode(input).map(Self)
    }
}
