//! Responses and watch events. A client decodes a [`Response`]; a server encodes the same fields as a tuple, directly
//! from its state.

use crate::jute::with_prefix;
use crate::{
    Acl, Decode, DecodeError, Encode, ErrorCode, EventKind, MultiHeader, OpCode, record, write_frame, xid,
};

/// Appends a response frame with the body that `write_body` appends, or with its error and no body.
pub fn write_response(
    out: &mut Vec<u8>,
    xid: i32,
    zxid: i64,
    write_body: impl FnOnce(&mut Vec<u8>) -> Result<(), ErrorCode>,
) {
    with_prefix(out, |out| {
        let start = out.len();
        ResponseHeader { xid, zxid, error: ErrorCode::OK }.encode(out);
        if let Err(error) = write_body(out) {
            out.truncate(start);
            ResponseHeader { xid, zxid, error }.encode(out);
        }
        out.len() - start
    });
}

/// Appends the frame of a watch event.
pub fn write_event(out: &mut Vec<u8>, zxid: i64, kind: EventKind, path: &str) {
    let header = ResponseHeader { xid: xid::EVENT, zxid, error: ErrorCode::OK };
    write_frame(out, &(header, WatchEvent { kind, state: WatchEvent::CONNECTED, path }));
}

record! {
    /// The start of every response and watch event. A body follows only if `error` is `OK`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ResponseHeader {
        pub xid: i32,
        /// The last zxid that the server has applied. In an event, the zxid of the change, or -1.
        pub zxid: i64,
        pub error: ErrorCode,
    }
}

record! {
    /// The metadata of a znode. Times are milliseconds since the Unix epoch.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Stat {
        /// The zxid that created the znode.
        pub czxid: i64,
        /// The zxid that last set the data.
        pub mzxid: i64,
        pub ctime: i64,
        pub mtime: i64,
        /// The number of changes to the data.
        pub version: i32,
        /// The number of children created plus the number deleted.
        pub cversion: i32,
        /// The number of changes to the ACL.
        pub aversion: i32,
        /// The session that owns an ephemeral znode, otherwise 0.
        pub ephemeral_owner: i64,
        pub data_length: i32,
        pub num_children: i32,
        /// The zxid that last created or deleted a child.
        pub pzxid: i64,
    }
}

record! {
    /// The body that follows a header with [`xid::EVENT`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct WatchEvent<'a> {
        pub kind: EventKind,
        /// Always [`Self::CONNECTED`] on the wire.
        pub state: i32,
        pub path: &'a str,
    }
}

impl WatchEvent<'_> {
    /// The state `SyncConnected`.
    pub const CONNECTED: i32 = 3;
}

/// The body of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response<'a> {
    Empty,
    /// For `create` and `sync`.
    Path(&'a str),
    /// For `create2`, `createContainer` and `createTTL`.
    Created {
        path: &'a str,
        stat: Stat,
    },
    /// For `exists`, `setData` and `setACL`.
    Stat(Stat),
    /// For `getData` and `reconfig`.
    Data {
        data: Option<&'a [u8]>,
        stat: Stat,
    },
    Acl {
        acl: Vec<Acl<'a>>,
        stat: Stat,
    },
    /// For `getChildren` and `getEphemerals`, in no particular order.
    Names(Vec<&'a str>),
    /// For `getChildren2`.
    Children {
        names: Vec<&'a str>,
        stat: Stat,
    },
    /// For `getAllChildrenNumber`.
    Count(i32),
    /// For `whoAmI`: each scheme and user.
    Identities(Vec<(&'a str, &'a str)>),
    /// For `sasl`.
    Token(Option<&'a [u8]>),
    /// The result of each part. If a `multi` failed, all are errors: `OK` before the part that failed, and
    /// `RUNTIME_INCONSISTENCY` after it.
    Multi(Vec<Result<Response<'a>, ErrorCode>>),
}

impl<'a> Response<'a> {
    /// Decodes the body of a successful response to a request of the type `op`.
    pub fn decode(op: OpCode, input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        Ok(match op {
            OpCode::CREATE | OpCode::SYNC => Self::Path(Decode::decode(input)?),
            OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
                Self::Created { path: Decode::decode(input)?, stat: Stat::decode(input)? }
            }
            OpCode::EXISTS | OpCode::SET_DATA | OpCode::SET_ACL => Self::Stat(Stat::decode(input)?),
            OpCode::GET_DATA | OpCode::RECONFIG => {
                Self::Data { data: Decode::decode(input)?, stat: Stat::decode(input)? }
            }
            OpCode::GET_ACL => Self::Acl { acl: Vec::decode(input)?, stat: Stat::decode(input)? },
            OpCode::GET_CHILDREN | OpCode::GET_EPHEMERALS => Self::Names(Vec::decode(input)?),
            OpCode::GET_CHILDREN2 => {
                Self::Children { names: Vec::decode(input)?, stat: Stat::decode(input)? }
            }
            OpCode::GET_ALL_CHILDREN_NUMBER => Self::Count(i32::decode(input)?),
            OpCode::WHO_AM_I => Self::Identities(Vec::decode(input)?),
            OpCode::SASL => Self::Token(Decode::decode(input)?),
            OpCode::ADD_WATCH => ErrorCode::decode(input).map(|_| Self::Empty)?,
            OpCode::MULTI | OpCode::MULTI_READ => Self::Multi(Self::decode_parts(input)?),
            _ => Self::Empty,
        })
    }

    fn decode_parts(input: &mut &'a [u8]) -> Result<Vec<Result<Self, ErrorCode>>, DecodeError> {
        let mut parts = Vec::new();
        while let MultiHeader { op, done: false, .. } = MultiHeader::decode(input)? {
            parts.push(match op {
                OpCode::ERROR => Err(ErrorCode::decode(input)?),
                OpCode::MULTI | OpCode::MULTI_READ => return Err(DecodeError::Type(op.0)),
                _ => Ok(Self::decode(op, input)?),
            });
        }
        Ok(parts)
    }
}
