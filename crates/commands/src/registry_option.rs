//! The option `--registry`, for the commands that use a schema registry.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_client::{Admin, ClientConfig};
use ottla_registry_client::{RegistryClient, URL_CONFIG, has_credentials};

use crate::connect;

/// The registry of a node without a config file.
pub const DEFAULT_URL: &str = "http://localhost:8081";
/// How to name a registry, for a hint.
pub const HINT: &str = "name the registry with --registry URL, or with the client config schema.registry.url";
const PROBE_TIMEOUT_MS: u32 = 3000;

/// The registry for the records of a cluster.
pub enum Found {
    Registry(RegistryClient),
    /// With the reason.
    Missing(String),
}

#[derive(clap::Args, Clone)]
pub struct RegistryOption {
    /// The URL of the schema registry, or several separated by commas [default: the client config schema.registry.url]
    #[arg(long, global = true, value_name = "URL", help_heading = "Connection")]
    #[arg(aliases = ["schema-registry", "schema-registry-url"])]
    registry: Option<String>,
}

impl RegistryOption {
    /// Returns the config with the option's URL, if it is given.
    pub fn apply(&self, config: &ClientConfig) -> Result<ClientConfig> {
        Ok(self.registry.iter().try_fold(config.clone(), |config, url| config.with(URL_CONFIG, url))?)
    }

    /// Returns a client, unless neither the option nor the config names a registry. It does not connect.
    pub fn client(&self, config: &ClientConfig) -> Result<Option<RegistryClient>> {
        Ok(RegistryClient::from_config(&self.apply(config)?)?)
    }

    /// Like [`Self::client`], but falls back to the default registry if that belongs to the same cluster. A schema
    /// id means something else in another.
    ///
    /// It is tried only for a cluster on this machine. It gets no
    /// credentials, because any user's program may listen there.
    pub fn find(&self, config: &ClientConfig) -> Result<Found> {
        if let Some(client) = self.client(config)? {
            return Ok(Found::Registry(client));
        }
        let default = config.clone().with(URL_CONFIG, DEFAULT_URL)?;
        let is_local = config.list("bootstrap.servers").into_iter().all(is_loopback);
        if self.apply(config)?.is_set(URL_CONFIG) || !is_local || has_credentials(&default) {
            return Ok(Found::Missing("none is configured".into()));
        }
        let connect =
            |config: &_| anyhow::Ok(RegistryClient::from_config(config)?.expect("the config has a URL"));
        let why = match connect(&default.clone().with("request.timeout.ms", PROBE_TIMEOUT_MS)?)?.cluster_id()
        {
            Ok(Some(id)) if cluster_id(config).is_some_and(|own| *own == *id) => {
                return Ok(Found::Registry(connect(&default)?));
            }
            Ok(_) => format!("the one at {DEFAULT_URL} is not known to belong to this cluster"),
            Err(error) => format!("the default failed: {error}"),
        };
        Ok(Found::Missing(format!("none is configured, and {why}")))
    }
}

/// Notes that the value of the record at `place` is not decoded. `why` is the reason of [`Found::Missing`].
pub fn note_missing(place: &str, why: &str) {
    note!("the value of {place} has a schema id. Decoding it needs a registry, and {why}; {HINT}");
}

/// Returns whether a registry and the cluster of `config` report different ids. Not every registry reports one.
pub fn is_foreign(registry: &RegistryClient, config: &ClientConfig) -> bool {
    registry.cluster_id().ok().flatten().is_some_and(|id| cluster_id(config).is_some_and(|own| *own != *id))
}

fn cluster_id(config: &ClientConfig) -> Option<Arc<str>> {
    let timeout = Duration::from_millis(PROBE_TIMEOUT_MS.into());
    connect::run_aside(async || {
        Admin::new(config).ok()?.client().updated_metadata_within(timeout).await.ok()?.cluster_id.clone()
    })
}

/// Returns whether an address such as `PLAINTEXT://[::1]:9092` is on loopback. It resolves no name.
pub fn is_loopback(address: &str) -> bool {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}
