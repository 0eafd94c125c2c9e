//! The bytes that the core has produced for a connection, until the connection's task takes them.

use std::task::Waker;

use ottla_transport::Outgoing;

/// The first allocation after the bytes were taken. It holds a few usual responses.
const FIRST_BYTES: usize = 512;

/// The core's end of a connection.
#[derive(Default)]
pub struct Outbox {
    bytes: Vec<u8>,
    /// The bytes that the task had taken but not sent when it last checked.
    taken: usize,
    waker: Option<Waker>,
    is_closed: bool,
}

impl Outbox {
    /// Returns the buffer to append frames to, and wakes the task.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.wake();
        if self.bytes.capacity() == 0 {
            self.bytes.reserve(FIRST_BYTES);
        }
        &mut self.bytes
    }

    /// Makes the task send the remaining bytes and close the connection.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.wake();
    }

    /// Like [`Self::close`], but drops the bytes that the task has not taken.
    pub fn abort(&mut self) {
        self.bytes = Vec::new();
        self.close();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns the number of bytes that have not reached the socket.
    pub fn backlog(&self) -> usize {
        self.bytes.len() + self.taken
    }

    /// Begins a turn of the task, during which it needs no wake-up.
    pub fn begin_turn(&mut self, outgoing: &Outgoing) {
        (self.waker, self.taken) = (None, outgoing.len() as usize);
    }

    /// Hands the bytes to the task, which is woken when there are more.
    pub fn end_turn(&mut self, outgoing: &mut Outgoing, waker: &Waker) {
        if !self.bytes.is_empty() {
            outgoing.push_bytes(std::mem::take(&mut self.bytes).into());
        }
        self.taken = outgoing.len() as usize;
        self.register(waker);
    }

    /// Wakes the task at the next change.
    pub fn register(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
