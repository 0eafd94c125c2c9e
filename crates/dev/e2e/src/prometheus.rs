//! A Prometheus server that scrapes nodes, and plain HTTP requests.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{TIMEOUT, pause};
use crate::node::free_ports;
use crate::process;
use crate::tier::{self, Need};

/// The name of the scrape job.
pub const JOB: &str = "ottla";

/// The labels and the value of one series.
pub type Sample = (BTreeMap<String, String>, f64);

/// Sends a GET request and returns the status and the body of its response.
pub fn get(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    // Version 1.0 has no chunks, and ends a response by closing the connection.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response).with_context(|| format!("read {path} from {address}"))?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response has no head")?;
    Ok((head.split(' ').nth(1).context("the response has no status")?.parse()?, body.to_owned()))
}

/// Scrapes a node, and returns the sum of the series that start with each prefix, such as `name{label="value"`.
pub fn sums<const N: usize>(address: SocketAddr, prefixes: [&str; N]) -> Result<[f64; N]> {
    let (status, page) = get(address, "/metrics")?;
    ensure!(status == 200, "a scrape of {address} has status {status}: {page}");
    let mut sums = [0.0; N];
    for (sum, prefix) in sums.iter_mut().zip(prefixes) {
        for (_, value) in page.lines().filter_map(|line| line.strip_prefix(prefix)?.rsplit_once(' ')) {
            *sum += value.parse::<f64>().with_context(|| format!("parse a value of {prefix}"))?;
        }
    }
    Ok(sums)
}

/// A running server. It is killed on drop.
pub struct Prometheus {
    child: Child,
    address: SocketAddr,
    home: TempDir,
}

impl Prometheus {
    /// Starts a server on loopback that scrapes `targets` and evaluates `rules` every second.
    pub fn start(targets: &[SocketAddr], rules: &str) -> Result<Self> {
        tier::require(Need::Prometheus)?;
        let (home, [address]) = (tempfile::tempdir()?, free_ports()?);
        let targets: Vec<String> = targets.iter().map(SocketAddr::to_string).collect();
        let config = serde_json::json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": JOB, "static_configs": [{"targets": targets}]}],
        });
        fs::write(home.path().join("prometheus.yml"), config.to_string())?;
        fs::write(home.path().join("rules.yml"), rules)?;
        let mut command = process::bound("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(home.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(home.path().join("log"))?);
        Ok(Self { child: process::spawn(command)?, address, home })
    }

    /// Evaluates an instant query.
    pub fn query(&self, query: &str) -> Result<Vec<Sample>> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let (status, body) = get(self.address, &format!("/api/v1/query?query={encoded}"))?;
        ensure!(status == 200, "status {status}: {body}");
        let response: Value = serde_json::from_str(&body)?;
        let sample = |series: &Value| -> Result<Sample> {
            let value = series["value"][1].as_str().context("a series has no value")?.parse()?;
            Ok((serde_json::from_value(series["metric"].clone())?, value))
        };
        response["data"]["result"].as_array().context("the result is no vector")?.iter().map(sample).collect()
    }

    /// Repeats a query until its result satisfies `is_expected`.
    pub fn await_result(&self, query: &str, is_expected: impl Fn(&[Sample]) -> bool) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let result = self.query(query);
            if result.as_deref().is_ok_and(&is_expected) {
                return Ok(());
            }
            let log = || fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
            ensure!(Instant::now() < deadline, "{query} is still {result:?}; Prometheus logged:\n{}", log());
            pause();
        }
    }

    /// Waits until a query has exactly one series, with this value.
    pub fn await_value(&self, query: &str, expected: f64) -> Result<()> {
        self.await_result(query, |samples| matches!(samples, [(_, value)] if *value == expected))
            .with_context(|| format!("expected {expected}"))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
