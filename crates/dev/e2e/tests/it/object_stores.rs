//! The clients of `ottla-store` against MinIO and Azurite: the contract of that crate's own tests, damaged uploads,
//! wrong keys, a missing bucket and outages. Google Cloud Storage has no emulator that accepts its uploads.

#[path = "../../../../engines/store/tests/it/contract.rs"]
mod contract;

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use ottla_e2e::object_store::{Api, BUCKET, ObjectStore, SECRET, USER};
use ottla_store::StoreErrorKind::{self, Denied, Unavailable};
use ottla_store::{PART_BYTES, Store, StoreConfig};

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
        damaged_uploads_are_not_stored(&server, &*store).await?;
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

/// Changes one bit of an upload on its way. A part is then sent again, and a small object fails.
async fn damaged_uploads_are_not_stored(server: &ObjectStore, direct: &dyn Store) -> Result<()> {
    for (option, size, is_written, is_intact) in [
        ("", 2 * DAMAGED_BYTE, false, false),
        ("", PART_BYTES as u64 + 1, true, true),
        ("remote.storage.option.checksum_algorithm=none", 2 * DAMAGED_BYTE, true, false),
    ] {
        let (address, proxy) = (server.address(), start_damaging_proxy(server.address())?);
        let store =
            open(&(server.properties("").replace(&address.to_string(), &proxy.to_string()) + option))?;
        let written = store.put_parts("damaged", size, &contract::pattern).await;
        let kind = written.as_ref().err().map(|error| error.kind);
        ensure!(kind == (!is_written).then_some(Unavailable), "{size} bytes {option}: {written:?}");
        let (stored, sent) = (direct.get("damaged", None).await.ok(), contract::pattern(0..size).await.ok());
        ensure!((stored.is_some(), stored == sent) == (is_written, is_intact), "{size} bytes {option}");
        direct.delete("damaged").await?;
    }
    Ok(())
}

/// The position of the damage in the bytes of a connection. Only the body of an upload reaches it.
const DAMAGED_BYTE: u64 = 100_000;

/// Starts a proxy for `server` that changes a bit in the first connection that sends enough bytes.
fn start_damaging_proxy(server: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (address, is_first) = (listener.local_addr()?, Arc::new(AtomicBool::new(true)));
    std::thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, server, is_first) =
                (listener.accept()?.0, TcpStream::connect(server)?, is_first.clone());
            let (mut responses, mut to_client) = (server.try_clone()?, client.try_clone()?);
            std::thread::spawn(move || {
                let _ = io::copy(&mut responses, &mut to_client);
                to_client.shutdown(Shutdown::Write)
            });
            std::thread::spawn(move || {
                let mut byte = [0];
                io::copy(&mut (&client).take(DAMAGED_BYTE), &mut &server)?;
                (&client).read_exact(&mut byte)?;
                (&server).write_all(&[byte[0] ^ u8::from(is_first.swap(false, Ordering::SeqCst))])?;
                io::copy(&mut &client, &mut &server)
            });
        }
    });
    Ok(address)
}
