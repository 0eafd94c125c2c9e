//! The number and the duration of requests, by API.
//!
//! Each thread writes to one of several stripes, so network threads do not share cache lines. A stripe allocates the
//! counters of an API at its first request.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ottla_protocol::{ApiKey, RequestKey};

/// The upper bounds of the duration buckets in microseconds. A last bucket has no bound.
pub const BUCKET_BOUNDS_US: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];
pub const BUCKETS: usize = BUCKET_BOUNDS_US.len() + 1;
/// More than the highest version of any API.
pub const VERSIONS: usize = 24;
const KINDS: usize = RequestKey::COUNT + 1;
/// Threads beyond this number share stripes.
const STRIPES: usize = 64;

static NEXT_STRIPE: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static STRIPE: usize = NEXT_STRIPE.fetch_add(1, Ordering::Relaxed) % STRIPES;
}

/// An API, with the fetches of consumers and of replicas apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestKind(usize);

impl RequestKind {
    pub const PRODUCE: Self = Self(ApiKey::Produce as usize);
    pub const CONSUMER_FETCH: Self = Self(ApiKey::Fetch as usize);
    pub const REPLICA_FETCH: Self = Self(RequestKey::COUNT);

    pub fn of(key: RequestKey) -> Self {
        Self(key.index())
    }

    /// Returns the name in Apache Kafka's request metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::CONSUMER_FETCH => "FetchConsumer",
            Self::REPLICA_FETCH => "FetchFollower",
            Self(index) => RequestKey::all().nth(index).expect("invariant: every other kind is a key").name(),
        }
    }
}

/// The requests of a node.
pub struct RequestCounters {
    stripes: [OnceLock<Box<Stripe>>; STRIPES],
}

type Stripe = [OnceLock<Box<OfKind>>; KINDS];

#[derive(Default)]
#[repr(align(128))]
struct OfKind {
    sum_us: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
    versions: [AtomicU64; VERSIONS],
}

/// The sums over all threads for one kind of request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RequestTotals {
    pub sum_us: u64,
    /// The requests in each bucket, without those of lower buckets.
    pub buckets: [u64; BUCKETS],
    /// The requests of each version.
    pub versions: [u64; VERSIONS],
}

impl Default for RequestCounters {
    fn default() -> Self {
        Self { stripes: [const { OnceLock::new() }; STRIPES] }
    }
}

impl RequestCounters {
    /// Counts a completed request. Only ApiVersions completes in an unknown version, and counts as version 0 then.
    pub fn record(&self, kind: RequestKind, version: i16, duration: Duration) {
        let stripe = &self.stripes[STRIPE.with(|stripe| *stripe)];
        let stripe = stripe.get_or_init(|| Box::new([const { OnceLock::new() }; KINDS]));
        let counters = stripe[kind.0].get_or_init(Box::default);
        let us = duration.as_micros() as u64;
        let bucket = BUCKET_BOUNDS_US.iter().position(|bound| us <= *bound).unwrap_or(BUCKETS - 1);
        counters.sum_us.fetch_add(us, Ordering::Relaxed);
        counters.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        counters
            .versions
            .get(version as usize)
            .unwrap_or(&counters.versions[0])
            .fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the totals of each kind of request that has occurred.
    pub fn totals(&self) -> Vec<(RequestKind, RequestTotals)> {
        let of_kind = |kind: usize| {
            let mut totals = None;
            for counters in self.stripes.iter().filter_map(|stripe| stripe.get()?[kind].get()) {
                let RequestTotals { sum_us, buckets, versions } = totals.get_or_insert_default();
                let sums = [sum_us].into_iter().chain(buckets).chain(versions);
                let parts = [&counters.sum_us].into_iter().chain(&counters.buckets).chain(&counters.versions);
                sums.zip(parts).for_each(|(sum, part)| *sum += part.load(Ordering::Relaxed));
            }
            Some((RequestKind(kind), totals?))
        };
        (0..KINDS).filter_map(of_kind).collect()
    }
}
