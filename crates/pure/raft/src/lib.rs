//! The KRaft quorum as a step machine.
//!
//! [`Raft::step`] takes the time and an [`Event`] and returns [`Actions`]: what to write to `quorum-state`, what to
//! append to the log, how far the log is committed. A finished disk write is an event like any other, so nothing
//! here ever waits. The driver around it (in the server crate) owns files, sockets and the clock.
//!
//! Must not know the wire protocol, record encoding, disks, or what the records mean.
//!
//! Invariants:
//! - An epoch is stored before anything is appended or any response is sent in it.
//! - A node leads an epoch at most once: every start takes a new one.
//! - The high watermark never decreases, and moves only over what is synced on a majority of the voters and only
//!   once a record of the leader's own epoch is among it.
//! - The latest voter set takes effect as soon as it is appended, committed or not; truncating the log rolls it back.
//!
//! # How a driver uses it
//!
//! ```text
//! let mut raft = Raft::new(config, quorum-state, shape of the log, voters in the log)?;
//! perform(raft.step(now, Event::Start));
//! loop {
//!     wait for: a request, a response, a finished sync, proposals, or raft.deadline()
//!     perform(raft.step(now, event));
//! }
//! ```
//!
//! `perform` carries out the [`Actions`] in the order of their fields. It may do so while handling further events, as
//! long as each kind stays in order: appends and truncations reach the log in order, and requests to one destination
//! leave in order. The machine itself holds back any message that promises something not yet [`Event::Stored`] or
//! [`Event::Flushed`], so a driver never has to track dependencies. A driver that writes at once reports `Stored` in
//! the next call; it may sync the log at any time, and then reports `Flushed`.
//!
//! *Requests to other nodes* ([`Actions::requests`]) carry a [`RequestId`] and a [`Destination`]: a node at its
//! address, or a bootstrap server, of which only the address is known. At most one is in flight per destination. Each
//! results in exactly one [`Event::Answered`], with the [`Response`] or the reason why there is none; a request times
//! out after `controller.quorum.request.timeout.ms`. The machine itself backs off and retries.
//!
//! *Requests from other nodes* arrive as [`Event::Request`] with a [`Token`], which the response carries in
//! [`Actions::answers`]. The response may come later: a fetch waits for data, and a voter change waits until it is
//! committed. A response whose connection has closed is dropped. A stopped node sends no responses.
//!
//! *Records* never pass through the machine. A follower's driver parses a fetch response into [`FetchedBatch`]es, calls
//! `step` and writes as many of them as [`Actions::take`] says. A leader's driver fills [`Content::Read`] from its log
//! when it encodes the response. Snapshots work the same way: [`FetchedSnapshot`] identifies the bytes, and the driver
//! reads or writes them.
//!
//! After each step a driver checks [`Raft::role`], [`Raft::epoch`] and [`Raft::leader`] to see whether leadership has
//! moved. A new leader's own service may start to propose once it has seen everything below [`Raft::epoch_start`]
//! committed.

mod config;
mod event;
mod leader;
mod log;
mod machine;
mod message;
mod peers;
mod quorum_state;
#[cfg(test)]
mod tests;
mod voters;

pub use config::{Address, FirstElection, Identity, Part, RaftConfig};
pub use event::{
    Actions, Append, Body, Event, Fault, Outgoing, RequestId, SnapshotPiece, SnapshotProgress, StartError,
    Token,
};
pub use leader::{Progress, Replicas};
pub use log::{LogPosition, LogShape};
pub use machine::{Raft, Role};
pub use message::{
    AddVoter, AnswerWhen, Ballot, BeginQuorumEpoch, Content, Destination, EndQuorumEpoch, Failure, Fetch,
    FetchSnapshot, Fetched, FetchedBatch, FetchedSnapshot, Leadership, Request, Response, ResponseBody,
    UpdateVoter, Vote,
};
pub use quorum_state::QuorumState;
pub use voters::{ControlRecord, Endpoint, ReplicaKey, VersionRange, Voter, VoterHistory, VoterSet};
