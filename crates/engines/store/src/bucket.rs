//! A bucket of S3, Google Cloud Storage or Azure, through the `object_store` crate.
//!
//! Every request has a deadline that includes its retries and the request for credentials. Retries are few, because
//! the caller backs off and repeats the call. An object is missing only if the store says so with its error code: a
//! bare 404 may come from a wrong endpoint, and must not pass for lost data.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, BackoffConfig, GetOptions, MultipartId, ObjectStore, ObjectStoreExt, RetryConfig,
};

use crate::call::{Call, part_ranges, parts_of};
use crate::cause::{self, Cause};
use crate::cloud::Cloud;
use crate::location::{Bucket, parse_key};
use crate::store::{BoxFuture, PART_BYTES, Parts, Store, StoreError, StoreErrorKind};

/// The time for one request, or for one part of a download.
const DEADLINE: Duration = Duration::from_secs(30);
/// The time that a failed upload may add to its call.
const ABORT_DEADLINE: Duration = Duration::from_secs(2);
const PARTS_IN_FLIGHT: usize = 2;

const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_millis(500),
        base: 2.0,
    },
    max_retries: 2,
    retry_timeout: Duration::from_secs(15),
};

trait Client: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Client for T {}

pub(crate) struct BucketStore {
    cloud: Cloud,
    client: Arc<dyn Client>,
    /// Those of every new object.
    attributes: Attributes,
}

impl BucketStore {
    /// Builds the client from the bucket's options and the environment's `variables`.
    pub fn open(bucket: &Bucket, variables: BTreeMap<String, String>) -> Result<Self, String> {
        let options = bucket.resolve(&variables)?;
        let client = build(bucket.cloud, &options).map_err(|error| cause::of_options(&error, &options))?;
        let class = bucket.storage_class.iter().map(|class| (Attribute::StorageClass, class.clone()));
        Ok(Self { cloud: bucket.cloud, client, attributes: class.collect() })
    }

    async fn read(&self, call: Call<'_>, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = path_of(call)?;
        if let Some(range) = &range {
            call.check_range(range, u64::MAX)?;
        }
        let mut deadline = tokio::time::Instant::now() + DEADLINE;
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let get = async {
            match self.client.get_opts(&path, options).await {
                Ok(response) => Ok((response.meta.size, Ok(response))),
                // For a range that starts at the object's end, some servers send no 416, but a response that the
                // client rejects.
                Err(error) if range.is_some() && !Cause::of(&error).is_of_request => {
                    Ok((self.client.head(&path).await?.size, Err(error)))
                }
                Err(error) => Err(error),
            }
        };
        let (object_size, response) = request(call, get).await?;
        if let Some(range) = &range {
            call.check_range(range, object_size)?;
        }
        let response = response.map_err(|error| call.unavailable(Cause::of(&error).text))?;
        let size = response.range.end - response.range.start;
        // The store announces the size, so only one part of it is allocated on trust.
        let mut bytes = Vec::with_capacity(size.min(PART_BYTES as u64) as usize);
        let mut pieces = response.into_stream();
        while let Some(piece) = request_until(call, deadline, pieces.try_next()).await? {
            let parts_before = bytes.len() / PART_BYTES;
            bytes.extend_from_slice(&piece);
            if bytes.len() as u64 > size {
                break;
            } else if bytes.len() / PART_BYTES > parts_before {
                deadline = tokio::time::Instant::now() + DEADLINE;
            }
        }
        if bytes.len() as u64 != size {
            return Err(
                call.unavailable(format_args!("the store announced {size} bytes and sent {}", bytes.len()))
            );
        }
        Ok(bytes.into())
    }

    async fn write(&self, call: Call<'_>, size: u64, parts: &Parts<'_>) -> Result<(), StoreError> {
        let path = path_of(call)?;
        if size <= PART_BYTES as u64 {
            let bytes = if size == 0 { Bytes::new() } else { call.read_part(parts, 0..size).await? };
            let put = self.client.put_opts(&path, bytes.into(), self.attributes.clone().into());
            return request(call, put).await.map(drop);
        }
        let id =
            request(call, self.client.create_multipart_opts(&path, self.attributes.clone().into())).await?;
        let mut pending = PendingUpload(Some(abort(Arc::clone(&self.client), path.clone(), id.clone())));
        let outcome = self.upload_parts(call, &path, &id, size, parts).await;
        if let (Some(abort), Err(_)) = (pending.0.take(), &outcome) {
            abort.await;
        }
        outcome
    }

    async fn upload_parts(
        &self,
        call: Call<'_>,
        path: &Path,
        upload: &MultipartId,
        size: u64,
        parts: &Parts<'_>,
    ) -> Result<(), StoreError> {
        let reads = stream::iter(part_ranges(size)).then(|range| call.read_part(parts, range)).boxed();
        let uploads = reads.enumerate().map(|(index, part): (usize, Result<Bytes, StoreError>)| async move {
            request(call, self.client.put_part(path, upload, index, part?.into())).await
        });
        let ids = uploads.buffered(PARTS_IN_FLIGHT).try_collect().await?;
        request(call, self.client.complete_multipart(path, upload, ids)).await.map(drop)
    }

    async fn remove(&self, call: Call<'_>) -> Result<(), StoreError> {
        let path = path_of(call)?;
        let delete = async {
            match self.client.delete(&path).await {
                // Azure's 404 does not say whether the blob or the container is missing. That of a read does.
                Err(error @ object_store::Error::NotFound { .. }) if Cause::of(&error).code.is_none() => {
                    self.client.get_opts(&path, GetOptions::default()).await.and(Err(error))
                }
                outcome => outcome,
            }
        };
        match request(call, delete).await {
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(()),
            outcome => outcome,
        }
    }

    async fn list_pages(&self, call: Call<'_>) -> Result<Vec<(String, u64)>, StoreError> {
        let prefix = match self.cloud {
            // The client of Azure drops the object whose key equals the prefix.
            Cloud::Azure => call.key.strip_suffix(|last| last != '/').unwrap_or(call.key),
            Cloud::S3 | Cloud::Gcs => call.key,
        };
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        let (mut objects, mut page_token) = (Vec::new(), None);
        loop {
            let options = PaginatedListOptions { page_token: page_token.clone(), ..Default::default() };
            let page = request(call, self.client.list_paginated(prefix, options)).await?;
            objects.extend(page.result.objects.into_iter().map(|it| (String::from(it.location), it.size)));
            match page.page_token.filter(|token| !token.is_empty()) {
                None => break,
                next if next == page_token => {
                    return Err(call.unavailable("the store repeats a page of the list"));
                }
                next => page_token = next,
            }
        }
        objects.retain(|(key, _)| key.starts_with(call.key));
        // Not every store lists in order.
        objects.sort_unstable();
        Ok(objects)
    }
}

impl Store for BucketStore {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(self.read(Call::read(key), range))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let size = bytes.len() as u64;
            self.write(Call::write(key), size, &parts_of(bytes)).await
        })
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.write(Call::write(key), size, parts))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.remove(Call::delete(key)))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        Box::pin(self.list_pages(Call::list(prefix)))
    }
}

impl fmt::Debug for BucketStore {
    /// Omits the client, whose `Debug` shows its options.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketStore").finish_non_exhaustive()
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
fn abort(client: Arc<dyn Client>, path: Path, id: MultipartId) -> BoxFuture<'static, ()> {
    Box::pin(
        async move { drop(tokio::time::timeout(ABORT_DEADLINE, client.abort_multipart(&path, &id)).await) },
    )
}

fn build(cloud: Cloud, options: &BTreeMap<String, String>) -> object_store::Result<Arc<dyn Client>> {
    fn configure<B, K: FromStr<Err = object_store::Error>>(
        builder: B,
        set: fn(B, K, String) -> B,
        options: &BTreeMap<String, String>,
    ) -> object_store::Result<B> {
        options
            .iter()
            .try_fold(builder, |builder, (key, value)| Ok(set(builder, key.parse()?, value.clone())))
    }
    Ok(match cloud {
        Cloud::S3 => {
            let builder = configure(AmazonS3Builder::new(), AmazonS3Builder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).build()?)
        }
        Cloud::Gcs => {
            let builder =
                configure(GoogleCloudStorageBuilder::new(), GoogleCloudStorageBuilder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).build()?)
        }
        Cloud::Azure => {
            let builder =
                configure(MicrosoftAzureBuilder::new(), MicrosoftAzureBuilder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).build()?)
        }
    })
}

fn path_of(call: Call<'_>) -> Result<Path, StoreError> {
    parse_key(call.key).map_err(|cause| call.unavailable(cause))
}

async fn request<T>(
    call: Call<'_>,
    future: impl Future<Output = object_store::Result<T>>,
) -> Result<T, StoreError> {
    request_until(call, tokio::time::Instant::now() + DEADLINE, future).await
}

async fn request_until<T>(
    call: Call<'_>,
    deadline: tokio::time::Instant,
    future: impl Future<Output = object_store::Result<T>>,
) -> Result<T, StoreError> {
    let outcome = tokio::time::timeout_at(deadline, future).await;
    let outcome =
        outcome.map_err(|_| call.unavailable(format_args!("the request timed out after {DEADLINE:?}")))?;
    outcome.map_err(|error| {
        let cause = Cause::of(&error);
        match (call.action, cause.status, cause.code.as_deref()) {
            ("read" | "delete", Some(404), Some("NoSuchKey" | "BlobNotFound")) => call.no_object(),
            ("read", Some(416), _) => {
                call.error(StoreErrorKind::Missing, "the object ends before the range starts")
            }
            _ if cause.is_denial() => call.error(StoreErrorKind::Denied, cause.text),
            _ => call.unavailable(cause.text),
        }
    })
}
