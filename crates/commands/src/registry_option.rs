//! The option `--registry`, for the commands that use a schema registry.

use anyhow::Result;
use ottla_client::ClientConfig;
use ottla_registry_client::{RegistryClient, URL_CONFIG};

/// How to name a registry, for a hint.
pub const HINT: &str = "name the registry with --registry URL, or with the client config schema.registry.url";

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
}
