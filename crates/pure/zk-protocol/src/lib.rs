//! The client protocol of Apache ZooKeeper 3.9, for clients and servers.
//!
//! A frame is a 4-byte length and a body. The first frames of a connection are a [`ConnectRequest`] and a
//! [`ConnectResponse`]. Every later body starts with a [`RequestHeader`] or a [`ResponseHeader`].
//!
//! Decoded values borrow their strings and data from the frame. Only lists allocate, and they grow as their items are
//! decoded, so a count in the input cannot reserve memory.

mod codes;
mod handshake;
mod jute;
mod path;
mod request;
mod response;

pub use codes::{ErrorCode, EventKind, OpCode, WatchKind, WatchMode, flags, perms, xid};
pub use handshake::{ConnectRequest, ConnectResponse, PASSWORD_BYTES};
pub use jute::{Decode, DecodeError, Encode, Items, split_frame, write_frame};
pub use path::{PathError, validate_path};
pub use request::{Acl, Batch, Credentials, MultiHeader, Request, RequestHeader};
pub use response::{Response, ResponseHeader, Stat, WatchEvent, write_event, write_response};

/// The default limit on the body of a request (`jute.maxbuffer`).
pub const FRAME_BYTES_MAX: usize = 1_048_575;

/// The expected version that matches every version.
pub const ANY_VERSION: i32 = -1;
