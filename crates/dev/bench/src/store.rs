//! MinIO on loopback, optionally behind a proxy that delays each request. Its CPU time is not counted.

use std::time::Duration;

use anyhow::{Context, Result};
use ottla_e2e::object_store::{Api, ObjectStore};
use ottla_e2e::relay::Relay;

use crate::bench::Bench;

pub struct Store {
    /// The lines of server.properties that select the store.
    pub configs: String,
    _relay: Option<Relay>,
    _server: ObjectStore,
}

impl Store {
    pub fn start(bench: &Bench<'_>, delay: Duration) -> Result<Self> {
        let server =
            ObjectStore::start_in(Api::S3, bench.home).context("start `minio`, which this cell needs")?;
        let relay = (!delay.is_zero()).then(|| Relay::start(server.address(), delay)).transpose()?;
        let endpoint = relay.as_ref().map_or(server.address(), Relay::address);
        let configs =
            server.properties("bench").replace(&server.address().to_string(), &endpoint.to_string());
        Ok(Self { configs, _relay: relay, _server: server })
    }
}
