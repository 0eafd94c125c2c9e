//! The client of `object_store` for one bucket, and the timeout and the errors of its requests.
//!
//! A request includes its retries and the request for credentials. Retries are few, because the caller backs off and
//! repeats the call. An object is missing only if the store says so with its error code: a bare 404 may come from a
//! wrong endpoint, and must not pass for lost data.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use super::checksum::Checksum;
use super::http::Connector;
use super::progress::Progress;
use super::{google, http_options};
use crate::call::Call;
use crate::cause::{self, Cause};
use crate::cloud::Cloud;
use crate::store::{StoreError, StoreErrorKind};

pub(super) const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_millis(500),
        base: 2.0,
    },
    max_retries: 2,
    retry_timeout: Duration::from_secs(15),
};

pub(super) trait Api: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Api for T {}

pub(super) struct Client {
    pub cloud: Cloud,
    pub api: Arc<dyn Api>,
    /// The longest time for which a request may make no progress.
    pub timeout: Duration,
    has_s3_checksum: bool,
}

impl Client {
    /// Builds the client from options with canonical keys.
    pub fn new(cloud: Cloud, mut options: BTreeMap<String, String>) -> Result<Self, String> {
        let checksum = Arc::new(Checksum::take(cloud, &mut options)?);
        let has_s3_checksum = matches!(*checksum, Checksum::S3 { .. });
        let describe = |error| cause::of_options(&error, &options);
        let timeout = http_options::timeout(options.get("timeout").map(String::as_str)).map_err(describe)?;
        let api = build(cloud, &options, Connector { checksum }).map_err(|error| {
            let unsupported = (cloud == Cloud::Gcs).then(|| google::unsupported_credentials(&options));
            unsupported.flatten().unwrap_or_else(|| describe(error))
        })?;
        Ok(Self { cloud, api, timeout, has_s3_checksum })
    }

    /// Runs one request of `call`.
    pub async fn request<T>(
        &self,
        call: Call<'_>,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        self.attempt(request).await.map_err(|cause| self.error(call, cause))
    }

    /// Runs a request until it ends, or has made no progress for the timeout.
    pub async fn attempt<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Cause> {
        let outcome = Progress::watch(self.timeout, request).await;
        outcome.ok_or_else(|| Cause::of_stall(self.timeout))?.map_err(|error| Cause::of(&error))
    }

    /// Returns the error of a call that has failed for `cause`.
    pub fn error(&self, call: Call<'_>, mut cause: Cause) -> StoreError {
        // Compatible servers reject a header that they do not know with these codes.
        let is_unsupported =
            matches!(cause.code.as_deref(), Some("InvalidArgument" | "InvalidRequest" | "NotImplemented"));
        if is_unsupported && self.has_s3_checksum && call.action == "write" {
            cause.text += "; if the server does not support the checksum, set the option checksum_algorithm to \
                           another algorithm or to none";
        }
        match (call.action, cause.status, cause.code.as_deref()) {
            ("read" | "delete", Some(404), Some("NoSuchKey" | "BlobNotFound")) => call.no_object(),
            ("read", Some(416), _) => {
                call.error(StoreErrorKind::Missing, "the object ends before the range starts")
            }
            _ if cause.is_denial() => call.error(StoreErrorKind::Denied, cause.text),
            _ => call.unavailable(cause.text),
        }
    }
}

/// Applies options with canonical keys to a builder.
pub(super) fn configure<B, K: FromStr<Err = object_store::Error>>(
    builder: B,
    set: fn(B, K, String) -> B,
    options: &BTreeMap<String, String>,
) -> object_store::Result<B> {
    options.iter().try_fold(builder, |builder, (key, value)| Ok(set(builder, key.parse()?, value.clone())))
}

fn build(
    cloud: Cloud,
    options: &BTreeMap<String, String>,
    connector: Connector,
) -> object_store::Result<Arc<dyn Api>> {
    Ok(match cloud {
        Cloud::S3 => {
            let builder = configure(AmazonS3Builder::new(), AmazonS3Builder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).with_http_connector(connector).build()?)
        }
        Cloud::Gcs => {
            let builder =
                configure(GoogleCloudStorageBuilder::new(), GoogleCloudStorageBuilder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).with_http_connector(connector).build()?)
        }
        Cloud::Azure => {
            let builder =
                configure(MicrosoftAzureBuilder::new(), MicrosoftAzureBuilder::with_config, options)?;
            Arc::new(builder.with_retry(RETRIES).with_http_connector(connector).build()?)
        }
    })
}
