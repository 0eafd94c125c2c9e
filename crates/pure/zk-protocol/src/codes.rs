//! The numbers of the protocol. Each set is open, because a peer may send a number that is not listed here.

use std::fmt;

use crate::{Decode, DecodeError, Encode};

/// The xids with a fixed meaning. A client numbers its other requests itself.
pub mod xid {
    pub const EVENT: i32 = -1;
    pub const PING: i32 = -2;
    pub const AUTH: i32 = -4;
    pub const SET_WATCHES: i32 = -8;
}

/// The permission bits of an ACL entry.
pub mod perms {
    pub const READ: i32 = 1;
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;
}

/// The values of the `flags` field of a create request. They are not bits.
pub mod flags {
    pub const PERSISTENT: i32 = 0;
    pub const EPHEMERAL: i32 = 1;
    pub const SEQUENTIAL: i32 = 2;
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub const CONTAINER: i32 = 4;
    pub const TTL: i32 = 5;
    pub const TTL_SEQUENTIAL: i32 = 6;
}

macro_rules! codes {
    ($(#[$meta:meta])* $name:ident { $($constant:ident = $value:literal $text:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i32);

        impl $name {
            $(pub const $constant: Self = Self($value);)*
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($value => f.write_str($text),)*
                    other => write!(f, "code {other}"),
                }
            }
        }

        impl Encode for $name {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                self.0.encode(out);
            }
        }

        impl Decode<'_> for $name {
            #[inline]
            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                i32::decode(input).map(Self)
            }
        }
    };
}

codes! {
    /// The type of a request, or of a transaction in ZooKeeper's log.
    OpCode {
        CLOSE_SESSION = -11 "closeSession",
        CREATE_SESSION = -10 "createSession",
        ERROR = -1 "error",
        CREATE = 1 "create",
        DELETE = 2 "delete",
        EXISTS = 3 "exists",
        GET_DATA = 4 "getData",
        SET_DATA = 5 "setData",
        GET_ACL = 6 "getACL",
        SET_ACL = 7 "setACL",
        GET_CHILDREN = 8 "getChildren",
        SYNC = 9 "sync",
        PING = 11 "ping",
        GET_CHILDREN2 = 12 "getChildren2",
        CHECK = 13 "check",
        MULTI = 14 "multi",
        CREATE2 = 15 "create2",
        RECONFIG = 16 "reconfig",
        CHECK_WATCHES = 17 "checkWatches",
        REMOVE_WATCHES = 18 "removeWatches",
        CREATE_CONTAINER = 19 "createContainer",
        DELETE_CONTAINER = 20 "deleteContainer",
        CREATE_TTL = 21 "createTTL",
        MULTI_READ = 22 "multiRead",
        AUTH = 100 "auth",
        SET_WATCHES = 101 "setWatches",
        SASL = 102 "sasl",
        GET_EPHEMERALS = 103 "getEphemerals",
        GET_ALL_CHILDREN_NUMBER = 104 "getAllChildrenNumber",
        SET_WATCHES2 = 105 "setWatches2",
        ADD_WATCH = 106 "addWatch",
        WHO_AM_I = 107 "whoAmI",
    }
}

impl OpCode {
    /// Returns whether the leader orders requests of this type: those that can change state, and `sync`.
    pub fn is_write(self) -> bool {
        self.is_multi_part() || matches!(self, Self::SET_ACL | Self::MULTI | Self::SYNC | Self::CLOSE_SESSION)
    }

    pub(crate) fn is_multi_part(self) -> bool {
        matches!(self, Self::CREATE | Self::CREATE2 | Self::CREATE_CONTAINER | Self::CREATE_TTL)
            || matches!(self, Self::DELETE | Self::SET_DATA | Self::CHECK)
    }
}

codes! {
    /// The result of a request.
    ErrorCode {
        OK = 0 "no error",
        SYSTEM_ERROR = -1 "system error",
        RUNTIME_INCONSISTENCY = -2 "an earlier operation of the multi failed",
        DATA_INCONSISTENCY = -3 "data inconsistency",
        MARSHALLING_ERROR = -5 "the request is malformed",
        UNIMPLEMENTED = -6 "the operation is not implemented or not enabled",
        BAD_ARGUMENTS = -8 "invalid arguments",
        UNKNOWN_SESSION = -12 "unknown session",
        NO_NODE = -101 "the znode does not exist",
        NO_AUTH = -102 "the znode's ACL denies access",
        BAD_VERSION = -103 "the znode has another version",
        NO_CHILDREN_FOR_EPHEMERALS = -108 "an ephemeral znode cannot have children",
        NODE_EXISTS = -110 "the znode already exists",
        NOT_EMPTY = -111 "the znode has children",
        SESSION_EXPIRED = -112 "the session has expired",
        INVALID_ACL = -114 "invalid ACL",
        AUTH_FAILED = -115 "authentication failed",
        SESSION_MOVED = -118 "the session has moved to another connection",
        NOT_READ_ONLY = -119 "the server is read-only",
        NO_WATCHER = -121 "no such watch",
        RECONFIG_DISABLED = -123 "reconfiguration is disabled",
        SASL_REQUIRED = -124 "the server requires SASL authentication",
        QUOTA_EXCEEDED = -125 "quota exceeded",
        THROTTLED = -127 "the request was throttled",
    }
}

impl std::error::Error for ErrorCode {}

codes! {
    /// The change that a watch event reports.
    EventKind {
        CREATED = 1 "created",
        DELETED = 2 "deleted",
        DATA_CHANGED = 3 "data changed",
        CHILDREN_CHANGED = 4 "children changed",
    }
}

codes! {
    /// The watch that `addWatch` sets.
    WatchMode {
        PERSISTENT = 0 "persistent",
        RECURSIVE = 1 "recursive",
    }
}

codes! {
    /// The watches that `checkWatches` and `removeWatches` select. `CHILDREN` and `DATA` are one-time watches.
    WatchKind {
        CHILDREN = 1 "children",
        DATA = 2 "data",
        ANY = 3 "any",
        PERSISTENT = 4 "persistent",
        RECURSIVE = 5 "recursive",
    }
}
