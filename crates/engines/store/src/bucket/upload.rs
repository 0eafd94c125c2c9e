//! The upload of one object to a bucket, with a single request or in parts.
//!
//! A long upload waits for the store's [`PartLimit`], and repeats a failed part or completion for minutes instead of
//! discarding its other parts. Its first request fails like any other call, because there is nothing to lose yet and
//! the caller should learn of an outage. Other uploads neither wait nor repeat.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Attributes, MultipartId, PutPayload};
use tokio::time::Instant;

use super::client::{Api, Client};
use super::part_limit::PartLimit;
use crate::call::{Call, part_ranges};
use crate::cause::Cause;
use crate::cloud::Cloud;
use crate::store::{BoxFuture, PART_BYTES, Parts, StoreError};

/// The parts of one upload that are in memory.
const PARTS_IN_MEMORY_MAX: usize = 2;
/// How long a request is repeated after its first failure.
const REPEAT_TIME_MAX: Duration = Duration::from_secs(120);
/// The first and the longest pause before a repetition. A random share of up to a half is left out.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(16);
/// Google Cloud Storage allows one write to an object in this time, and responds to others with status 429.
const REWRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a failed upload may add to its call.
const ABORT_DEADLINE: Duration = Duration::from_secs(2);

pub(super) struct Upload<'a> {
    client: &'a Client,
    call: Call<'a>,
    path: Path,
    /// Only a long upload has it.
    limit: Option<&'a PartLimit>,
    /// Whether the store has accepted a request of this upload.
    has_begun: AtomicBool,
}

impl<'a> Upload<'a> {
    pub fn new(client: &'a Client, call: Call<'a>, path: Path, limit: Option<&'a PartLimit>) -> Self {
        Self { client, call, path, limit, has_begun: AtomicBool::new(false) }
    }

    pub async fn run(&self, size: u64, parts: &Parts<'_>, attributes: &Attributes) -> Result<(), StoreError> {
        let (api, path) = (&self.client.api, &self.path);
        if size <= PART_BYTES as u64 {
            let bytes = if size == 0 { Bytes::new() } else { self.call.read_part(parts, 0..size).await? };
            let put = || self.send_part(api.put_opts(path, bytes.clone().into(), attributes.clone().into()));
            let mut outcome = put().await;
            if outcome.as_ref().is_err_and(|cause| cause.status == Some(429)) {
                tokio::time::sleep(REWRITE_INTERVAL).await;
                outcome = put().await;
            }
            return outcome.map(drop).map_err(|cause| self.client.error(self.call, cause));
        }
        let create = api.create_multipart_opts(path, attributes.clone().into());
        let id = self.client.request(self.call, create).await?;
        // Azure needs no request to start an upload, so its first part may be the one that finds an outage.
        self.has_begun.store(self.client.cloud != Cloud::Azure, Ordering::Relaxed);
        let mut pending = PendingUpload(Some(abort(Arc::clone(api), path.clone(), id.clone())));
        let outcome = self.upload_parts(&id, size, parts).await;
        if let (Some(abort), Err(_)) = (pending.0.take(), &outcome) {
            abort.await;
        }
        outcome
    }

    async fn upload_parts(&self, id: &MultipartId, size: u64, parts: &Parts<'_>) -> Result<(), StoreError> {
        let (api, path) = (&self.client.api, &self.path);
        let reads = stream::iter(part_ranges(size)).then(|range| self.call.read_part(parts, range)).boxed();
        let uploads = reads.enumerate().map(|(index, part): (usize, Result<Bytes, StoreError>)| async move {
            let payload = PutPayload::from(part?);
            self.repeat(|| self.send_part(api.put_part(path, id, index, payload.clone()))).await
        });
        let ids: Vec<_> = uploads.buffered(PARTS_IN_MEMORY_MAX).try_collect().await?;
        self.repeat(|| self.client.attempt(api.complete_multipart(path, id, ids.clone()))).await.map(drop)
    }

    /// Runs a request that carries a part, within the limit.
    async fn send_part<T>(&self, request: BoxFuture<'_, object_store::Result<T>>) -> Result<T, Cause> {
        let Some(limit) = self.limit else { return self.client.attempt(request).await };
        let slot = limit.acquire().await;
        let outcome = self.client.attempt(request).await;
        match &outcome {
            Ok(_) => slot.succeed(),
            Err(cause) if cause.is_timeout => slot.time_out(),
            Err(_) => {}
        }
        outcome
    }

    async fn repeat<T, F: Future<Output = Result<T, Cause>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        let (mut backoff, mut first_failure) = (BACKOFF_MIN, None);
        loop {
            let cause = match attempt().await {
                Ok(response) => {
                    self.has_begun.store(true, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(cause) => cause,
            };
            // One repetition gives another part the time to show that the store works.
            let is_first_rejection = first_failure.is_none() && cause.status.is_some();
            let is_repeated = self.limit.is_some()
                && (self.has_begun.load(Ordering::Relaxed) || is_first_rejection)
                && cause.is_transient()
                && first_failure.get_or_insert_with(Instant::now).elapsed() < REPEAT_TIME_MAX;
            if !is_repeated {
                return Err(self.client.error(self.call, cause));
            }
            let percent = 50 + RandomState::new().hash_one(()) % 51;
            tokio::time::sleep(backoff * percent as u32 / 100).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }
}

/// Runs the abort of a multipart upload in the background if the caller cancels its call.
struct PendingUpload(Option<BoxFuture<'static, ()>>);

impl Drop for PendingUpload {
    fn drop(&mut self) {
        if let (Some(abort), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(abort);
        }
    }
}

/// Aborts a multipart upload. If that fails, the parts stay until a lifecycle rule of the bucket removes them.
fn abort(api: Arc<dyn Api>, path: Path, id: MultipartId) -> BoxFuture<'static, ()> {
    Box::pin(async move { drop(tokio::time::timeout(ABORT_DEADLINE, api.abort_multipart(&path, &id)).await) })
}
