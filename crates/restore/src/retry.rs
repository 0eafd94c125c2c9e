//! Repeats the reads of a restore, which a short outage of the store would otherwise end.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_store::{BoxFuture, Parts, Store, StoreError, StoreErrorKind};
use tokio::time::{Instant, sleep};

/// How long a call is repeated once the store has responded to any.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long a call is repeated before that, when a wrong endpoint is more likely than an outage.
const FIRST_TIMEOUT: Duration = Duration::from_secs(20);
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The least time between two reports, because concurrent calls fail together.
const REPORT_INTERVAL_S: u64 = 15;

type Report = dyn Fn(&StoreError, Duration) + Send + Sync;

/// A store that can only be read, and that repeats a call with a backoff while the store is unavailable.
pub struct RetryingStore {
    inner: Arc<dyn Store>,
    report: Box<Report>,
    has_responded: AtomicBool,
    created: Instant,
    /// The seconds after `created` from which the next failure is reported.
    next_report_s: AtomicU64,
}

impl RetryingStore {
    /// Wraps a store. `report` receives some of the errors, each with the time for which its call is still repeated.
    pub fn new(
        inner: Arc<dyn Store>,
        report: impl Fn(&StoreError, Duration) + Send + Sync + 'static,
    ) -> Self {
        Self {
            inner,
            report: Box::new(report),
            has_responded: AtomicBool::new(false),
            created: Instant::now(),
            next_report_s: AtomicU64::new(0),
        }
    }

    async fn repeat<'a, T>(
        &self,
        call: impl Fn() -> BoxFuture<'a, Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let (began, mut backoff) = (Instant::now(), BACKOFF_MIN);
        loop {
            let error = match call().await {
                Err(error) if error.kind == StoreErrorKind::Unavailable => error,
                result => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    return result;
                }
            };
            let timeout = if self.has_responded.load(Ordering::Relaxed) { TIMEOUT } else { FIRST_TIMEOUT };
            let left = timeout.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(error);
            }
            let now = self.created.elapsed().as_secs();
            let advance = |next| (next <= now).then_some(now + REPORT_INTERVAL_S);
            if self.next_report_s.try_update(Ordering::Relaxed, Ordering::Relaxed, advance).is_ok() {
                (self.report)(&error, left);
            }
            sleep(backoff.min(left)).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }
}

impl Store for RetryingStore {
    fn create(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        read_only("write", "the store")
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(self.repeat(move || self.inner.get(key, range.clone())))
    }

    fn put<'a>(&'a self, key: &'a str, _: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        read_only("write", key)
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        _: u64,
        _: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        read_only("write", key)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        read_only("delete", key)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        Box::pin(self.repeat(move || self.inner.list(prefix)))
    }
}

impl fmt::Debug for RetryingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RetryingStore").field(&self.inner).finish()
    }
}

fn read_only(action: &'static str, key: &str) -> BoxFuture<'static, Result<(), StoreError>> {
    let (key, cause) = (key.to_owned(), "a restore only reads the store".to_owned());
    Box::pin(std::future::ready(Err(StoreError { kind: StoreErrorKind::Denied, action, key, cause })))
}
