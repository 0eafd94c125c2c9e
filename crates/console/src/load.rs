//! A session's readings of the brokers' counters and of their history.
//!
//! A rate needs two samples. Each meter keeps its last one, and the session's sampling keeps that recent, so no page
//! waits for a second sample, and all rates cover the same time. The samples are taken with the session's client, and
//! show only what its user may see.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin::health::Health;
use ottla_admin::load::{ClientSample, History, Reports, Top, TopSample, Totals};
use ottla_client::{Admin, Error};
use ottla_model::ErrorCode;
use tokio::time::Instant;

/// The age up to which a page shows the reading of the session's sampling. It exceeds the longest pause of that.
const SAMPLED_REUSE_MAX: Duration = Duration::from_secs(45);
/// The age up to which any other reading is reused.
const REUSE_MAX: Duration = Duration::from_millis(500);
/// The same for the history, to which a broker adds one sample a minute by default.
const HISTORY_REUSE_MAX: Duration = Duration::from_secs(30);
/// The age beyond which a sample says nothing about the present.
const AGE_MAX: Duration = Duration::from_secs(120);

/// Two successive samples. Both are the same if there is no earlier one, and rates are then unknown.
pub struct Pair<T> {
    pub earlier: Arc<T>,
    pub latest: Arc<T>,
}

pub type Reading<T> = Result<Arc<Pair<T>>, Error>;

/// The last reading of one kind.
struct Meter<T> {
    /// Lets concurrent pages share one request.
    turn: tokio::sync::Mutex<()>,
    last: parking_lot::Mutex<Option<(Instant, Reading<T>)>>,
}

impl<T> Default for Meter<T> {
    fn default() -> Self {
        Self { turn: Default::default(), last: Default::default() }
    }
}

impl<T> Meter<T> {
    fn within(&self, age: Duration) -> Option<Reading<T>> {
        self.last.lock().as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, reading)| reading.clone())
    }

    /// Returns the last reading if it is younger than `reuse_max`, and else a new one.
    async fn read(&self, reuse_max: Duration, take: impl Future<Output = Result<T, Error>>) -> Reading<T> {
        let _turn = self.turn.lock().await;
        if let Some(reading) = self.within(reuse_max) {
            return reading;
        }
        let before = self.within(AGE_MAX).and_then(Result::ok);
        let reading = take.await.map(Arc::new).map(|latest| {
            let earlier = before.map_or_else(|| latest.clone(), |before| before.latest.clone());
            Arc::new(Pair { earlier, latest })
        });
        *self.last.lock() = Some((Instant::now(), reading.clone()));
        reading
    }
}

/// The meters of one session.
#[derive(Default)]
pub struct Load {
    top: Meter<TopSample>,
    clients: Meter<ClientSample>,
    totals: Meter<Totals>,
}

impl Load {
    /// Reads the counters of the partitions from the brokers that have responded to the health check.
    pub async fn top(&self, admin: &Admin, health: &Health, timeout: Duration) -> Reading<TopSample> {
        self.top.read(self.reuse_max(&self.top), take_top(admin, health, timeout)).await
    }

    /// Reads the counters of the clients, like [`Self::top`].
    pub async fn clients(&self, admin: &Admin, health: &Health, timeout: Duration) -> Reading<ClientSample> {
        self.clients.read(self.reuse_max(&self.clients), take_clients(admin, health, timeout)).await
    }

    /// A sample of a page's own would shorten the time that the rates cover.
    fn reuse_max<T>(&self, meter: &Meter<T>) -> Duration {
        let is_read = meter.within(SAMPLED_REUSE_MAX).is_some_and(|reading| reading.is_ok());
        if is_read && self.is_sampled() { SAMPLED_REUSE_MAX } else { REUSE_MAX }
    }

    /// After a denial, or without Ottla brokers, only a page tries again.
    fn is_sampled(&self) -> bool {
        !self.top.within(Duration::MAX).is_some_and(|reading| match reading {
            Ok(pair) => is_unsupported(&pair.latest.reports),
            Err(error) => is_denied(&error),
        })
    }

    /// Returns the cluster's past load, if the brokers show it.
    pub async fn totals(&self, admin: &Admin, health: &Health, timeout: Duration) -> Option<Arc<Totals>> {
        let take =
            async { Ok(History::fetch_from(admin, &health.reachable(), None, timeout).await?.totals()) };
        let has_samples = |it: Reading<Totals>| it.is_ok_and(|it| !it.latest.rows.is_empty());
        let is_kept = self.totals.within(HISTORY_REUSE_MAX).is_some_and(has_samples);
        let reading = self.totals.read(if is_kept { HISTORY_REUSE_MAX } else { REUSE_MAX }, take).await;
        reading.ok().map(|pair| pair.latest.clone())
    }

    /// Returns the rates of the last reading, without a request.
    pub fn known(&self) -> Top {
        let pair = self.top.within(AGE_MAX).and_then(Result::ok);
        pair.map(|pair| pair.latest.since(&pair.earlier)).unwrap_or_default()
    }

    /// Takes the samples that the next page needs.
    pub async fn prepare(&self, admin: &Admin, health: &Health, timeout: Duration) {
        if self.is_sampled() {
            let top = self.top.read(REUSE_MAX, take_top(admin, health, timeout));
            // A page reports a failure.
            let _ = tokio::join!(top, self.clients.read(REUSE_MAX, take_clients(admin, health, timeout)));
        }
    }
}

async fn take_top(admin: &Admin, health: &Health, timeout: Duration) -> Result<TopSample, Error> {
    TopSample::take(admin, Arc::new(health.reachable()), timeout).await
}

async fn take_clients(admin: &Admin, health: &Health, timeout: Duration) -> Result<ClientSample, Error> {
    ClientSample::take_from(admin, &health.reachable(), timeout).await
}

/// Returns whether no broker has the private API.
pub fn is_unsupported(reports: &Reports) -> bool {
    reports.responses.is_empty() && reports.failures.is_empty() && !reports.unsupported.is_empty()
}

pub fn is_denied(error: &Error) -> bool {
    error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
}
