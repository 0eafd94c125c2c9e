//! Checks the configs that an operator gives a mirror. No message contains a value that may be a credential.

use std::collections::BTreeMap;

use ottla_client::config::{refusal, setting};
use ottla_client::{ClientConfig, ConfigError};
use ottla_metadata::configs::mirrors::{PATTERN_KEYS, is_public};
use ottla_mirroring::patterns::Selection;

/// The key with the id of the source, which every connection is checked against.
pub const SOURCE_CLUSTER_ID: &str = "source.cluster.id";
/// The key without which a mirror does not exist.
pub const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";

/// Returns whether a key is a config of the connections to the source.
pub fn is_connection_key(key: &str) -> bool {
    [BOOTSTRAP_SERVERS, "security.protocol"].contains(&key)
        || key.starts_with("sasl.")
        || key.starts_with("ssl.")
}

/// The configs to store for a mirror.
#[derive(Default)]
pub struct Checked {
    /// The values by key.
    pub configs: BTreeMap<String, String>,
    /// The configs of Kafka's clients that a mirror does not have. A client's file usually has some.
    pub ignored: Vec<String>,
}

impl Checked {
    /// Checks the keys and values, or returns a message. A later pair overrides an earlier one.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, String> {
        let mut checked = Self::default();
        for (key, value) in BTreeMap::from_iter(pairs) {
            let value = value.trim();
            if key == SOURCE_CLUSTER_ID || PATTERN_KEYS.contains(&&*key) {
                checked.configs.insert(key, value.to_owned());
            } else if (is_connection_key(&key) && setting(&key).is_some()) || key == "fetch.max.bytes" {
                check_value(&key, value)?;
                checked.configs.insert(key, value.to_owned());
            } else if setting(&key).is_some()
                || refusal(&key).is_some()
                || key.starts_with("config.providers")
            {
                checked.ignored.push(key);
            } else {
                return Err(unknown(&key));
            }
        }
        Selection::new(|key| checked.configs.get(key).map(String::as_str))?;
        Ok(checked)
    }
}

fn check_value(key: &str, value: &str) -> Result<(), String> {
    match ClientConfig::default().set(key, value) {
        Err(ConfigError::Invalid { allowed, .. }) if !is_public(key) => {
            Err(format!("{key} must be {allowed}"))
        }
        result => result.map(drop).map_err(|error| error.to_string()),
    }
}

fn unknown(key: &str) -> String {
    let known = format!(
        "a mirror has {BOOTSTRAP_SERVERS}, security.protocol, sasl.*, ssl.*, {SOURCE_CLUSTER_ID}, fetch.max.bytes, {}",
        PATTERN_KEYS.join(", ")
    );
    // If a key or a JAAS entry lacks its line continuations, parts of it are read as names.
    let is_name = key.contains('.') && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.');
    match is_name {
        true => format!("unknown config {key}; {known}"),
        false => format!("a line is not a config, or the line before it lacks its final backslash; {known}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pairs: &[(&str, &str)]) -> Result<Checked, String> {
        Checked::new(pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())))
    }

    #[test]
    fn configs_of_other_clients_are_ignored_and_misspelled_ones_rejected() {
        let checked =
            check(&[("acks", "all"), ("config.providers", "env"), ("sasl.password", " p ")]).unwrap();
        assert_eq!(checked.ignored, ["acks", "config.providers"]);
        assert_eq!(Vec::from_iter(checked.configs), [("sasl.password".to_owned(), "p".to_owned())]);
        assert!(check(&[("groups.exlude", "a")]).err().unwrap().starts_with("unknown config groups.exlude"));
        assert!(check(&[("status.held", "a")]).is_err() && check(&[("topics.include", "(")]).is_err());
    }

    #[test]
    fn errors_show_nothing_that_may_be_a_credential() {
        for pair in [("hunter2", ""), ("password", "hunter2"), ("sasl.login.retry.backoff.ms", "hunter2")] {
            let error = check(&[pair]).err().unwrap();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
