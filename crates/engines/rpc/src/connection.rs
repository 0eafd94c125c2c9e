//! The core of a connection: correlation ids and the queue of in-flight requests.
//!
//! Requests are pipelined in the order in which they are pushed, and the peer responds in that order. No method blocks,
//! so any thread with access to the connection may send on it. Timeouts are the owner's job.
//!
//! After a response with a throttle time, new requests stay queued until that time has passed (KIP-219). The peer does
//! not read the requests in flight either, so a timeout must not start before [`Connection::throttled_until`].
//!
//! When a SASL session is about to expire, new requests stay queued in the same way until it has been renewed. The
//! requests of the re-authentication are pipelined after those in flight, and the owner does not see them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::{Decoder, EncodeError, RequestKey, Segment, Str, Versions};
use tokio::time::Instant;

use crate::channel::Channel;
use crate::diagnosis;
use crate::error::RpcError;
use crate::sasl::{Action, Session};
use crate::security::ConfigNames;
use crate::throttle;
use crate::versions::common_version;

/// An open connection, created by [`connect`](crate::connect).
///
/// The owner attaches a `T` to each request, such as a callback, and gets it back when the request completes.
#[derive(Debug)]
pub struct Connection<T> {
    pub(crate) channel: Channel,
    client_id: Str,
    peer: Arc<ApiVersionsResponse>,
    /// The id of the last request. Never negative.
    correlation_id: i32,
    /// Oldest first.
    in_flight: VecDeque<InFlight<T>>,
    throttled_until: Option<Instant>,
    sasl: Option<Box<Session>>,
    names: ConfigNames,
    /// Whether the peer has accepted ApiVersions, which it does without SASL, and nothing else so far.
    may_lack_sasl: bool,
}

/// Whether the peer responds to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The request completes with its response.
    Response,
    /// The request completes once it is written to the socket: Produce with `acks=0`. The owner must call
    /// [`Connection::track_sent`] to collect it.
    NoResponse,
}

/// A request that has left the in-flight queue.
#[derive(Debug)]
pub struct Completed<T> {
    /// The value that was pushed with the request.
    pub attachment: T,
    /// The API version of the request, and therefore of the response.
    pub version: i16,
    /// The response with its header, without the length prefix. Empty for [`Expect::NoResponse`].
    pub frame: Bytes,
}

#[derive(Debug)]
struct InFlight<T> {
    attachment: T,
    correlation_id: i32,
    key: RequestKey,
    version: i16,
    expect: Expect,
    /// The request occupies `begin..end` of all bytes queued on the channel.
    begin: u64,
    end: u64,
}

impl<T> InFlight<T> {
    fn complete(self, frame: Bytes) -> Completed<T> {
        Completed { attachment: self.attachment, version: self.version, frame }
    }
}

impl Connection<()> {
    /// Creates a connection for the handshake. The peer's versions are not known yet.
    pub(crate) fn new(channel: Channel, client_id: Str, names: ConfigNames) -> Self {
        let (peer, in_flight) = Default::default();
        Self {
            channel,
            client_id,
            peer,
            correlation_id: 0,
            in_flight,
            throttled_until: None,
            sasl: None,
            names,
            may_lack_sasl: false,
        }
    }

    /// Performs the first authentication of `session`.
    pub(crate) async fn authenticate(&mut self, session: Box<Session>) -> Result<(), RpcError> {
        self.sasl = Some(session);
        poll_fn(|cx| self.poll_event(cx)).await.map(drop)
    }

    /// Ends the handshake and makes the connection ready for the owner's requests.
    pub(crate) fn established<T>(self, peer: ApiVersionsResponse) -> Connection<T> {
        let Self { channel, client_id, correlation_id, in_flight, throttled_until, sasl, names, .. } = self;
        assert!(in_flight.is_empty(), "the handshake left a request in flight");
        let (peer, in_flight) = (Arc::new(peer), VecDeque::new());
        let may_lack_sasl = sasl.is_none();
        Connection {
            channel,
            client_id,
            peer,
            correlation_id,
            in_flight,
            throttled_until,
            sasl,
            names,
            may_lack_sasl,
        }
    }
}

impl<T> Connection<T> {
    /// Returns the peer's ApiVersions response: its API keys, versions and features.
    pub fn peer(&self) -> &Arc<ApiVersionsResponse> {
        &self.peer
    }

    /// Returns the bytes of all requests that were queued and of all responses that were received.
    pub fn transferred_bytes(&self) -> (u64, u64) {
        (self.channel.queued_bytes(), self.channel.received_bytes)
    }

    /// Returns the highest version in `ours` that the peer supports for `key`.
    pub fn version_of(&self, key: impl Into<RequestKey>, ours: Versions) -> Option<i16> {
        common_version(&self.peer.api_keys, key, ours)
    }

    /// Returns the attachments of the in-flight requests, oldest first.
    pub fn in_flight(&self) -> impl ExactSizeIterator<Item = &T> {
        self.in_flight.iter().map(|request| &request.attachment)
    }

    /// Returns the end of the latest pause that the peer has demanded, which may be in the past. Returns `None` if the
    /// peer has never throttled this connection.
    pub fn throttled_until(&self) -> Option<Instant> {
        self.throttled_until
    }

    /// Returns whether the peer is throttling this connection now.
    pub fn is_throttled(&self) -> bool {
        self.throttled_until.is_some_and(|until| Instant::now() < until)
    }

    /// Queues a request. The next [`Self::poll_flush`] or [`Self::poll_response`] sends it.
    ///
    /// `encode` receives the attachment, the correlation id and the client id, and returns the request's frame in
    /// `version`. If it fails, nothing is queued and the attachment is returned with the error.
    pub fn push(
        &mut self,
        attachment: T,
        key: impl Into<RequestKey>,
        version: i16,
        expect: Expect,
        encode: impl FnOnce(&T, i32, Str) -> Result<Vec<Segment>, EncodeError>,
    ) -> Result<(), (T, EncodeError)> {
        let correlation_id = next_id(&mut self.correlation_id);
        let segments = match encode(&attachment, correlation_id, self.client_id.clone()) {
            Ok(segments) => segments,
            Err(error) => return Err((attachment, error)),
        };
        self.renew_session_if_due();
        let begin = self.channel.queued_bytes();
        segments.into_iter().for_each(|segment| self.channel.push(bytes_of(segment)));
        let (end, key) = (self.channel.queued_bytes(), key.into());
        self.in_flight.push_back(InFlight { attachment, correlation_id, key, version, expect, begin, end });
        Ok(())
    }

    /// Writes queued requests to the socket. Ready when all of them are written, which a throttle delays.
    /// A [re-authentication](Self::is_authenticating) delays it too, and only [`Self::poll_response`] advances that.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.channel.has_held() {
            self.renew_session_if_due();
        }
        self.channel.poll_flush(cx)
    }

    /// Returns whether requests are waiting for a re-authentication.
    pub fn is_authenticating(&self) -> bool {
        self.channel.is_suspended
    }

    fn renew_session_if_due(&mut self) {
        if self.sasl.as_mut().is_some_and(|session| session.renew_if_due()) {
            self.channel.is_suspended = true;
        }
    }

    /// Writes queued requests to the socket and returns the next response with its request's attachment. Must
    /// be polled inside a tokio runtime, which provides the timer for a throttle and the threads for a login.
    pub fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Completed<T>, RpcError>> {
        loop {
            if let Some(completed) = ready!(self.poll_event(cx))? {
                return Poll::Ready(Ok(completed));
            }
        }
    }

    /// Returns the next response to the owner, or `None` when an authentication has completed.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Completed<T>>, RpcError>> {
        loop {
            // The session may have run out during a throttle.
            if self.channel.has_held() {
                self.renew_session_if_due();
            }
            if let Some(session) = &mut self.sasl
                && let Poll::Ready(action) =
                    session.poll_action(&self.client_id, || next_id(&mut self.correlation_id), cx)?
            {
                let Action::Send(request) = action else {
                    self.channel.is_suspended = false;
                    return Poll::Ready(Ok(None));
                };
                request.into_iter().for_each(|segment| self.channel.push_ahead(bytes_of(segment)));
            }
            let frame = ready!(self.channel.poll_frame(cx)).map_err(|error| self.diagnose(error))?;
            // The correlation id is the first field in every version of the response header.
            let found = Decoder::new(frame.clone()).i32()?;
            match &mut self.sasl {
                Some(session) if session.awaits(found) => session.on_response(frame)?,
                _ => return Poll::Ready(self.complete_next(found, frame).map(Some)),
            }
        }
    }

    fn diagnose(&self, error: io::Error) -> RpcError {
        let is_first_request = self.may_lack_sasl && !self.in_flight.is_empty();
        diagnosis::of_stream(error, is_first_request, self.names)
    }

    /// Completes the oldest request that expects a response, which must have the correlation id `found`.
    fn complete_next(&mut self, found: i32, frame: Bytes) -> Result<Completed<T>, RpcError> {
        let next = self.in_flight.iter().position(|request| request.expect == Expect::Response);
        let expected = next.map_or(-1, |index| self.in_flight[index].correlation_id);
        let request = next.filter(|_| expected == found).and_then(|index| self.in_flight.remove(index));
        let request = request.ok_or(RpcError::Correlation { expected, found })?;
        if let Some(pause) = throttle::pause_after(request.key, request.version, &frame) {
            let until = Instant::now() + pause;
            if self.throttled_until < Some(until) {
                self.throttled_until = Some(until);
                self.channel.pause_until(until);
            }
        }
        self.may_lack_sasl = false;
        Ok(request.complete(frame))
    }

    /// Reports how far the in-flight requests have been written. Call it after polling.
    ///
    /// `started` receives each request that has no unsent request ahead of it, again on every call. `completed`
    /// receives each fully written request that expects no response, and that request leaves the queue.
    pub fn track_sent(&mut self, mut started: impl FnMut(&mut T), mut completed: impl FnMut(Completed<T>)) {
        let sent_bytes = self.channel.sent_bytes();
        let mut index = 0;
        while let Some(request) = self.in_flight.get_mut(index).filter(|request| request.begin <= sent_bytes)
        {
            started(&mut request.attachment);
            if request.expect == Expect::Response || request.end > sent_bytes {
                index += 1;
            } else if let Some(request) = self.in_flight.remove(index) {
                completed(request.complete(Bytes::new()));
            }
        }
    }

    /// Closes the connection and returns the attachment and version of each in-flight request, oldest first.
    pub fn close(self) -> impl Iterator<Item = (T, i16)> {
        self.in_flight.into_iter().map(|request| (request.attachment, request.version))
    }
}

/// Advances a correlation id and returns it.
fn next_id(last: &mut i32) -> i32 {
    *last = last.wrapping_add(1) & i32::MAX;
    *last
}

fn bytes_of(segment: Segment) -> Bytes {
    match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => unreachable!("requests carry no file ranges"),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ApiKey;
    use ottla_protocol::api::api_versions::ApiVersionsRequest;
    use ottla_protocol::encode_request;

    use super::*;
    use crate::mock_peer::{Listener, VERSION_MAX, throttling};

    type Named = Connection<&'static str>;

    fn push(connection: &mut Named, name: &'static str, expect: Expect) {
        push_version(connection, name, 0, expect);
    }

    fn push_version(connection: &mut Named, name: &'static str, version: i16, expect: Expect) {
        let request = ApiVersionsRequest::default();
        let encode = |_: &_, id, client_id| encode_request(&request, version, id, Some(client_id));
        connection.push(name, ApiKey::ApiVersions, version, expect, encode).unwrap();
    }

    async fn response(connection: &mut Named) -> Result<&'static str, RpcError> {
        Ok(poll_fn(|cx| connection.poll_response(cx)).await?.attachment)
    }

    /// Returns the requests that have started and those that have completed.
    fn track_sent(connection: &mut Named) -> (Vec<&'static str>, Vec<&'static str>) {
        let (mut started, mut completed) = (Vec::new(), Vec::new());
        connection.track_sent(|name| started.push(*name), |done| completed.push(done.attachment));
        (started, completed)
    }

    #[tokio::test]
    async fn responses_skip_requests_that_expect_none() {
        let (mut connection, mut peer) = Listener::established().await;
        push(&mut connection, "acks=0", Expect::NoResponse);
        push(&mut connection, "first", Expect::Response);
        push(&mut connection, "second", Expect::Response);
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        peer.read_request().await;
        for name in ["first", "second"] {
            peer.respond(0, &ApiVersionsResponse::default()).await;
            assert_eq!(response(&mut connection).await.unwrap(), name);
        }
        assert_eq!(track_sent(&mut connection).1, ["acks=0"]);
        assert_eq!(connection.in_flight().len(), 0);
    }

    #[tokio::test]
    async fn request_starts_when_those_ahead_of_it_are_written() {
        let (mut connection, _peer) = Listener::established().await;
        push(&mut connection, "a", Expect::NoResponse);
        push(&mut connection, "b", Expect::Response);
        push(&mut connection, "c", Expect::NoResponse);
        assert_eq!(track_sent(&mut connection), (vec!["a"], vec![]));
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        assert_eq!(track_sent(&mut connection), (vec!["a", "b", "c"], vec!["a", "c"]));
        assert_eq!(connection.close().collect::<Vec<_>>(), [("b", 0)]);
    }

    #[tokio::test]
    async fn response_out_of_order_is_an_error_and_completes_nothing() {
        let (mut connection, mut peer) = Listener::established().await;
        push(&mut connection, "skipped", Expect::Response);
        push(&mut connection, "second", Expect::Response);
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        peer.read_request().await;
        peer.respond(0, &ApiVersionsResponse::default()).await;
        let error = response(&mut connection).await.unwrap_err();
        assert!(matches!(error, RpcError::Correlation { expected: 2, found: 3 }), "{error}");
        assert_eq!(connection.in_flight().len(), 2);
    }

    #[tokio::test]
    async fn new_requests_are_withheld_until_the_last_throttle_ends() {
        let (mut connection, mut peer) = Listener::established().await;
        for name in ["first", "second", "third"] {
            push_version(&mut connection, name, VERSION_MAX, Expect::Response);
        }
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        for throttle_time_ms in [60_000, 90_000, 10_000] {
            peer.respond(VERSION_MAX, &throttling(throttle_time_ms)).await;
        }
        assert_eq!(connection.throttled_until(), None);
        assert_eq!(response(&mut connection).await.unwrap(), "first");
        push(&mut connection, "held", Expect::NoResponse);
        let before = Instant::now();
        for name in ["second", "third"] {
            assert_eq!(response(&mut connection).await.unwrap(), name);
        }
        assert!(connection.is_throttled());
        assert_eq!(track_sent(&mut connection).1, [""; 0]);

        tokio::time::pause();
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        assert_eq!(before.elapsed().as_secs() / 30, 3, "the longest pause applies");
        assert!(!connection.is_throttled());
        assert_eq!(track_sent(&mut connection).1, ["held"]);
        assert_eq!(peer.read_request().await.correlation_id, 5);
    }

    #[tokio::test]
    async fn correlation_id_wraps_to_zero() {
        let (mut connection, mut peer) = Listener::established().await;
        connection.correlation_id = i32::MAX;
        push(&mut connection, "wrapped", Expect::Response);
        poll_fn(|cx| connection.poll_flush(cx)).await.unwrap();
        assert_eq!(peer.read_request().await.correlation_id, 0);
    }

    #[tokio::test]
    async fn unencodable_request_returns_its_attachment_and_queues_nothing() {
        let (mut connection, _peer) = Listener::established::<&str>().await;
        let queued_bytes = connection.channel.queued_bytes();
        let too_long = Str::from("x".repeat(40_000).as_str());
        let encode = |_: &_, id, _| encode_request(&ApiVersionsRequest::default(), 0, id, Some(too_long));
        assert_eq!(
            connection.push("bad", ApiKey::ApiVersions, 0, Expect::Response, encode).unwrap_err().0,
            "bad"
        );
        assert_eq!((connection.in_flight().len(), connection.channel.queued_bytes()), (0, queued_bytes));
    }
}
