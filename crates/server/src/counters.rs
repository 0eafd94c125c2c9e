//! The counters behind a node's metrics and its diagnosis. Gauges are not here: a scrape reads them from their owners.
//!
//! Counters on the produce and fetch paths are relaxed atomics that belong to one thread, connection or partition, and
//! their readers sum them. Every node has a [`Load`]. [`Counters`] exist only on a node with `http.listener`.

pub(crate) mod clients;
pub(crate) mod connection;
mod counter;
pub(crate) mod load;
pub(crate) mod requests;
pub(crate) mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_model::ErrorCode;
use parking_lot::Mutex;

pub use clients::{ClientEntry, ListedConnection};
pub use connection::{ConnectionMeter, Software, TopicMark, shortened};
pub use counter::Counter;
pub use load::Load;
pub use requests::{BUCKET_BOUNDS_US, RequestCounters, RequestKind};
pub use traffic::{Traffic, TrafficTable};

/// The use and the size of a budget or a table, in one unit.
pub type Usage = (usize, usize);

/// The counters of a node that has an HTTP listener.
#[derive(Default)]
pub struct Counters {
    pub requests: RequestCounters,
    /// The table of the node's [`Load`].
    pub traffic: Arc<TrafficTable>,
    pub isr_shrinks: Counter,
    pub isr_expands: Counter,
    /// The produced batches in which a record has failed schema validation.
    pub schema_rejections: Counter,
    /// Indexed by [`Throttled`].
    pub throttling: [Throttling; Throttled::ALL.len()],
    /// The errors of partitions in produce requests and consumer fetches, by request name and error name.
    partition_errors: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
}

/// The quota that has throttled a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttled {
    Produce,
    Fetch,
    Request,
    Mutation,
    Connection,
}

impl Throttled {
    pub const ALL: [Self; 5] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    /// Returns the quota's key in AlterClientQuotas.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }
}

/// How often one quota has throttled clients, and for how long in total.
#[derive(Default)]
pub struct Throttling {
    pub count: Counter,
    pub ms: Counter,
}

impl Counters {
    pub fn new(load: &Load) -> Self {
        Self { traffic: Arc::clone(&load.traffic), ..Self::default() }
    }

    /// Counts a throttle time, unless it is zero.
    pub fn throttled(&self, quota: Throttled, ms: i32) {
        if ms > 0 {
            self.throttling[quota as usize].count.add(1);
            self.throttling[quota as usize].ms.add(ms as u64);
        }
    }

    /// Counts the error of one partition in a produce request. `traffic` is `None` if the partition is not here.
    pub fn produce_failed(&self, error: ErrorCode, traffic: Option<&Traffic>) {
        self.count_error(RequestKind::PRODUCE, error);
        if is_failure(error) {
            traffic.unwrap_or(&self.traffic.unattributed).failed_produce_requests.add(1);
        }
    }

    /// Counts the error of one partition in a consumer's fetch. `traffic` is `None` if the partition is not here.
    pub fn fetch_failed(&self, error: ErrorCode, traffic: Option<&Traffic>) {
        self.count_error(RequestKind::CONSUMER_FETCH, error);
        if is_failure(error) {
            traffic.unwrap_or(&self.traffic.unattributed).failed_fetch_requests.add(1);
        }
    }

    fn count_error(&self, request: RequestKind, error: ErrorCode) {
        *self.partition_errors.lock().entry((request.name(), error.name())).or_default() += 1;
    }

    /// Returns the number of partition errors by request name and error name.
    pub fn partition_errors(&self) -> BTreeMap<(&'static str, &'static str), u64> {
        self.partition_errors.lock().clone()
    }
}

/// Returns whether an error is more than a sign of stale metadata or of a stale position, which clients correct.
fn is_failure(error: ErrorCode) -> bool {
    !matches!(
        error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetOutOfRange
    )
}
