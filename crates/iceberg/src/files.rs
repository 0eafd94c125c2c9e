//! The files of tables, by URL.
//!
//! A catalog chooses those URLs, so they are not trusted: a local path must be below `remote.storage.url`, and a bucket
//! is reached only with the configured cloud and endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_store::{Store, StoreConfig, StoreErrorKind};
use parking_lot::Mutex;

use crate::error::{Error, Result};

/// The most stores that are kept open. Some catalogs give each table a bucket.
const STORES_MAX: usize = 1000;

pub struct Files {
    config: StoreConfig,
    /// `remote.storage.url`, without a final slash.
    pub root: String,
    pub store: Arc<dyn Store>,
    other_buckets: Mutex<BTreeMap<String, Arc<dyn Store>>>,
}

impl Files {
    pub fn open(config: &StoreConfig) -> Result<Self> {
        let store = config.open().map_err(Error::Config)?;
        Ok(Self { config: config.clone(), root: config.to_string(), store, other_buckets: Mutex::default() })
    }

    /// Returns the store and the key of a URL.
    pub fn locate<'a>(&self, url: &'a str) -> Result<(Arc<dyn Store>, &'a str)> {
        let outside = || {
            Error::Permanent(format!(
                "the table's location {url} is outside remote.storage.url, which is {}",
                self.root
            ))
        };
        let ((scheme, bucket, path), own) = split(url).zip(split(&self.root)).ok_or_else(outside)?;
        let key = match scheme {
            _ if scheme != own.0 => None,
            "file" => path.strip_prefix(own.2).and_then(|it| it.strip_prefix('/')),
            _ => Some(path),
        };
        let is_plain = |key: &&str| {
            key.split('/').all(|it| !["", ".", ".."].contains(&it)) && !key.contains(char::is_control)
        };
        let key = key.filter(is_plain).ok_or_else(outside)?;
        if bucket == own.1 {
            return Ok((Arc::clone(&self.store), key));
        }
        let mut others = self.other_buckets.lock();
        if !others.contains_key(bucket) {
            let store = self
                .config
                .with_bucket(bucket)
                .and_then(|it| it.open())
                .map_err(|it| Error::damaged(url, it))?;
            if others.len() == STORES_MAX {
                others.pop_first();
            }
            others.insert(bucket.to_owned(), store);
        }
        Ok((Arc::clone(&others[bucket]), key))
    }

    pub async fn get(&self, url: &str) -> Result<Bytes> {
        self.find(url).await?.ok_or_else(|| Error::damaged(url, "it does not exist"))
    }

    /// Returns a file, or `None` if a store that works does not have it.
    pub async fn find(&self, url: &str) -> Result<Option<Bytes>> {
        let (store, key) = self.locate(url)?;
        match store.get(key, None).await {
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Returns whether a file that is not empty exists.
    pub async fn exists(&self, url: &str) -> Result<bool> {
        let (store, key) = self.locate(url)?;
        match store.get(key, Some(0..1)).await {
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    pub async fn put(&self, url: &str, bytes: Bytes) -> Result<()> {
        let (store, key) = self.locate(url)?;
        Ok(store.put(key, bytes).await?)
    }

    /// Fails with [`Error::Changed`] if the file exists.
    pub async fn put_new(&self, url: &str, bytes: Bytes) -> Result<()> {
        let (store, key) = self.locate(url)?;
        Ok(store.put_new(key, bytes).await?)
    }

    pub async fn delete(&self, url: &str) -> Result<()> {
        assert!(!url.ends_with(".parquet"), "invariant: no data file is deleted");
        let (store, key) = self.locate(url)?;
        Ok(store.delete(key).await?)
    }

    /// Lists the URLs that start with `prefix`, and returns each without that prefix.
    pub async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let (store, key) = self.locate(prefix)?;
        Ok(store.list(key).await?.into_iter().map(|(found, _)| found[key.len()..].to_owned()).collect())
    }
}

/// Returns the scheme as `remote.storage.url` spells it, the bucket, and the path without its first slash.
fn split(url: &str) -> Option<(&str, &str, &str)> {
    if let Some(path) =
        ["file:///", "file://localhost/", "file:/", "/"].iter().find_map(|it| url.strip_prefix(it))
    {
        return Some(("file", "", path));
    }
    let (scheme, rest) = url.split_once("://")?;
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some(match scheme {
        "s3a" | "s3n" => ("s3", bucket, path),
        "abfs" | "abfss" | "wasb" | "wasbs" => ("az", bucket.split('@').next()?, path),
        _ => (scheme, bucket, path),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(pairs: &[(&str, &str)]) -> Files {
        Files::open(&StoreConfig::from_properties(pairs.iter().copied()).unwrap().unwrap()).unwrap()
    }

    #[test]
    fn local_location_must_be_below_the_configured_directory() {
        let files = open(&[("remote.storage.url", "file:///my%20lake/")]);
        for url in ["file:///my lake/a/b", "file:/my lake/a/b", "/my lake/a/b"] {
            assert_eq!(files.locate(url).unwrap().1, "a/b");
        }
        for url in [
            "/my lake2/a",
            "/my lake/../a",
            "/my lake//a",
            "my lake/a",
            "file://host/my lake/a",
            "s3://lake/a",
        ] {
            assert!(files.locate(url).unwrap_err().is_permanent(), "{url}");
        }
    }

    #[test]
    fn other_bucket_has_its_own_store_in_the_same_cloud() {
        let files = open(&[
            ("remote.storage.url", "s3://lake/prefix"),
            ("remote.storage.endpoint", "http://127.0.0.1:9"),
            ("remote.storage.option.aws_access_key_id", "key"),
            ("remote.storage.option.aws_secret_access_key", "secret"),
        ]);
        let locate =
            |url| files.locate(url).ok().map(|(store, key)| (Arc::ptr_eq(&store, &files.store), key));
        assert_eq!(["s3a://lake/a", "s3://other/b"].map(locate), [Some((true, "a")), Some((false, "b"))]);
        assert_eq!(["gs://lake/a", "/prefix/a", "s3://a@b/c"].map(locate), [None; 3]);
    }
}
