//! The client's side of an open connection: completion callbacks and request timeouts on top of [`ottla_rpc`].
//!
//! No method blocks. Any thread that holds the lock on a connection may send on it; its task does everything else.

use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::{ApiKey, PrivateKey, RequestKey, Versions};
use ottla_rpc::{Completed, Expect, RpcError};

use super::request::{Outgoing, unencodable, unsupported};
use super::waits::Wait;
use crate::error::Error;

pub(super) struct Connection {
    rpc: ottla_rpc::Connection<InFlight>,
    address: Arc<str>,
    /// When the connection last had a request in flight.
    pub used_at: Instant,
    /// Wakes the connection's task.
    pub task: Waker,
    /// When that task's timer fires next.
    pub timer_at: Option<Instant>,
}

/// A request that has not completed.
pub(super) struct InFlight {
    request: Box<dyn Outgoing>,
    /// The timeout starts once all earlier requests are written, so a slow link is not mistaken for a dead peer.
    started_at: Option<Instant>,
}

impl InFlight {
    /// Returns `None` if the timeout has not started or is too long to represent. It starts again when a throttle ends,
    /// because the broker reads no request until then.
    fn deadline(&self, throttled_until: Option<Instant>) -> Option<Instant> {
        let started_at = self.started_at?;
        throttled_until.map_or(started_at, |until| until.max(started_at)).checked_add(self.request.timeout())
    }
}

impl Connection {
    pub fn new(rpc: ottla_rpc::Connection<InFlight>, address: Arc<str>) -> Self {
        Self { rpc, address, used_at: Instant::now(), task: Waker::noop().clone(), timer_at: None }
    }

    pub fn peer(&self) -> &Arc<ApiVersionsResponse> {
        self.rpc.peer()
    }

    /// Returns the number of requests that have not completed.
    pub fn in_flight(&self) -> usize {
        self.rpc.in_flight().len()
    }

    /// Returns whether the broker is throttling this connection, so that a new request would wait.
    pub fn is_throttled(&self) -> bool {
        self.rpc.is_throttled()
    }

    fn throttled_until(&self) -> Option<Instant> {
        self.rpc.throttled_until().map(Into::into)
    }

    /// Returns the earliest deadline of the in-flight requests.
    pub fn deadline(&self) -> Option<Instant> {
        self.rpc.in_flight().filter_map(|sent| sent.deadline(self.throttled_until())).min()
    }

    /// Returns whether the task would sleep past `deadline`.
    pub fn timer_misses(&self, deadline: Instant) -> bool {
        self.timer_at.is_none_or(|timer_at| deadline < timer_at)
    }

    /// Returns the error that closes the connection if a request has timed out.
    pub fn overdue(&self, now: Instant) -> Option<Error> {
        let is_due = |sent: &&InFlight| sent.deadline(self.throttled_until()).is_some_and(|at| at <= now);
        let due = self.rpc.in_flight().find(is_due)?;
        let missing = if due.request.expects_response() { "no response" } else { "not sent" };
        let waited = due.request.timeout().as_millis();
        Some(disconnected(&self.address, format_args!("{missing} within {waited} ms")))
    }

    /// Describes the oldest request whose caller is waiting. A request with a longer timeout than `request_timeout` is
    /// expected to wait at the broker for the difference.
    pub fn wait(&self, request_timeout: Duration) -> Option<Wait> {
        let sent = self.rpc.in_flight().find(|sent| !sent.request.is_cancelled())?;
        let expected = sent.request.timeout().saturating_sub(request_timeout);
        let elapsed = sent.started_at?.elapsed().checked_sub(expected)?;
        let throttled = if self.is_throttled() { "throttled " } else { "" };
        let what = format!("a {throttled}request to {} ({})", self.address, sent.request.key().name());
        Some(Wait { what: what.into(), elapsed, last: None })
    }

    fn version_of(&self, key: RequestKey, ours: Versions) -> Option<i16> {
        // An Ottla broker serves Mirrors even if no mirror existed when it listed its APIs on this connection.
        let is_unlisted = || {
            let lists = |key: RequestKey| self.rpc.version_of(key, Versions::ALL).is_some();
            key == RequestKey::Private(PrivateKey::Mirrors)
                && lists(PrivateKey::OF_EVERY_NODE.into())
                && lists(ApiKey::Produce.into())
        };
        self.rpc.version_of(key, ours).or_else(|| is_unlisted().then_some(ours.min))
    }

    /// Queues a request in the highest common version, or completes it with the reason why it cannot be sent.
    pub fn push(&mut self, mut request: Box<dyn Outgoing>) {
        if request.is_cancelled() {
            return;
        }
        let key = request.key();
        let Some(version) = self.version_of(key, request.versions()) else {
            return request.complete(Err(unsupported(key, &self.address)), 0, &self.address);
        };
        if let Err(feature) = request.downgrade(version) {
            return request.complete(Err(feature.missing_at(&self.address)), 0, &self.address);
        }
        tracing::debug!(node = %self.address, api = %key.name(), version, "sending a request");
        let expect = if request.expects_response() { Expect::Response } else { Expect::NoResponse };
        let encode = |sent: &InFlight, id, client_id| sent.request.encode(version, id, client_id);
        if let Err((unsent, error)) =
            self.rpc.push(InFlight { request, started_at: None }, key, version, expect, encode)
        {
            unsent.request.complete(Err(unencodable(key, error)), 0, &self.address);
        }
    }

    /// Writes as much of a request as the socket accepts, on the calling thread.
    ///
    /// Wakes the task only if it must act before the response arrives: to write the rest, to handle an error (which its
    /// own write will hit again), or to set an earlier timer.
    pub fn send(&mut self, request: Box<dyn Outgoing>) {
        self.push(request);
        let sent = self.rpc.poll_flush(&mut Context::from_waker(&self.task));
        if self.in_flight() > 0 {
            self.track_sent();
        }
        if !matches!(sent, Poll::Ready(Ok(()))) || self.deadline().is_some_and(|at| self.timer_misses(at)) {
            self.task.wake_by_ref();
        }
    }

    /// Writes queued requests and completes those that have a response. Ready with the error that broke the connection.
    pub fn poll_exchange(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        loop {
            let is_in_use = self.in_flight() > 0;
            let response = self.rpc.poll_response(cx);
            if is_in_use {
                self.track_sent();
            }
            match ready!(response) {
                Ok(completed) => complete(completed, &self.address),
                Err(error) => return Poll::Ready(connection_error(&self.address, error)),
            }
        }
    }

    /// Resets the idle time, starts the timeouts of requests that are being written, and completes written requests
    /// that expect no response.
    fn track_sent(&mut self) {
        let now = Instant::now();
        self.used_at = now;
        let start = |sent: &mut InFlight| sent.started_at = sent.started_at.or(Some(now));
        self.rpc.track_sent(start, |completed| complete(completed, &self.address));
    }

    /// Closes the connection and fails the in-flight requests with `error`.
    pub fn fail(self, error: &Error) {
        for (sent, version) in self.rpc.close() {
            sent.request.complete(Err(error.clone()), version, &self.address);
        }
    }
}

fn complete(completed: Completed<InFlight>, address: &str) {
    completed.attachment.request.complete(Ok(completed.frame), completed.version, address);
}

/// Converts an error that has ended a connection or prevented one.
pub(super) fn connection_error(address: &Arc<str>, error: RpcError) -> Error {
    match error {
        RpcError::Authentication(reason) => {
            Error::Authentication { node: Arc::clone(address), reason: reason.into() }
        }
        error => disconnected(address, error),
    }
}

pub(super) fn disconnected(address: &Arc<str>, reason: impl std::fmt::Display) -> Error {
    Error::Disconnected { node: Arc::clone(address), reason: reason.to_string().into() }
}
