//! The clients of `ottla-store` against MinIO and Azurite: the contract of that crate's own tests, wrong keys, a
//! missing bucket and outages. Google Cloud Storage has no emulator that accepts its uploads.

#[path = "../../../../engines/store/tests/it/contract.rs"]
mod contract;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use ottla_e2e::object_store::{Api, BUCKET, ObjectStore, SECRET, USER};
use ottla_store::StoreErrorKind::{self, Denied, Unavailable};
use ottla_store::{Store, StoreConfig};

use crate::Named;

pub const TESTS: &[Named] = &[
    ("s3", || check(Api::S3, "SignatureDoesNotMatch", "NoSuchBucket")),
    ("azure", || check(Api::Azure, "AuthorizationFailure", "ContainerNotFound")),
];

/// Runs all checks on one server, which has these error codes for a wrong key and for a missing bucket.
fn check(api: Api, wrong_key: &str, no_bucket: &str) -> Result<()> {
    let mut server = ObjectStore::start(api)?;
    let properties = server.properties("");
    let store = open(&properties)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        contract::check(&*store).await;
        fails_with(&properties.replace(SECRET, "d3Jvbmcta2V5"), Denied, wrong_key).await?;
        fails_with(&properties.replace(&format!("://{BUCKET}/"), "://absent/"), Unavailable, no_bucket)
            .await?;

        store.put("kept", "x".into()).await?;
        server.pause()?;
        let read = tokio::time::timeout(Duration::from_millis(200), store.get("kept", None)).await;
        ensure!(read.is_err(), "a paused server responded");
        server.resume()?;
        server.stop()?;
        fails_with(&properties, Unavailable, "Connection refused").await?;
        server.restart()?;
        ensure!(store.get("kept", None).await? == "x", "the object changed during the restart");
        Ok(())
    })
}

fn open(properties: &str) -> Result<Arc<dyn Store>> {
    let config = StoreConfig::from_properties(properties.lines().filter_map(|line| line.split_once('=')));
    config.map_err(Error::msg)?.context("the properties name no store")?.open().map_err(Error::msg)
}

async fn fails_with(properties: &str, kind: StoreErrorKind, cause: &str) -> Result<()> {
    for error in contract::check_failing(&*open(properties)?, kind).await {
        ensure!(error.cause.contains(cause), "expected {cause}: {error}");
        ensure!(!error.cause.contains(USER) && error.cause.len() < 100, "the error shows too much: {error}");
    }
    Ok(())
}
