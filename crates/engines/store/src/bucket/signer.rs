//! Signature Version 4 with the credentials of an S3 store, for requests to other services of AWS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;

use super::checksum::Checksum;
use super::client::{RETRIES, configure};
use super::http::Connector;
use crate::cause::{self, Cause};
use crate::cloud::Cloud;

/// The longest wait for the keys of a role.
const KEYS_TIMEOUT: Duration = Duration::from_secs(30);

/// Signs the requests to one service in one region.
pub struct AwsSigner {
    provider: AwsCredentialProvider,
    service: String,
    region: String,
}

impl AwsSigner {
    pub(crate) fn new(
        mut options: BTreeMap<String, String>,
        service: &str,
        region: &str,
    ) -> Result<Self, String> {
        options.remove(Cloud::S3.checksum_key());
        let provider = credentials(&options)?;
        Ok(Self { provider, service: service.to_owned(), region: region.to_owned() })
    }

    /// Returns the headers to add to a request. They contain secrets. Fails if a role's keys cannot be fetched.
    pub async fn sign(&self, method: &str, url: &str, body: Bytes) -> Result<Vec<(String, String)>, String> {
        let fetched = tokio::time::timeout(KEYS_TIMEOUT, self.provider.get_credential()).await;
        let keys = fetched
            .map_err(|_| Cause::of_stall(KEYS_TIMEOUT))
            .and_then(|keys| keys.map_err(|error| Cause::of(&error)))
            .map_err(|cause| format!("cannot get the AWS keys: {}", cause.text))?;
        let mut request = HttpRequest::new(body.into());
        *request.method_mut() = method.parse().map_err(|_| "the method is invalid")?;
        *request.uri_mut() = url.parse().map_err(|_| "the URL is invalid")?;
        AwsAuthorizer::new(&keys, &self.service, &self.region)
            .try_authorize(&mut request, None)
            .map_err(|error| Cause::of(&error).text)?;
        let headers = request.headers().iter();
        Ok(headers
            .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()))
            .collect())
    }
}

/// Returns the source of keys that these options of S3 select.
pub(super) fn credentials(options: &BTreeMap<String, String>) -> Result<AwsCredentialProvider, String> {
    let connector = Connector { checksum: Arc::new(Checksum::None) };
    configure(AmazonS3Builder::new(), AmazonS3Builder::with_config, options)
        .and_then(|builder| builder.with_retry(RETRIES).with_http_connector(connector).build())
        .map(|client| Arc::clone(client.credentials()))
        .map_err(|error| cause::of_options(&error, options))
}
