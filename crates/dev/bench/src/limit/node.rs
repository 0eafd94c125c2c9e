//! The limit program's loop. One thread serves all clients, so that their requests share each write.

use std::collections::HashMap;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Result, ensure};
use bytes::Buf;
use ottla_protocol::api::produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
use ottla_protocol::{ApiKey, Segment, encode_response};
use ottla_record::{Batch, BatchHeader, HEADER_BYTES, compression};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use super::check;
use super::replicated::Followers;
use super::storage::{Extent, Logs, Round};
use crate::connection::PRODUCE_VERSION;

/// The first bytes of a request for a range of a file.
pub const FETCH: [u8; 2] = (ApiKey::Fetch as i16).to_be_bytes();
/// The listener's key in the epoll set. Connections have higher ones.
const LISTENER: u64 = 0;
const EVENTS_MAX: usize = 1024;

/// A leader of all partitions.
pub struct Node {
    logs: Arc<Logs>,
    followers: Followers,
    round: Round,
    /// The responses to the requests in `round`.
    responses: Vec<u8>,
    /// Each connection with requests in `round`, and its part of `responses`.
    waiting: Vec<(u64, Range<usize>)>,
    /// The end of every response, after its length and correlation id.
    response_body: Vec<u8>,
    decompressed: Vec<u8>,
}

impl Node {
    pub fn new(logs: Arc<Logs>, followers: Vec<SocketAddr>) -> Result<Self> {
        let partition_responses = vec![PartitionProduceResponse::default()];
        let responses = vec![TopicProduceResponse { partition_responses, ..Default::default() }];
        let response = ProduceResponse { responses, ..Default::default() };
        let mut frame = Vec::new();
        for segment in encode_response(ApiKey::Produce, PRODUCE_VERSION, 0, &response)? {
            if let Segment::Bytes(bytes) = segment {
                frame.extend(bytes);
            }
        }
        Ok(Self {
            logs,
            followers: Followers::new(followers),
            round: Round::new(),
            responses: Vec::new(),
            waiting: Vec::new(),
            response_body: frame.split_off(8),
            decompressed: Vec::new(),
        })
    }

    /// Serves until a file or a follower fails. An invalid request closes only its connection.
    pub fn serve(mut self, listener: &TcpListener) -> Result<()> {
        let poll = epoll::create(CreateFlags::CLOEXEC)?;
        epoll::add(&poll, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        let (mut connections, mut last_key) = (HashMap::new(), LISTENER);
        let mut events = Vec::with_capacity(EVENTS_MAX);
        loop {
            rustix::io::retry_on_intr(|| epoll::wait(&poll, spare_capacity(&mut events), None))?;
            for key in events.drain(..).map(|event| event.data.u64()) {
                if key == LISTENER {
                    let (stream, _) = listener.accept()?;
                    stream.set_nodelay(true)?;
                    last_key += 1;
                    epoll::add(&poll, &stream, EventData::new_u64(last_key), EventFlags::IN)?;
                    connections.insert(last_key, stream);
                    continue;
                }
                let (accepted, responded) = (self.round.len(), self.responses.len());
                let is_open = self.receive(&connections[&key]).unwrap_or_else(|error| {
                    eprintln!("closing a connection: {error:#}");
                    self.responses.truncate(responded);
                    false
                });
                if self.responses.len() > responded {
                    self.waiting.push((key, responded..self.responses.len()));
                } else {
                    self.round.truncate(accepted);
                }
                if !is_open {
                    connections.remove(&key);
                }
                if self.round.len() >= self.logs.variant.round_bytes() {
                    self.complete_round(&connections)?;
                }
            }
            self.complete_round(&connections)?;
        }
    }

    /// Receives the frames that have begun to arrive, which are either all produce requests or all fetches. Waiting for
    /// the end of the last one avoids a buffer per connection. Returns false if the client has disconnected.
    fn receive(&mut self, stream: &TcpStream) -> Result<bool> {
        let mut start = self.round.len();
        let received = self.round.receive_available(stream, self.logs.variant.round_bytes() - start)?;
        while start < self.round.len() {
            self.round.receive_until(stream, start + 4)?;
            let end = start + 4 + (&self.round.bytes()[start..]).get_u32() as usize;
            self.round.receive_until(stream, end)?;
            let frame = &self.round.bytes()[start + 4..end];
            let place = start..end;
            start = end;
            if let Some(mut range) = frame.strip_prefix(&FETCH) {
                let (partition, position) = (range.try_get_u32()? as usize, range.try_get_u64()?);
                self.logs.send(stream, &[Extent { partition, position, bytes: range.try_get_u32()? }])?;
                continue;
            }
            let (correlation_id, partition) = check::produce_request(frame, |header, batch| {
                decompress(header, batch, &mut self.decompressed)
            })?;
            ensure!(partition < self.logs.partitions(), "partition {partition} does not exist");
            self.round.assign(place, partition);
            self.responses.extend((self.response_body.len() as u32 + 4).to_be_bytes());
            self.responses.extend(correlation_id.to_be_bytes());
            self.responses.extend_from_slice(&self.response_body);
        }
        Ok(received > 0)
    }

    /// Writes and replicates the round, and then responds.
    fn complete_round(&mut self, connections: &HashMap<u64, TcpStream>) -> Result<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let extents = self.logs.append(&mut self.round)?;
        self.followers.replicate(&self.logs, &extents, self.round.bytes())?;
        for (key, range) in self.waiting.drain(..) {
            // The next read reports a failed connection.
            let _ = (&connections[&key]).write_all(&self.responses[range]);
        }
        self.responses.clear();
        self.round.truncate(0);
        Ok(())
    }
}

/// Decompresses the records, as a broker must in order to validate them.
fn decompress(header: &BatchHeader, batch: &[u8], buffer: &mut Vec<u8>) -> Result<()> {
    let codec = header.codec()?;
    if codec != ottla_record::Codec::None {
        compression::decompress_into(codec, &batch[HEADER_BYTES..], buffer, Batch::MAX_DECOMPRESSED_BYTES)?;
    }
    Ok(())
}
