//! Object store servers on loopback: MinIO for S3, and Azurite for Azure Blob Storage.
//!
//! Always give a client the [`ObjectStore::properties`]. Without static keys it would query the cloud's metadata
//! address.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::TIMEOUT;
use crate::node::free_ports;
use crate::process;
use crate::tier::{self, Need};

/// The bucket or container that a new server has.
pub const BUCKET: &str = "tier";
/// The id of the access key, or the name of the account.
pub const USER: &str = "testuser";
/// The secret key. It is valid Base64, as Azure requires.
pub const SECRET: &str = "c2VjcmV0LW9mLXRoZS10ZXN0";

/// The protocol of a server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Api {
    S3,
    Azure,
}

/// A server with its data. It is killed on drop.
pub struct ObjectStore {
    api: Api,
    address: SocketAddr,
    child: Option<Child>,
    home: TempDir,
}

impl ObjectStore {
    /// Starts a server with an empty [`BUCKET`].
    pub fn start(api: Api) -> Result<Self> {
        tier::require(Need::ObjectStores)?;
        Self::start_in(api, &std::env::temp_dir())
    }

    /// Like [`Self::start`], with the data below `parent`, for a program that belongs to no tier.
    pub fn start_in(api: Api, parent: &Path) -> Result<Self> {
        let [address] = free_ports()?;
        let mut store = Self { api, address, child: None, home: tempfile::tempdir_in(parent)? };
        store.restart()?;
        Ok(store)
    }

    /// Returns the lines of a broker's properties that select this store, with `prefix` in its bucket.
    pub fn properties(&self, prefix: &str) -> String {
        let (scheme, path, user, secret) = match self.api {
            Api::S3 => ("s3", String::new(), "aws_access_key_id", "aws_secret_access_key"),
            Api::Azure => ("az", format!("/{USER}"), "account_name", "account_key"),
        };
        format!(
            "remote.storage.url={scheme}://{BUCKET}/{prefix}\nremote.storage.endpoint=http://{}{path}\n\
             remote.storage.option.{user}={USER}\nremote.storage.option.{secret}={SECRET}\n",
            self.address
        )
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server, so that connections are refused. Its data stays.
    pub fn stop(&mut self) -> Result<()> {
        let Some(child) = &mut self.child else { return Ok(()) };
        if self.api == Api::Azure {
            // Azurite saves its metadata every five seconds, and at a shutdown, which open connections can block.
            process::signal(child.id(), Signal::TERM)?;
            process::signal(child.id(), Signal::CONT)?;
            process::wait(child, Duration::from_secs(10))?;
        }
        child.kill()?;
        child.wait()?;
        self.child = None;
        Ok(())
    }

    /// Freezes the server, so that requests hang.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Lets a paused server continue.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Stops the server if it runs, starts it with the same address and data, and waits until it has the bucket.
    pub fn restart(&mut self) -> Result<()> {
        self.stop()?;
        let mut command;
        match self.api {
            Api::S3 => {
                command = process::bound("minio");
                command.args([
                    "server",
                    "--certs-dir",
                    "certs",
                    "--address",
                    &self.address.to_string(),
                    "data",
                ]);
                command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)]);
                command.envs(
                    ["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")),
                );
            }
            Api::Azure => {
                command = process::bound("azurite-blob");
                command.args(["--blobHost", "127.0.0.1", "--blobPort", &self.address.port().to_string()]);
                command.args(["--location", ".", "--disableTelemetry", "--skipApiVersionCheck"]);
                command.env("AZURITE_ACCOUNTS", format!("{USER}:{SECRET}"));
            }
        }
        command.current_dir(self.home.path());
        let log = self.home.path().join("log");
        let child = self.child.insert(process::spawn_logged(command, &log)?);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = create_bucket(self.api, self.address);
            // 409: the bucket exists.
            if matches!(status, Ok(200 | 201 | 409)) {
                return Ok(());
            }
            ensure!(
                child.try_wait()?.is_none() && Instant::now() < deadline,
                "creating the bucket gave {status:?}; the object store logged:\n{}",
                fs::read_to_string(&log).unwrap_or_default()
            );
            process::pause();
        }
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        process::signal(self.child.as_ref().context("the object store is stopped")?.id(), signal)
    }
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Sends the request that creates the bucket, and returns the status of its response.
fn create_bucket(api: Api, address: SocketAddr) -> Result<u16> {
    let (target, headers) = match api {
        Api::S3 => (format!("/{BUCKET}"), s3_headers(address)),
        Api::Azure => (format!("/{USER}/{BUCKET}?restype=container"), azure_headers()?),
    };
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let headers = format!("host:{address}\n{headers}\ncontent-length:0\nconnection:close\n\n");
    stream.write_all(format!("PUT {target} HTTP/1.1\n{headers}").replace('\n', "\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1).context("the response has no status")?.parse()?)
}

/// Signs the request with AWS Signature Version 4.
fn s3_headers(address: SocketAddr) -> String {
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let headers = format!("x-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:{time}");
    let names = "host;x-amz-content-sha256;x-amz-date";
    let request = format!("PUT\n/{BUCKET}\n\nhost:{address}\n{headers}\n\n{names}\nUNSIGNED-PAYLOAD");
    let hash = hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let key = scope.split('/').fold(format!("AWS4{SECRET}").into_bytes(), |key, part| sign(&key, part));
    let signature = hex(&sign(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}")));
    format!(
        "{headers}\nauthorization:AWS4-HMAC-SHA256 Credential={USER}/{scope}, SignedHeaders={names}, \
         Signature={signature}"
    )
}

/// Signs the request with Azure's Shared Key.
fn azure_headers() -> Result<String> {
    let time = Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
    let headers = format!("x-ms-date:{time}\nx-ms-version:2023-11-03");
    // The method is followed by eleven standard headers, which are all empty.
    let request = format!("PUT{}{headers}\n/{USER}/{USER}/{BUCKET}\nrestype:container", "\n".repeat(12));
    let signature = BASE64_STANDARD.encode(sign(&BASE64_STANDARD.decode(SECRET)?, &request));
    Ok(format!("{headers}\nauthorization:SharedKey {USER}:{signature}"))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
