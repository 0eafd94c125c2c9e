//! The throttle stage of a connection: charges its requests to their quotas, and mutes it while a quota is exceeded.
//!
//! As in Apache Kafka, the response goes out at once with the throttle time, and no further request is read for that
//! long. That also slows a client that ignores the field or gets no responses.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::time::Duration;

use ottla_protocol::{ApiKey, RequestKey};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::EncodedResponse;
use crate::counters::{ConnectionMeter, Counters, Throttled};
use crate::quotas::{Client, ClientQuotas, Kind};

/// The time that threads have spent on one connection: receiving, decrypting, handling and sending, but not waiting.
#[derive(Default)]
pub struct Stopwatch(Mutex<Lap>);

#[derive(Default)]
struct Lap {
    running_since: Option<Instant>,
    elapsed: Duration,
}

impl Stopwatch {
    /// Runs the task of a connection. The watch runs during each poll, if any client has a `request_percentage`.
    pub async fn time<T>(&self, quotas: &ClientQuotas, mut task: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|cx| {
            if !quotas.limits(Kind::Request) {
                return task.as_mut().poll(cx);
            }
            self.0.lock().running_since = Some(Instant::now());
            let polled = task.as_mut().poll(cx);
            let mut lap = self.0.lock();
            if let Some(since) = lap.running_since.take() {
                lap.elapsed += since.elapsed();
            }
            polled
        })
        .await
    }

    /// Returns the time since the previous call.
    fn lap(&self) -> Duration {
        let (mut lap, now) = (self.0.lock(), Instant::now());
        let running =
            lap.running_since.as_mut().map_or(Duration::ZERO, |since| now - mem::replace(since, now));
        mem::take(&mut lap.elapsed) + running
    }
}

/// The quota state of one connection.
pub struct Throttle<'a> {
    quotas: &'a ClientQuotas,
    counters: Option<&'a Counters>,
    meter: &'a ConnectionMeter,
    stopwatch: &'a Stopwatch,
    muted_until: Option<Instant>,
}

impl<'a> Throttle<'a> {
    pub fn new(
        quotas: &'a ClientQuotas,
        counters: Option<&'a Counters>,
        meter: &'a ConnectionMeter,
        stopwatch: &'a Stopwatch,
    ) -> Self {
        Self { quotas, counters, meter, stopwatch, muted_until: None }
    }

    /// Returns the time until which no request may be read.
    pub fn muted_until(&self) -> Option<Instant> {
        self.muted_until
    }

    /// Ends the mute if its time is over, and returns whether it did.
    pub fn unmute_if_due(&mut self) -> bool {
        self.muted_until.take_if(|until| *until <= Instant::now()).is_some()
    }

    /// Returns whether any client has a `request_percentage`.
    pub fn measures_time(&self) -> bool {
        self.quotas.limits(Kind::Request)
    }

    /// Discards the time of a request from another node.
    pub fn exempt(&self) {
        if self.measures_time() {
            self.stopwatch.lap();
        }
    }

    /// Charges a pipelined produce request as soon as it has started, and returns its throttle time.
    pub fn produce(&mut self, client: Client<'_>, bytes: usize) -> i32 {
        let of_bytes = self.counted(Throttled::Produce, self.quotas.record_produce(client, bytes));
        self.mute(of_bytes.max(self.charge_time(client)))
    }

    /// Charges any other request of `bytes` bytes, and puts the throttle time into its response.
    pub fn respond(
        &mut self,
        client: Client<'_>,
        (key, version): (RequestKey, i16),
        bytes: usize,
        response: &mut EncodedResponse,
    ) {
        let own = match key.kafka() {
            Some(ApiKey::Produce) => self.produce(client, bytes),
            _ => self.charge_time(client),
        };
        // The handlers of these APIs apply a quota themselves, possibly on the controller.
        let of_handler = match key.kafka() {
            Some(ApiKey::Fetch | ApiKey::ShareFetch) if !self.quotas.limits(Kind::Fetch) => 0,
            Some(ApiKey::Fetch | ApiKey::ShareFetch) => {
                self.counted(Throttled::Fetch, response.leading_throttle_time_ms(key, version))
            }
            Some(ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics) => {
                self.counted(Throttled::Mutation, response.leading_throttle_time_ms(key, version))
            }
            _ => 0,
        };
        if own > of_handler {
            response.set_throttle_time_ms(key, version, own);
        }
        self.mute(own.max(of_handler));
    }

    fn charge_time(&self, client: Client<'_>) -> i32 {
        match self.measures_time() {
            true => {
                self.counted(Throttled::Request, self.quotas.record_request(client, self.stopwatch.lap()))
            }
            false => 0,
        }
    }

    /// Counts a throttle time for the metrics, and returns it.
    fn counted(&self, quota: Throttled, ms: i32) -> i32 {
        self.counters.inspect(|counters| counters.throttled(quota, ms));
        ms
    }

    fn mute(&mut self, ms: i32) -> i32 {
        if ms > 0 {
            self.meter.throttled(ms as u64);
            self.muted_until = Some(Instant::now() + Duration::from_millis(ms as u64));
        }
        ms
    }
}
