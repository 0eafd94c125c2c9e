//! The location and credentials of a store, read from a broker's properties.
//!
//! There are two forms: Ottla's own ([`url`]) and that of Aiven's plug-in for Apache Kafka ([`plugin`]). An error
//! starts with the name of a config and a colon. It never contains a value, because any value may contain a secret.

mod plugin;
mod properties;
#[cfg(test)]
mod tests;
mod url;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use self::properties::Properties;
use crate::bucket::BucketStore;
use crate::bucket::signer::AwsSigner;
use crate::cloud::Cloud;
use crate::directory::DirectoryStore;
use crate::location::{Bucket, Location, check_prefix};
use crate::store::Store;

const CHUNK_BYTES_DEFAULT: u32 = 4 << 20;
/// The plug-in's limit.
const CHUNK_BYTES_MAX: u32 = (1 << 30) - 1;

/// A store that can be opened. `Display` gives its location, such as `s3://bucket/prefix`. Neither that nor `Debug`
/// shows a secret.
#[derive(Clone)]
pub struct StoreConfig {
    location: Location,
    prefix: String,
    chunk_bytes: u32,
    /// The names of the properties that were honoured.
    used: BTreeSet<String>,
}

impl StoreConfig {
    /// Reads the store from all properties of a broker, and returns `None` if they name none. Reads neither the
    /// environment nor a file.
    pub fn from_properties(
        properties: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Option<Self>, String> {
        let properties = Properties::new(properties);
        let plugin = plugin::Plugin::new(&properties);
        let (location, prefix, prefix_config) = match (url::first_config(&properties), plugin.first_config())
        {
            (Some(own), Some(other)) => {
                return Err(format!(
                    "{own}: cannot be combined with {other}; configure the store either with {} or as for Aiven's \
                     plug-in",
                    url::URL
                ));
            }
            (Some(own), None) => {
                let (location, prefix) = url::read(&properties, own)?;
                (location, prefix, url::URL.to_owned())
            }
            (None, _) if plugin.is_selected() => {
                let (location, prefix) = plugin.read()?;
                (location, prefix, plugin.name("key.prefix"))
            }
            (None, _) => return Ok(None),
        };
        check_prefix(&prefix).map_err(|cause| format!("{prefix_config}: {cause}"))?;
        let chunk_size = plugin.name("chunk.size");
        let chunk_bytes = match properties.get(&chunk_size).map(str::parse) {
            None => CHUNK_BYTES_DEFAULT,
            Some(Ok(bytes @ 1..=CHUNK_BYTES_MAX)) => bytes,
            Some(_) => return Err(format!("{chunk_size}: must be a number from 1 to {CHUNK_BYTES_MAX}")),
        };
        Ok(Some(Self { location, prefix, chunk_bytes, used: properties.used() }))
    }

    /// Returns the text that every key starts with. It may be empty, and need not end in a slash.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the chunk size for the manifests of new segments.
    pub fn chunk_bytes(&self) -> u32 {
        self.chunk_bytes
    }

    /// Returns whether the property with this name was honoured. The caller warns about the plug-in's other ones.
    pub fn uses(&self, name: &str) -> bool {
        self.used.contains(name)
    }

    /// Prepares the store. Needs no runtime, sends no request and creates nothing, so wrong credentials and a missing
    /// bucket or directory show only in the first call.
    ///
    /// The variables `AWS_*`, `GOOGLE_*` or `AZURE_*` supply what the properties leave open. Without any credentials,
    /// calls use the machine's identity, which they request from the cloud's metadata service.
    pub fn open(&self) -> Result<Arc<dyn Store>, String> {
        let store = match &self.location {
            Location::Directory(root) => DirectoryStore::open(root).map(|store| Arc::new(store) as _),
            Location::Bucket(bucket) => {
                BucketStore::open(bucket, variables()).map(|store| Arc::new(store) as _)
            }
        };
        store.map_err(|cause| format!("cannot open the store {self}: {cause}"))
    }

    /// Returns the config of a whole bucket with the same cloud, endpoint and credentials. Fails for a directory.
    pub fn with_bucket(&self, name: &str) -> Result<Self, String> {
        let Location::Bucket(mut bucket) = self.location.clone() else {
            return Err(format!("{self} is not a bucket"));
        };
        bucket.name = Bucket::new(bucket.cloud, name)?.name;
        Ok(Self { location: Location::Bucket(bucket), prefix: String::new(), ..self.clone() })
    }

    /// Returns a signer with the credentials that [`Self::open`] would use. Fails unless the store is S3.
    pub fn aws_signer(&self, service: &str, region: &str) -> Result<AwsSigner, String> {
        match &self.location {
            Location::Bucket(bucket) if bucket.cloud == Cloud::S3 => {
                AwsSigner::new(bucket.resolve(&variables())?, service, region)
            }
            _ => Err(format!("needs the credentials of an S3 store, but the store is {self}")),
        }
    }

    /// Returns the error that [`Self::open`] would.
    pub fn check(&self) -> Result<(), String> {
        self.open().map(drop)
    }
}

fn variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

impl fmt::Display for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix.strip_suffix('/').unwrap_or(&self.prefix) {
            "" => write!(f, "{}", self.location),
            prefix => write!(f, "{}/{prefix}", self.location),
        }
    }
}

impl fmt::Debug for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoreConfig({self})")
    }
}
