//! Charges the responses that a connection has queued and not yet sent, and gives up on a client that does not read
//! them while the node is short of memory.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_timers::Timer;
use ottla_transport::{Budget, Charge, Connection};
use thiserror::Error;
use tokio::time::{Instant, Sleep, sleep};

use crate::api::EncodedResponse;

/// Responses up to this size in total are not charged. The socket usually accepts them at once.
const UNCHARGED_BYTES: usize = 64 * 1024;
/// The amount of response data at which the connection stops reading requests until the client has caught up.
const UNSENT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// While the budget is exhausted, a client must read one part in this many of its unsent bytes per interval.
const PROGRESS_PART: u64 = 32;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The error that closes the connection of a client that does not read.
#[derive(Debug, Error)]
#[error(
    "it has not read {unsent} bytes of responses, and all unsent responses exceed the limit of {limit} bytes"
)]
pub struct NotReading {
    unsent: u64,
    limit: u64,
}

/// The memory of one connection's responses.
pub struct Unsent {
    /// The memory of the responses that were queued since the send queue was last empty. A response is freed only when
    /// all of it has been sent.
    bytes: usize,
    charge: Charge,
    /// Created when a charged response first has to wait.
    progress_check: Option<Pin<Box<Sleep>>>,
    /// The bytes sent since the last progress check, if these responses have had one.
    sent_since_check: Option<u64>,
}

impl Unsent {
    pub fn new(budget: &Arc<Budget>) -> Self {
        Self { bytes: 0, charge: budget.empty_charge(), progress_check: None, sent_since_check: None }
    }

    pub fn queue(&mut self, connection: &mut Connection, response: EncodedResponse) {
        self.bytes += response.memory_bytes();
        if self.bytes > UNCHARGED_BYTES {
            self.charge.grow_to(self.bytes);
        }
        response.append_to(connection.outgoing());
    }

    /// Returns whether the connection may handle another request.
    pub fn has_room(&self, connection: &mut Connection) -> bool {
        let fits = self.bytes <= UNCHARGED_BYTES
            || (self.bytes < UNSENT_BYTES_MAX && !self.charge.budget().is_exhausted());
        fits && connection.outgoing().len() < UNSENT_BYTES_MAX as u64
    }

    /// Sends as much as the socket accepts. Ready when everything is sent, or with [`NotReading`] in an error of the
    /// kind `TimedOut`.
    pub fn poll_send(&mut self, connection: &mut Connection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let before = connection.outgoing().len();
        if let Poll::Ready(result) = connection.poll_flush(cx) {
            if result.is_ok() {
                (self.bytes, self.sent_since_check) = (0, None);
                self.charge.release();
            }
            return Poll::Ready(result);
        }
        if self.bytes <= UNCHARGED_BYTES {
            return Poll::Pending;
        }
        let unsent = connection.outgoing().len();
        self.sent_since_check = self.sent_since_check.map(|sent| sent + before - unsent);
        let check = self.progress_check.get_or_insert_with(|| Box::pin(sleep(Duration::ZERO)));
        while check.as_mut().poll(cx).is_ready() {
            let is_slow = self.sent_since_check.replace(0).is_some_and(|sent| sent <= unsent / PROGRESS_PART);
            let budget = self.charge.budget();
            if is_slow && budget.is_exhausted() {
                let error = NotReading { unsent, limit: budget.capacity_bytes() };
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, error)));
            }
            check.as_mut().reset(Instant::now() + Timer::ResponseProgress.or(PROGRESS_INTERVAL));
        }
        Poll::Pending
    }
}
