//! The frames between members, in Jute.
//!
//! A member opens one connection to each voter. It sends a hello and then [`PeerMessage`]s. Only quorum requests have
//! a response, and one at a time is in flight. Voters come from `zoo.cfg`, so no message has endpoints.

use bytes::Bytes;
use ottla_model::{ErrorCode, LeaderEpoch, NodeId, Offset, Uuid};
use ottla_quorum::Reply;
use ottla_quorum::batches::BATCH_BYTES_MAX;
use ottla_raft::{
    Ballot, BeginQuorumEpoch, Content, EndQuorumEpoch, Fetch, FetchSnapshot, Fetched, FetchedSnapshot,
    Leadership, LogPosition, ReplicaKey, Request, Response, ResponseBody, Vote,
};
use ottla_zk_protocol::{Decode, DecodeError, Encode, Items, RequestHeader, write_frame};
use ottla_znodes::Command;

use crate::storage::Entry;

/// The largest frame: a response with one batch of the largest size.
pub const FRAME_BYTES_MAX: usize = BATCH_BYTES_MAX + 1024;
/// The largest record that a member may forward: half a batch, and room for its connection's identities.
const RECORD_BYTES_MAX: usize = 6 << 20;
/// The name and version of this protocol, with which a hello begins.
const PROTOCOL: &str = "ottla-ensemble/1";

const PRE_VOTE: u8 = 0;
const VOTE: u8 = 1;
const BEGIN_EPOCH: u8 = 2;
const END_EPOCH: u8 = 3;
const FETCH: u8 = 4;
const FETCH_SNAPSHOT: u8 = 5;
const FORWARD: u8 = 6;
const SESSIONS: u8 = 7;
/// The types of a response to a fetch that has no batches.
const DIVERGING: u8 = 8;
const SNAPSHOT_NEEDED: u8 = 9;

/// A frame from the member that opened the connection.
#[derive(Debug, PartialEq)]
pub enum PeerMessage<'a> {
    Quorum(Request),
    /// A record to append, if the receiver still leads `epoch`.
    Forward {
        epoch: LeaderEpoch,
        record: &'a [u8],
    },
    /// The sessions that have been active on the sender.
    Sessions(Vec<i64>),
}

pub fn write_hello(out: &mut Vec<u8>, from: NodeId, to: NodeId) {
    write_frame(out, &(PROTOCOL, from.0, to.0));
}

/// Returns the sender and the intended receiver, or `None` if the frame is not a hello of this version.
pub fn read_hello(mut frame: &[u8]) -> Option<(NodeId, NodeId)> {
    let (protocol, from, to) = <(&str, i32, i32)>::decode(&mut frame).ok()?;
    (protocol == PROTOCOL).then_some((NodeId(from), NodeId(to)))
}

pub fn write_forward(out: &mut Vec<u8>, epoch: LeaderEpoch, record: &[u8]) {
    write_frame(out, &(FORWARD, epoch.0, record));
}

pub fn write_sessions(out: &mut Vec<u8>, sessions: &[i64]) {
    write_frame(out, &(SESSIONS, 0_i32, Items(sessions.iter())));
}

/// Appends a request and returns true, unless it is about changing the voters, which this protocol cannot do.
pub fn write_request(out: &mut Vec<u8>, request: &Request) -> bool {
    match request {
        Request::Vote(vote) => {
            let kind = if vote.kind == Ballot::PreVote { PRE_VOTE } else { VOTE };
            write_frame(out, &(kind, vote.epoch.0, pair(vote.log_end)));
        }
        Request::BeginQuorumEpoch(begin) => write_frame(out, &(BEGIN_EPOCH, begin.epoch.0)),
        Request::EndQuorumEpoch(end) => {
            write_frame(out, &(END_EPOCH, end.epoch.0, Items(end.preferred.iter().map(|key| key.id.0))));
        }
        Request::Fetch(fetch) => {
            let rest = (fetch.high_watermark.0, fetch.wait_ms_max, fetch.bytes_max as i32);
            write_frame(out, &(FETCH, fetch.epoch.0, pair(fetch.position), rest));
        }
        Request::FetchSnapshot(fetch) => {
            let rest = (fetch.position, fetch.bytes_max as i32);
            write_frame(out, &(FETCH_SNAPSHOT, fetch.epoch.0, pair(fetch.snapshot), rest));
        }
        _ => return false,
    }
    true
}

/// Decodes a frame of the member `from`.
pub fn read_message(from: NodeId, mut frame: &[u8]) -> Result<PeerMessage<'_>, DecodeError> {
    let input = &mut frame;
    let key = |id| ReplicaKey::new(id, Uuid::ZERO);
    let limit = |bytes: i32| bytes.clamp(0, BATCH_BYTES_MAX as i32) as u32;
    let (kind, epoch) = (u8::decode(input)?, LeaderEpoch(i32::decode(input)?));
    Ok(PeerMessage::Quorum(match kind {
        FORWARD => return Ok(PeerMessage::Forward { epoch, record: Decode::decode(input)? }),
        SESSIONS => return Ok(PeerMessage::Sessions(Decode::decode(input)?)),
        PRE_VOTE | VOTE => {
            let kind = if kind == PRE_VOTE { Ballot::PreVote } else { Ballot::Vote };
            Request::Vote(Vote { kind, epoch, candidate: key(from), voter: None, log_end: position(input)? })
        }
        BEGIN_EPOCH => Request::BeginQuorumEpoch(BeginQuorumEpoch {
            epoch,
            leader: from,
            voter: None,
            endpoints: Vec::new(),
        }),
        END_EPOCH => {
            let preferred = Vec::<i32>::decode(input)?.into_iter().map(NodeId).map(key).collect();
            Request::EndQuorumEpoch(EndQuorumEpoch { epoch, leader: from, preferred })
        }
        FETCH => {
            let (position, (high_watermark, wait_ms_max, bytes)) = (position(input)?, Decode::decode(input)?);
            let (high_watermark, bytes_max) = (Offset(high_watermark), limit(bytes));
            Request::Fetch(Fetch {
                replica: key(from),
                epoch,
                position,
                high_watermark,
                wait_ms_max,
                bytes_max,
            })
        }
        FETCH_SNAPSHOT => {
            let (snapshot, (position, bytes)) = (position(input)?, Decode::decode(input)?);
            Request::FetchSnapshot(FetchSnapshot {
                replica: key(from),
                epoch,
                snapshot,
                position,
                bytes_max: limit(bytes),
            })
        }
        _ => return Err(DecodeError::Type(kind.into())),
    }))
}

/// Returns the command in a forwarded record, or `None` if the record is too large or a member could not apply it.
pub fn read_command(record: &[u8]) -> Option<&[u8]> {
    let (_, command) = Entry::split(record).ok().filter(|_| record.len() <= RECORD_BYTES_MAX)?;
    if let Command::Request { mut body, .. } = Command::decode(&mut { command }).ok()? {
        let header = RequestHeader::decode(&mut body).ok()?;
        ottla_zk_protocol::Request::decode(header.op, &mut body).ok()?;
    }
    Some(command)
}

/// Appends the response to a request that [`read_message`] returned.
pub fn write_reply(out: &mut Vec<u8>, reply: &Reply) {
    let Response { error, leadership, body, .. } = &reply.response;
    let none = LogPosition::START;
    // Every response has a type, a position, two numbers and bytes. Those that a type does not need are zero.
    let (kind, position, numbers) = match body {
        ResponseBody::Vote { granted } => (VOTE, none, (i64::from(*granted), 0)),
        ResponseBody::BeginQuorumEpoch => (BEGIN_EPOCH, none, (0, 0)),
        ResponseBody::EndQuorumEpoch => (END_EPOCH, none, (0, 0)),
        ResponseBody::Fetch(Fetched { high_watermark, log_start, content }) => {
            let numbers = (high_watermark.0, log_start.0);
            match *content {
                Content::Diverging(position) => (DIVERGING, position, numbers),
                Content::Snapshot(position) => (SNAPSHOT_NEEDED, position, numbers),
                _ => (FETCH, none, numbers),
            }
        }
        ResponseBody::FetchSnapshot(piece) => (FETCH_SNAPSHOT, piece.snapshot, (piece.position, piece.size)),
        _ => unreachable!("no request to change the voters is ever decoded"),
    };
    let head =
        (kind, i32::from(error.code()), leadership.epoch.0, leadership.leader.unwrap_or(NodeId::NONE).0);
    write_frame(out, &(head, pair(position), numbers, &reply.records.to_bytes().unwrap_or_default()[..]));
}

/// Decodes a response. Its bytes are copied, because the log keeps them longer than a receive buffer should live.
pub fn read_reply(mut frame: &[u8]) -> Result<Reply, DecodeError> {
    let input = &mut frame;
    let (kind, error, epoch, leader) = <(u8, i32, i32, i32)>::decode(input)?;
    let (at, (first, second, bytes)) = (position(input)?, <(i64, i64, &[u8])>::decode(input)?);
    let fetched = |content| {
        ResponseBody::Fetch(Fetched { high_watermark: Offset(first), log_start: Offset(second), content })
    };
    let body = match kind {
        VOTE => ResponseBody::Vote { granted: first != 0 },
        BEGIN_EPOCH => ResponseBody::BeginQuorumEpoch,
        END_EPOCH => ResponseBody::EndQuorumEpoch,
        FETCH => fetched(Content::Batches(Vec::new())),
        DIVERGING => fetched(Content::Diverging(at)),
        SNAPSHOT_NEEDED => fetched(Content::Snapshot(at)),
        FETCH_SNAPSHOT => ResponseBody::FetchSnapshot(FetchedSnapshot {
            snapshot: at,
            position: first,
            bytes: bytes.len() as u32,
            size: second,
        }),
        _ => return Err(DecodeError::Type(kind.into())),
    };
    let error = ErrorCode::from_wire(error as i16);
    let leader = (leader >= 0).then_some(NodeId(leader));
    let leadership = Leadership { epoch: LeaderEpoch(epoch), leader, endpoints: [].into() };
    let response = Response { error, message: None, leadership, body };
    Ok(Reply { response, records: Bytes::copy_from_slice(bytes).into() })
}

fn pair(position: LogPosition) -> impl Encode {
    (position.epoch.0, position.offset.0)
}

fn position(input: &mut &[u8]) -> Result<LogPosition, DecodeError> {
    Decode::decode(input)
        .map(|(epoch, offset)| LogPosition { epoch: LeaderEpoch(epoch), offset: Offset(offset) })
}
