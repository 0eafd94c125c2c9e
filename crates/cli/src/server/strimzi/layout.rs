//! The files that Strimzi mounts in `custom-config`.
//!
//! They are no public interface. A file that a later release adds could change how a node must be formatted or
//! secured, so an unknown one stops the start.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ottla_commands::exit::with_hint;
use ottla_model::{properties, text};

const SERVER_CONFIG: &str = "server.config";
const CLUSTER_ID: &str = "cluster.id";
const METADATA_VERSION: &str = "metadata.version";
const LOG_CONFIG: &str = "log4j2.properties";
const AGENT_CONFIG: &str = "agent.config";
/// The rules of the JMX exporter, and files of earlier releases that only repeat `server.config`.
const UNUSED: [&str; 4] = ["metrics-config.json", "listeners.config", "log4j.properties", "metadata.state"];
/// The properties of [`AGENT_CONFIG`] that describe mutual TLS with the node's certificate.
const AGENT_PROPERTIES: [&str; 3] = ["namespace", "sslKeyStoreSecretName", "sslTrustStoreSecretName"];

/// The contents of `custom-config`.
pub struct Layout {
    pub server_config: PathBuf,
    pub log_config: PathBuf,
    pub cluster_id: String,
    pub metadata_version: String,
}

impl Layout {
    pub fn read(home: &Path) -> Result<Self> {
        Self::read_directory(&home.join("custom-config")).map_err(|error| {
            let hint = "this image knows the pod layout of Strimzi 1.2; with another release of Strimzi, use a later \
                        image, or set spec.kafka.image back";
            with_hint(error, hint)
        })
    }

    fn read_directory(directory: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = directory.join(name);
            let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let text = text::decode(&bytes).trim().to_owned();
            ensure!(!text.is_empty(), "{} is empty", path.display());
            Ok(text)
        };
        read(SERVER_CONFIG)?;
        let (cluster_id, metadata_version) = (read(CLUSTER_ID)?, read(METADATA_VERSION)?);
        for entry in directory.read_dir().with_context(|| format!("cannot list {}", directory.display()))? {
            let path = entry?.path();
            match &*path.file_name().unwrap_or_default().to_string_lossy() {
                SERVER_CONFIG | CLUSTER_ID | METADATA_VERSION | LOG_CONFIG => {}
                AGENT_CONFIG => {
                    let properties = properties::parse(&read(AGENT_CONFIG)?).context(AGENT_CONFIG)?;
                    for name in properties.iter().map(|property| property.name.as_str()) {
                        let path = path.display();
                        ensure!(AGENT_PROPERTIES.contains(&name), "{path} has the unknown property {name}");
                    }
                }
                // The kubelet keeps the versions of a volume in hidden directories.
                name => ensure!(
                    name.starts_with('.') || UNUSED.contains(&name),
                    "{} is an unknown file",
                    path.display()
                ),
            }
        }
        let (server_config, log_config) = (directory.join(SERVER_CONFIG), directory.join(LOG_CONFIG));
        Ok(Self { server_config, log_config, cluster_id, metadata_version })
    }
}
