//! Named clusters: the client config `NAME.properties` in the user's directory of clusters is used for `-b NAME`.

use std::path::PathBuf;

use anyhow::Result;

use crate::exit::Usage;

const SUFFIX: &str = ".properties";

/// The file of a named cluster.
pub struct Cluster {
    pub name: String,
    pub path: PathBuf,
    pub configs: Vec<(String, String)>,
}

impl Cluster {
    /// Reads the cluster with this name. Returns `None` if there is none, for example because `name` is an address.
    pub fn read(name: &str) -> Result<Option<Self>> {
        let path =
            directory().filter(|_| is_name(name)).map(|directory| directory.join(format!("{name}{SUFFIX}")));
        // A broken link is an error: its name must not be taken for a host.
        let Some(path) = path.filter(|path| path.symlink_metadata().is_ok()) else { return Ok(None) };
        let configs = crate::text::read_properties(&path)
            .map_err(|error| Usage(format!("cannot read {}: {error}", path.display())))?;
        Ok(Some(Self { name: name.to_owned(), path, configs }))
    }

    /// Returns the value of a config, unless it is missing or empty.
    pub fn get(&self, config: &str) -> Option<&str> {
        let (_, value) = self.configs.iter().rfind(|(name, _)| name == config)?;
        Some(value.trim()).filter(|value| !value.is_empty())
    }
}

/// Returns `ottla/clusters` in `$XDG_CONFIG_HOME`, or else in `~/.config`.
pub fn directory() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(configured.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("ottla/clusters"))
}

/// Returns the names of all clusters, sorted.
pub fn names() -> Vec<String> {
    let entries = directory().and_then(|directory| directory.read_dir().ok()).into_iter().flatten().flatten();
    let names =
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()));
    let mut names: Vec<_> = names.filter(|name| is_name(name)).collect();
    names.sort();
    names
}

/// Returns whether the text can name a cluster. An address with a port cannot.
pub fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric) && text.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
}
