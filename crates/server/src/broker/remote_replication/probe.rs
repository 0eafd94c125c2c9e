//! Ends the bypass of the store once the store keeps up with the broker's load.
//!
//! A small object shows that the store works. A trial then uploads as many bytes as the producers append, while their
//! records are still sent directly, so no producer waits for a store that is too slow. If an upload fails soon after
//! the bypass has ended, the next pause and the next trial are twice as long.
//!
//! The trial's objects are zeros. Uploading the real records would need a second kind of claim, and reads of the log.
//!
//! All times are multiples of [`step`], which is one second with the default configs.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_replication::DirectCause;
use ottla_runtime::log_limit::LogLimit;
use ottla_timers::Timer;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::led::LedPartitions;
use super::object::put;
use super::settings::Settings;
use super::shared::{Shared, UPLOADS_MAX};

/// The longest wait for the small object. With the pause before it, the store is tried every 10 s.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(9);
/// The pause after a trial that has failed, which leaves a slow link to the tier.
const FAILED_TRIAL_STEPS: u32 = 5;
/// An outage is a relapse if it begins less than this long after the previous one has ended.
const RELAPSE_STEPS: u32 = 300;
const DOUBLINGS_MAX: u32 = 5;
/// How often outages are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Logs the outages and ends them, until the broker shuts down.
pub async fn run(shared: Arc<Shared>, led: Arc<LedPartitions>) {
    let (warnings, mut backoff) = (LogLimit::new(LOG_INTERVAL), Backoff::default());
    while shared.bypassed().await == DirectCause::StoreUnavailable {
        backoff.begin_outage(step(&shared.settings()));
        let (mut load, mut pause_steps, mut is_logged) = (Load::new(&led), backoff.pause_steps(), false);
        while led.count() > 0 && !shared.is_store_available() {
            let settings = shared.settings();
            if warnings.is_due(()) {
                is_logged = true;
                warn!(
                    timeout_ms = settings.timeout.as_millis() as u64,
                    "remote replication sends all records directly, because an upload to the object store failed or \
                     took longer than remote.replication.timeout.ms"
                );
            }
            sleep(step(&settings) * pause_steps).await;
            if !takes_small_object(&shared).await {
                pause_steps = 1;
            } else if !keeps_up(&shared, &mut load, backoff.trial_steps()).await {
                pause_steps = FAILED_TRIAL_STEPS;
            } else {
                if is_logged {
                    info!("remote replication uploads to the object store again");
                }
                break;
            }
        }
        backoff.end_outage();
        shared.set_bypass(None);
    }
}

/// Returns the unit of the pauses and trials. With a shorter timeout, a store that falls behind shows sooner.
fn step(settings: &Settings) -> Duration {
    Timer::StoreTrialStep.or((settings.timeout / 3).clamp(Duration::from_millis(10), Duration::from_secs(1)))
}

/// Returns whether the store takes an object of the minimum size as fast as an upload needs it.
async fn takes_small_object(shared: &Shared) -> bool {
    let settings = shared.settings();
    let object = vec![0; settings.object_bytes_min.clamp(1, 1 << 20)].into();
    upload(shared, object, settings.upload_timeout(settings.interval).min(PROBE_TIMEOUT_MAX)).await
}

/// Tests whether the store keeps up with the producers, by uploading objects of zeros for `steps` times the duration of
/// `step`. Returns whether all uploads have succeeded in time.
///
/// Each interval uploads as many bytes as the producers appended during it, but at least the mean per interval since
/// the previous trial. Without that minimum, a trial between two bursts would pass without any load.
async fn keeps_up(shared: &Shared, load: &mut Load<'_>, steps: u32) -> bool {
    let settings = shared.settings();
    let interval = settings.interval.clamp(Duration::from_millis(10), step(&settings));
    let (limit, began) = (settings.upload_timeout(interval), Instant::now());
    let (bytes_min, mut uploads) = (load.take_mean(interval), FuturesUnordered::new());
    let zeros = Bytes::from(vec![0; settings.object_bytes_max]);
    for index in 1..=(step(&settings) * steps).div_duration_f64(interval).ceil() as u32 {
        let mut end = pin!(sleep_until(began + interval * index));
        loop {
            tokio::select! {
                biased;
                Some(is_in_time) = uploads.next() => if is_in_time { continue } else { return false },
                () = &mut end => break,
            }
        }
        for size in object_sizes(load.take().max(bytes_min), &settings) {
            uploads.push(upload(shared, zeros.slice(..size), limit));
        }
    }
    uploads.all(std::future::ready).await
}

/// Returns the sizes of the objects for an interval with `bytes`, but of no more than can be in flight.
fn object_sizes(bytes: usize, settings: &Settings) -> impl Iterator<Item = usize> {
    let (bytes, size) =
        (if bytes < settings.object_bytes_min { 0 } else { bytes }, settings.object_bytes_max.max(1));
    (0..bytes).step_by(size).map(move |start| size.min(bytes - start)).take(UPLOADS_MAX)
}

/// Uploads an object within the limits of real uploads, and returns whether that has succeeded in time.
async fn upload(shared: &Shared, object: Bytes, limit: Duration) -> bool {
    let write = async {
        let _permits = shared.admit_upload(object.len()).await;
        put(shared, object).await
    };
    matches!(timeout(limit, write).await, Ok(Some(_)))
}

/// Measures the appends to the led partitions.
struct Load<'a> {
    led: &'a LedPartitions,
    /// The total at the previous measurement, and its time.
    bytes: u64,
    time: Instant,
}

impl<'a> Load<'a> {
    fn new(led: &'a LedPartitions) -> Self {
        Self { led, bytes: led.appended_bytes(), time: Instant::now() }
    }

    /// Returns the bytes since the previous measurement.
    fn take(&mut self) -> usize {
        let before = std::mem::replace(self, Self::new(self.led));
        (self.bytes - before.bytes) as usize
    }

    /// Returns the mean bytes per `interval` since the previous measurement.
    fn take_mean(&mut self, interval: Duration) -> usize {
        let intervals = self.time.elapsed().div_duration_f64(interval).max(1.0);
        (self.take() as f64 / intervals) as usize
    }
}

/// The lengths of the first pause and of the trials of an outage.
#[derive(Default)]
pub struct Backoff {
    /// The relapses in a row, up to [`DOUBLINGS_MAX`].
    doublings: u32,
    /// When the previous outage has ended.
    recovered: Option<Instant>,
}

impl Backoff {
    pub fn begin_outage(&mut self, step: Duration) {
        let is_relapse = self.recovered.is_some_and(|time| time.elapsed() < step * RELAPSE_STEPS);
        self.doublings = if is_relapse { DOUBLINGS_MAX.min(self.doublings + 1) } else { 0 };
    }

    pub fn end_outage(&mut self) {
        self.recovered = Some(Instant::now());
    }

    pub fn pause_steps(&self) -> u32 {
        1 << self.doublings
    }

    pub fn trial_steps(&self) -> u32 {
        2 << self.doublings
    }
}
