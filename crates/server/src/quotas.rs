//! The client quotas of a node: the limits from the metadata, and what each quota entity has used.
//!
//! All connections of an entity share one meter, on whatever thread they run. Without quotas, a request costs one
//! atomic load here. With one, it costs a search of the rules, a hash and a short lock.

mod limits;
pub(crate) mod meters;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_auth::quota::{Quota, Rate, TokenBucket, Window};
use ottla_metadata::configs::{BrokerKey, Layers};
use ottla_metadata::{ClientQuotasImage, broker_key};
use ottla_model::Monotonic;
use ottla_protocol::Str;
use ottla_runtime::clock;
use tokio::sync::{Mutex, MutexGuard};

use self::limits::Limits;
pub use self::limits::{Kind, resolve};
use self::meters::Meters;
use crate::counters::{Throttled, Usage};

/// The microseconds per second that one unit of `request_percentage` allows.
const MICROS_PER_PERCENT: f64 = 10_000.0;

/// The names by which a client's quotas are chosen. Reading a [`Str`] scans it, so that waits until a quota exists.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    user: &'a Str,
    client_id: Option<&'a Str>,
}

impl<'a> Client<'a> {
    pub fn new(user: &'a Str, client_id: Option<&'a Str>) -> Self {
        Self { user, client_id }
    }
}

/// The decision about the records of a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchGrant {
    /// Whether the records are sent. If not, the response is empty.
    pub is_granted: bool,
    pub throttle_time_ms: i32,
}

/// The quotas that a node enforces. Methods that record a use return the throttle time in milliseconds.
pub struct ClientQuotas {
    limits: ArcSwap<Limits>,
    /// One bit for each [`Kind`] that has a limit.
    kinds: AtomicU8,
    window: Window,
    mutation_window: Window,
    rates: [Meters<Rate>; 3],
    connections: Meters<Rate>,
    mutations: Meters<TokenBucket>,
    /// Held from reading a balance of mutations until it is charged, so that concurrent requests cannot each spend it.
    mutating: Mutex<()>,
}

impl ClientQuotas {
    /// Returns quotas without limits, with the windows that `layers` configure.
    pub fn new(layers: &Layers) -> Self {
        let window = |samples: BrokerKey<i32>, seconds: BrokerKey<i32>| Window {
            samples: layers.get(samples).into(),
            sample_ms: i64::from(layers.get(seconds)) * 1000,
        };
        Self {
            limits: ArcSwap::default(),
            kinds: AtomicU8::new(0),
            window: window(broker_key!("quota.window.num"), broker_key!("quota.window.size.seconds")),
            mutation_window: window(
                broker_key!("controller.quota.window.num"),
                broker_key!("controller.quota.window.size.seconds"),
            ),
            rates: Default::default(),
            connections: Meters::default(),
            mutations: Meters::default(),
            mutating: Mutex::default(),
        }
    }

    /// Replaces the limits and keeps what has been used. Blocks while it resolves the host names of `ip` entities.
    pub fn update(&self, image: &ClientQuotasImage) {
        let limits = Limits::of(image);
        let kinds = Kind::ALL.into_iter().filter(|kind| !limits.of_clients(*kind).is_empty());
        let kinds = kinds.fold(0, |bits, kind| bits | 1 << kind as u8);
        self.limits.store(Arc::new(limits));
        self.kinds.store(kinds, Ordering::Release);
    }

    /// Returns whether any client has a limit of this kind.
    pub fn limits(&self, kind: Kind) -> bool {
        self.kinds.load(Ordering::Acquire) & 1 << kind as u8 != 0
    }

    /// Returns the number of entities that a quota measures separately, and their limit.
    pub fn meter_usage(&self, quota: Throttled) -> Usage {
        match quota {
            Throttled::Produce => self.rates[Kind::Produce as usize].usage(),
            Throttled::Fetch => self.rates[Kind::Fetch as usize].usage(),
            Throttled::Request => self.rates[Kind::Request as usize].usage(),
            Throttled::Mutation => self.mutations.usage(),
            Throttled::Connection => self.connections.usage(),
        }
    }

    #[inline]
    fn find<'a>(&self, kind: Kind, client: Client<'a>) -> Option<Quota<'a>> {
        self.limits(kind).then(|| self.look_up(kind, client))?
    }

    #[inline(never)]
    fn look_up<'a>(&self, kind: Kind, client: Client<'a>) -> Option<Quota<'a>> {
        self.limits.load().of_clients(kind).find(client.user, client.client_id.map_or("", Str::as_str))
    }

    /// Calls `measure` with the client's rate, its limit and the time, if the client has a quota of this kind.
    fn with_rate<T>(
        &self,
        kind: Kind,
        client: Client<'_>,
        measure: impl FnOnce(&mut Rate, f64, Monotonic) -> T,
    ) -> Option<T> {
        let Quota { limit, user, client_id } = self.find(kind, client)?;
        let now = clock::steady();
        let rates = &self.rates[kind as usize];
        Some(rates.with((user, client_id), self.window, now, |rate| measure(rate, limit, now)))
    }

    /// Records the bytes of a produce request.
    pub fn record_produce(&self, client: Client<'_>, bytes: usize) -> i32 {
        self.record_bytes(Kind::Produce, client, bytes)
    }

    /// Records the bytes of a fetch response that is sent even if it exceeds the quota.
    pub fn charge_fetch(&self, client: Client<'_>, bytes: usize) -> i32 {
        self.record_bytes(Kind::Fetch, client, bytes)
    }

    #[inline]
    fn record_bytes(&self, kind: Kind, client: Client<'_>, bytes: usize) -> i32 {
        let record = |rate: &mut Rate, limit, now| {
            rate.record(bytes as u64, self.window, now);
            rate.delay_ms(0, limit, self.window, now)
        };
        self.with_rate(kind, client, record).unwrap_or(0)
    }

    /// Returns the most bytes that the client can fetch at once without being throttled.
    pub fn fetch_bytes_max(&self, client: Client<'_>) -> u64 {
        self.find(Kind::Fetch, client).map_or(u64::MAX, |quota| self.window.burst(quota.limit) as u64)
    }

    /// Records the bytes of a fetch response if the quota allows them.
    ///
    /// After an idle window it allows any amount. Otherwise a batch that is larger than a window's worth of the quota
    /// could never be fetched.
    pub fn record_fetch(&self, client: Client<'_>, bytes: u64) -> FetchGrant {
        let record = |rate: &mut Rate, limit, now| {
            let throttle_time_ms = rate.delay_ms(bytes, limit, self.window, now);
            let is_granted = throttle_time_ms == 0 || rate.is_idle(self.window, now);
            if is_granted {
                rate.record(bytes, self.window, now);
            }
            FetchGrant { is_granted, throttle_time_ms }
        };
        self.with_rate(Kind::Fetch, client, record)
            .unwrap_or(FetchGrant { is_granted: true, throttle_time_ms: 0 })
    }

    /// Records the thread time of a request. The throttle time is at most one sample.
    pub fn record_request(&self, client: Client<'_>, time: Duration) -> i32 {
        let record = |rate: &mut Rate, limit: f64, now| {
            rate.record(time.as_nanos().div_ceil(1000) as u64, self.window, now);
            self.at_most_one_sample(rate.delay_ms(0, limit * MICROS_PER_PERCENT, self.window, now))
        };
        self.with_rate(Kind::Request, client, record).unwrap_or(0)
    }

    /// Records a new connection if the address's `connection_creation_rate` allows it. Otherwise returns how long the
    /// connection is held before it is closed.
    pub fn record_connection(&self, address: IpAddr) -> Result<(), Duration> {
        let address = address.to_canonical();
        let Some(limit) = self.limits.load().of_address(address) else { return Ok(()) };
        let now = clock::steady();
        self.connections.with(address, self.window, now, |rate| {
            match rate.delay_ms(1, limit, self.window, now) {
                0 => {
                    rate.record(1, self.window, now);
                    Ok(())
                }
                delay_ms => Err(Duration::from_millis(self.at_most_one_sample(delay_ms) as u64)),
            }
        })
    }

    fn at_most_one_sample(&self, delay_ms: i32) -> i32 {
        delay_ms.min(self.window.sample_ms.try_into().unwrap_or(i32::MAX))
    }

    /// Returns the client's controller mutation quota, if it has one, once no other request is using such a quota.
    pub async fn mutations<'a>(&'a self, client: Client<'a>) -> Option<MutationQuota<'a>> {
        let quota = self.find(Kind::Mutation, client)?;
        Some(MutationQuota { quotas: self, quota, _turn: self.mutating.lock().await })
    }
}

/// A client's token bucket of partition creations and deletions.
pub struct MutationQuota<'a> {
    quotas: &'a ClientQuotas,
    quota: Quota<'a>,
    _turn: MutexGuard<'a, ()>,
}

impl MutationQuota<'_> {
    /// Takes this many tokens, and returns the balance.
    pub fn take(&self, mutations: f64) -> f64 {
        let Quota { limit, user, client_id } = self.quota;
        let (window, now) = (self.quotas.mutation_window, clock::steady());
        self.quotas
            .mutations
            .with((user, client_id), window, now, |bucket| bucket.take(mutations, limit, window, now))
    }

    /// Returns the milliseconds until a bucket with this balance is no longer overdrawn.
    pub fn throttle_time_ms(&self, balance: f64) -> i32 {
        (-balance / self.quota.limit * 1000.0).round().max(0.0) as i32
    }
}
