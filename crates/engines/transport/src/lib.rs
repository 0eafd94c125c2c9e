//! Sockets, TLS, framing, zero-copy sends, and the budgets of bytes, places and threads that peers share.
//! This crate does not interpret frames.
//!
//! A [`Connection`] turns a socket into complete frames, and a send queue into as few system calls as possible. One
//! receive may yield many frames, and one send carries all responses that are ready. On Linux, file ranges go from the
//! page cache to the socket without passing through user space; other systems, and TLS connections, copy them.
//!
//! A file range opens its file only while it is sent, and one that is not in the page cache is loaded on another thread
//! first. With TLS, ranges are read into a pooled buffer and encrypted, 112 KiB at a time.
//!
//! Invariants: an idle connection holds a few hundred bytes, or a few KiB with TLS. A partly received frame holds at
//! most twice the bytes received so far (or [`ConnectionLimits::large_first_bytes`]) and is charged to the
//! [`Budget`].

mod admission;
mod blocking;
mod budget;
mod buffer;
mod connection;
mod fair_semaphore;
mod first_message;
mod network;
mod outgoing;
mod page_in;
mod platform;
mod sender;
mod stalls;
mod tls;

pub use admission::{Admission, Admitted, Holder, WhenFull};
pub use blocking::Blocking;
pub use budget::{Budget, Charge};
pub use buffer::BufferPool;
pub use connection::{Connection, ConnectionLimits, FrameError, Received};
pub use fair_semaphore::{FairPermit, FairSemaphore};
pub use first_message::FirstMessage;
pub use network::congestion::CongestionControl;
pub use network::listener::{LISTEN_BACKLOG, ListenError};
pub use network::loopback::bind_both_loopbacks;
pub use network::{Acceptor, BoundPort, ListenOptions, Network, Pending, Pipe, Stream, Tcp};
pub use outgoing::{FileRange, FileSource, Outgoing, Segment, SendFromFd};
pub use stalls::Stalls;
pub use tls::HandshakeError;
