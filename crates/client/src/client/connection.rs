//! An open connection and the requests on it that are not done.
//!
//! Requests are pipelined in the order in which they come; a broker answers in that order. One that gets no answer is
//! done when it is sent. Nothing here waits: whoever has the line may send on it, and its task does all else.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use ottla_protocol::api::api_versions::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::{ApiKey, Decoder, Segment, Str, Versions};
use ottla_transport::{FrameError, RpcChannel};

use super::request::{Outgoing, unencodable};
use crate::error::{Error, Result};

pub(super) struct Line {
    channel: RpcChannel,
    address: Arc<str>,
    client_id: Str,
    peer: Arc<ApiVersionsResponse>,
    in_flight: VecDeque<InFlight>,
    correlation_id: i32,
    /// When it last had a request that was not done.
    pub used_at: Instant,
    /// Its task, and when that looks at the time next.
    pub task: Waker,
    pub looks_at: Option<Instant>,
}

/// A request that is not done.
struct InFlight {
    request: Box<dyn Outgoing>,
    correlation_id: i32,
    version: i16,
    /// Its time runs when everything before it has left: a slow line is no dead peer.
    began: Option<Instant>,
    /// Bytes queued on the connection up to its first, and to its last.
    begin: u64,
    end: u64,
}

impl InFlight {
    /// `None`: it has all the time there is.
    fn deadline(&self) -> Option<Instant> {
        self.began?.checked_add(self.request.timeout())
    }
}

impl Line {
    pub fn new(
        channel: RpcChannel,
        address: Arc<str>,
        client_id: Str,
        peer: Arc<ApiVersionsResponse>,
    ) -> Self {
        Self {
            channel,
            address,
            client_id,
            peer,
            in_flight: VecDeque::new(),
            correlation_id: 0,
            used_at: Instant::now(),
            task: Waker::noop().clone(),
            looks_at: None,
        }
    }

    /// Requests that are not done.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// When the first of them has waited too long.
    pub fn deadline(&self) -> Option<Instant> {
        self.in_flight.iter().filter_map(InFlight::deadline).min()
    }

    /// Whether the task would sleep through this time.
    pub fn overlooks(&self, deadline: Instant) -> bool {
        self.looks_at.is_none_or(|looks_at| deadline < looks_at)
    }

    /// What is wrong if a request has waited too long.
    pub fn overdue(&self, now: Instant) -> Option<Error> {
        let due = self.in_flight.iter().find(|sent| sent.deadline().is_some_and(|at| at <= now))?;
        let missing = if due.request.expects_answer() { "no answer" } else { "not sent" };
        let waited = due.request.timeout().as_millis();
        Some(disconnected(&self.address, format_args!("{missing} within {waited} ms")))
    }

    /// Queues a request in the highest common version, or tells it why it cannot be sent.
    pub fn push(&mut self, request: Box<dyn Outgoing>) {
        if request.is_cancelled() {
            return;
        }
        let common = range_of(&self.peer.api_keys, request.key()).intersect(request.versions());
        if common.is_empty() {
            let error = Error::Unsupported { key: request.key(), node: Arc::clone(&self.address) };
            return request.complete(Err(error), 0, &self.address);
        }
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let begin = self.channel.queued_bytes();
        match request.encode(common.max, self.correlation_id, self.client_id.clone()) {
            Ok(segments) => push(&mut self.channel, segments),
            Err(error) => {
                let error = unencodable(request.key(), error);
                return request.complete(Err(error), 0, &self.address);
            }
        }
        self.in_flight.push_back(InFlight {
            request,
            correlation_id: self.correlation_id,
            version: common.max,
            began: None,
            begin,
            end: self.channel.queued_bytes(),
        });
    }

    /// Sends a request as far as the socket takes it, on any thread. The task is woken only if it has to know of it
    /// before the answer comes: for the rest, for an error, which it meets again, or to look at the time sooner.
    pub fn send(&mut self, request: Box<dyn Outgoing>) {
        self.push(request);
        let sent = self.channel.poll_flush(&mut Context::from_waker(&self.task));
        self.see_sent();
        if !matches!(sent, Poll::Ready(Ok(()))) || self.deadline().is_some_and(|at| self.overlooks(at)) {
            self.task.wake_by_ref();
        }
    }

    /// Sends what is queued and completes what is answered; ready with what broke the connection.
    pub fn poll_exchange(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        loop {
            let answer = self.channel.poll_answer(cx);
            self.see_sent();
            let frame = std::task::ready!(answer).map_err(|error| broken(&self.address, error));
            if let Err(error) = frame.and_then(|frame| self.complete(frame)) {
                return Poll::Ready(error);
            }
        }
    }

    /// Starts the time of requests whose turn has come, and completes those that have left and get no answer.
    fn see_sent(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        self.used_at = Instant::now();
        let sent_bytes = self.channel.sent_bytes();
        let mut index = 0;
        while let Some(sent) = self.in_flight.get_mut(index).filter(|sent| sent.begin <= sent_bytes) {
            sent.began.get_or_insert(self.used_at);
            if sent.request.expects_answer() || sent.end > sent_bytes {
                index += 1;
            } else if let Some(done) = self.in_flight.remove(index) {
                done.request.complete(Ok(Bytes::new()), done.version, &self.address);
            }
        }
    }

    fn complete(&mut self, frame: Bytes) -> Result<()> {
        // The correlation id is the first thing in every version of the header.
        let found = Decoder::new(frame.clone()).i32().map_err(|error| disconnected(&self.address, error))?;
        let Some(sent) = self.in_flight.pop_front_if(|sent| sent.correlation_id == found) else {
            let reason = format_args!("it answered request {found}, which was not next");
            return Err(disconnected(&self.address, reason));
        };
        sent.request.complete(Ok(frame), sent.version, &self.address);
        Ok(())
    }

    /// Closes the connection; the requests that are not done end with `error`.
    pub fn fail(self, error: &Error) {
        for sent in self.in_flight {
            sent.request.complete(Err(error.clone()), sent.version, &self.address);
        }
    }
}

pub(super) fn disconnected(address: &Arc<str>, reason: impl std::fmt::Display) -> Error {
    Error::Disconnected { node: Arc::clone(address), reason: reason.to_string().into() }
}

/// Bytes that are no answer are told from a connection that ended. Either way there is none any more, and what was sent
/// may be sent again: another peer may answer there next.
pub(super) fn broken(address: &Arc<str>, error: std::io::Error) -> Error {
    match stranger(&error) {
        Some(stranger) => disconnected(
            address,
            format_args!(
                "this looks like {stranger}: it does not speak Kafka's protocol in the clear ({error})"
            ),
        ),
        None => disconnected(address, error),
    }
}

/// What probably sent the bytes that are no length of a Kafka frame.
fn stranger(error: &std::io::Error) -> Option<&'static str> {
    let length = match *error.get_ref()?.downcast_ref()? {
        FrameError::Negative(length) => length,
        FrameError::TooLarge { len, .. } => i32::try_from(len).ok()?,
    };
    Some(match length.to_be_bytes() {
        // A status line, or a page without one.
        [b'H', b'T', b'T', b'P'] | [b'<', ..] => "an HTTP server",
        // An alert or a handshake, and the major version.
        [0x15 | 0x16, 3, ..] => "a TLS listener",
        _ => "a server of another kind",
    })
}

pub(super) fn push(channel: &mut RpcChannel, segments: Vec<Segment>) {
    for segment in segments {
        match segment {
            Segment::Bytes(bytes) => channel.push(bytes),
            Segment::External { .. } => unreachable!("requests carry no file ranges"),
        }
    }
}

pub(super) fn range_of(keys: &[ApiVersion], key: ApiKey) -> Versions {
    keys.iter()
        .find(|row| row.api_key == key as i16)
        .map_or(Versions::NONE, |row| Versions::new(row.min_version, row.max_version))
}
