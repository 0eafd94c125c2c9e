//! The counters of one client connection. Only the connection's task writes them, so they need no lock.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_model::Uuid;
use ottla_protocol::Str;
use parking_lot::Mutex;

use super::counter::Counter;

/// The number of recent topics of a connection, and of a client.
const TOPICS_MAX: usize = 8;
/// The length at which the names that a client chooses are cut off.
const NAME_BYTES_MAX: usize = 1024;

/// The counters of one connection, apart from those of other threads' connections.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct ConnectionMeter {
    bytes_in: Counter,
    bytes_out: Counter,
    requests: Counter,
    throttled_ms: Counter,
    /// The most recent first. Zero is a free slot.
    topics: [AtomicU64; TOPICS_MAX],
    is_replica: AtomicBool,
    software: Mutex<Option<Software>>,
    caller: Mutex<Option<IpAddr>>,
}

/// The name and version that a client has sent in ApiVersions (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Software {
    pub name: Str,
    pub version: Str,
}

/// A topic id folded into one word, so that a reader never sees half of it. Topic ids are random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TopicMark(u64);

/// The values of a [`ConnectionMeter`], or the sums of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
    pub throttled_ms: u64,
    /// The most recent first.
    pub topics: Vec<TopicMark>,
    pub software: Option<Software>,
}

impl ConnectionMeter {
    /// Counts a request whose frame has `bytes` after its length.
    #[inline]
    pub fn received(&self, bytes: usize) {
        self.requests.add_alone(1);
        self.bytes_in.add_alone((bytes + size_of::<i32>()) as u64);
    }

    #[inline]
    pub fn responded(&self, bytes: u64) {
        self.bytes_out.add_alone(bytes);
    }

    /// Records the verified address of the caller for which a hosted service has opened the connection.
    pub fn set_caller(&self, address: IpAddr) {
        *self.caller.lock() = Some(address);
    }

    pub fn caller(&self) -> Option<IpAddr> {
        *self.caller.lock()
    }

    pub fn throttled(&self, ms: u64) {
        self.throttled_ms.add_alone(ms);
    }

    /// Makes a topic the most recent one that the connection has written or read.
    #[inline]
    pub fn used(&self, topic_id: Uuid) {
        let TopicMark(mark) = TopicMark::of(topic_id);
        if self.topics[0].load(Ordering::Relaxed) != mark {
            self.move_to_front(mark);
        }
    }

    fn move_to_front(&self, mark: u64) {
        let mut carried = mark;
        for slot in &self.topics {
            let displaced = slot.load(Ordering::Relaxed);
            slot.store(carried, Ordering::Relaxed);
            if displaced == mark {
                return;
            }
            carried = displaced;
        }
    }

    /// Marks the connection as a follower's, which is not a client.
    #[inline]
    pub fn set_replica(&self) {
        self.is_replica.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_replica(&self) -> bool {
        self.is_replica.load(Ordering::Relaxed)
    }

    pub fn set_software(&self, software: Software) {
        *self.software.lock() = Some(software);
    }

    pub fn software(&self) -> Option<Software> {
        self.software.lock().clone()
    }

    pub(super) fn requests(&self) -> u64 {
        self.requests.get()
    }

    pub fn read(&self) -> Reading {
        self.reading(Counter::get, |slot| slot.load(Ordering::Relaxed))
    }

    /// Returns the values, and starts again at zero. Only the connection's task may call it.
    pub fn take(&self) -> Reading {
        self.reading(Counter::take, |slot| slot.swap(0, Ordering::Relaxed))
    }

    fn reading(&self, count: fn(&Counter) -> u64, mark: fn(&AtomicU64) -> u64) -> Reading {
        Reading {
            bytes_in: count(&self.bytes_in),
            bytes_out: count(&self.bytes_out),
            requests: count(&self.requests),
            throttled_ms: count(&self.throttled_ms),
            // A topic that is being moved may be seen twice.
            topics: distinct(self.topics.iter().map(mark).filter(|mark| *mark != 0).map(TopicMark)),
            software: self.software(),
        }
    }
}

impl Software {
    /// Copies the names, so that they do not retain the request's buffer.
    pub fn new(name: &str, version: &str) -> Self {
        Self { name: shortened(name), version: shortened(version) }
    }
}

impl TopicMark {
    #[inline]
    pub fn of(topic_id: Uuid) -> Self {
        let id = u128::from_le_bytes(topic_id.0);
        Self(id as u64 ^ (id >> 64) as u64)
    }
}

impl Reading {
    pub(super) fn add(&mut self, newer: Self) {
        self.bytes_in += newer.bytes_in;
        self.bytes_out += newer.bytes_out;
        self.requests += newer.requests;
        self.throttled_ms += newer.throttled_ms;
        self.topics = distinct(newer.topics.iter().chain(&self.topics).copied());
        self.software = newer.software.or(self.software.take());
    }
}

/// Returns a copy of at most [`NAME_BYTES_MAX`].
pub fn shortened(name: &str) -> Str {
    let end = (0..=NAME_BYTES_MAX.min(name.len())).rfind(|end| name.is_char_boundary(*end));
    Str::from(&name[..end.unwrap_or(0)])
}

/// Returns the first [`TOPICS_MAX`] different topics.
fn distinct(marks: impl Iterator<Item = TopicMark>) -> Vec<TopicMark> {
    let mut topics = Vec::new();
    for mark in marks {
        if topics.len() < TOPICS_MAX && !topics.contains(&mark) {
            topics.push(mark);
        }
    }
    topics
}
