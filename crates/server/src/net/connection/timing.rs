//! The metrics stage of a connection: counts its requests with their durations.

use ottla_protocol::{ApiKey, RequestKey};
use tokio::time::Instant;

use crate::counters::{Counters, RequestCounters, RequestKind};

/// Reads the clock only on a node that has metrics.
#[derive(Clone, Copy)]
pub struct Timing<'a>(Option<&'a RequestCounters>);

impl<'a> Timing<'a> {
    pub fn new(counters: Option<&'a Counters>) -> Self {
        Self(counters.map(|counters| &counters.requests))
    }

    pub fn now(self) -> Option<Instant> {
        self.0.map(|_| Instant::now())
    }

    /// Counts a pipelined produce request. Those that complete together share `now`.
    pub fn produced(self, version: i16, read_at: Option<Instant>, now: &mut Option<Instant>) {
        if let Some((requests, read_at)) = self.0.zip(read_at) {
            requests.record(RequestKind::PRODUCE, version, *now.get_or_insert_with(Instant::now) - read_at);
        }
    }

    /// Counts any other request.
    pub fn handled(self, (key, version): (RequestKey, i16), is_from_replica: bool, read_at: Option<Instant>) {
        if let Some((requests, read_at)) = self.0.zip(read_at) {
            let is_replica_fetch = key == ApiKey::Fetch && is_from_replica;
            let kind = if is_replica_fetch { RequestKind::REPLICA_FETCH } else { RequestKind::of(key) };
            requests.record(kind, version, read_at.elapsed());
        }
    }
}
