//! The checksum of each upload and part, which the store verifies before it keeps the bytes.
//!
//! `object_store` sends one only to S3. For the other clouds, the transport adds it. The defaults are CRCs, because a
//! digest would cost more CPU time than the rest of a copy.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::HttpRequest;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tracing::warn;

use crate::cloud::Cloud;

pub(super) enum Checksum {
    None,
    S3 {
        /// The header of the request, which a server that knows it repeats in its response.
        header: String,
        has_warned: AtomicBool,
    },
    Gcs,
    Azure {
        /// The account key, with which a request is signed again.
        key: Option<AzureCredential>,
    },
}

impl Checksum {
    /// Reads the algorithm from `options`, and leaves it there only if `object_store` implements it.
    pub fn take(cloud: Cloud, options: &mut BTreeMap<String, String>) -> Result<Self, String> {
        let name = cloud.checksum_key();
        let algorithms = cloud.checksum_algorithms();
        let algorithm = options.remove(name).map_or(algorithms[0].to_owned(), |it| it.to_ascii_lowercase());
        if algorithm == "none" {
            return Ok(Self::None);
        }
        if !algorithms.contains(&algorithm.as_str()) {
            return Err(format!("the option checksum_algorithm must be {} or none", algorithms.join(", ")));
        }
        Ok(match cloud {
            Cloud::S3 => {
                let header = format!("x-amz-checksum-{algorithm}");
                options.insert(name.to_owned(), algorithm);
                Self::S3 { header, has_warned: AtomicBool::new(false) }
            }
            Cloud::Gcs => Self::Gcs,
            Cloud::Azure => {
                // The client reports an invalid key.
                let key =
                    options.get("azure_storage_account_key").and_then(|it| AzureAccessKey::try_new(it).ok());
                Self::Azure { key: key.map(AzureCredential::AccessKey) }
            }
        })
    }

    /// Adds the checksum of `payload` to the request that uploads it, unless `object_store` has.
    pub fn add(&self, request: &mut HttpRequest, payload: &[u8]) -> object_store::Result<()> {
        let header =
            |text: String| HeaderValue::try_from(text).expect("invariant: Base64 is valid in a header");
        match self {
            Self::None | Self::S3 { .. } => {}
            Self::Gcs => {
                let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, payload) as u32;
                let value = format!("crc32c={}", BASE64_STANDARD.encode(crc.to_be_bytes()));
                request.headers_mut().insert("x-goog-hash", header(value));
            }
            Self::Azure { key } => {
                let signer = match (signing_account(request.headers()), key) {
                    (Some(account), Some(key)) => Some((account, key)),
                    // With `use_emulator`, only the client knows the key.
                    (Some(_), None) => return Ok(()),
                    (None, _) => None,
                };
                let crc = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, payload);
                let value = BASE64_STANDARD.encode(crc.to_le_bytes());
                request.headers_mut().insert("x-ms-content-crc64", header(value));
                // Unlike a token, the signature of an account key covers the headers.
                if let Some((account, key)) = signer {
                    request.headers_mut().remove(AUTHORIZATION);
                    AzureAuthorizer::new(key, &account).try_authorize(request)?;
                }
            }
        }
        Ok(())
    }

    /// Warns once if the response to a successful upload shows that the server does not know the algorithm.
    pub fn check_response(&self, headers: &HeaderMap) {
        if let Self::S3 { header, has_warned } = self
            && !headers.contains_key(header)
            && !has_warned.swap(true, Ordering::Relaxed)
        {
            warn!(
                "the object store has not confirmed the header {header} of an upload, so it may keep damaged bytes. \
                 Set remote.storage.option.checksum_algorithm to an algorithm that it verifies, or to none"
            );
        }
    }
}

/// Returns the account if a request to Azure is signed with its key.
fn signing_account(headers: &HeaderMap) -> Option<String> {
    let signature = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("SharedKey ")?;
    Some(signature.rsplit_once(':')?.0.to_owned())
}

impl fmt::Debug for Checksum {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checksum").finish_non_exhaustive()
    }
}
