//! Reads a client's configuration from a properties file, which it may share with Java applications and other clients.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_model::{properties, text};
use ottla_providers::{Providers, is_provider_config};

use super::{
    COMMON, CONSUMER, ClientConfig, ConfigError, PRODUCER, Setting, is_for_registry, is_secret, setting,
};

/// An unsupported config that determines where a producer writes, so that it cannot be ignored.
const REQUIRED_BY_PRODUCERS: &str = "partitioner.class";

impl ClientConfig {
    /// Parses the text of a Java properties file with [`Self::load`], and logs its warnings.
    ///
    /// # Errors
    /// [`ConfigError::Syntax`] for malformed text, and the errors of [`Self::load`].
    pub fn from_properties(text: &str) -> Result<Self, ConfigError> {
        let properties = properties::parse(text).map_err(|error| ConfigError::Syntax(error.to_string()))?;
        let pairs = properties.into_iter().map(|property| (property.name, property.value));
        let (config, warnings) = Self::load(pairs, &[PRODUCER, CONSUMER])?;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        Ok(config)
    }

    /// Reads a Java properties file like [`Self::from_properties`]. It is encoded in UTF-8, UTF-16 or ISO 8859-1.
    ///
    /// # Errors
    /// [`ConfigError::File`] if the file cannot be read or parsed, and the errors of [`Self::load`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let path = path.as_ref();
        let failed = |reason: String| ConfigError::File { path: path.display().to_string(), reason };
        let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        Self::from_properties(&text::decode(&bytes)).map_err(|error| match error {
            ConfigError::Syntax(reason) => failed(reason),
            error => error,
        })
    }

    /// Creates a configuration from the properties of a file, and returns it with warnings for the user.
    ///
    /// `clients` holds [`PRODUCER`], [`CONSUMER`], both, or neither for an admin client. The configs of other clients
    /// are skipped. Unknown and unsupported configs are skipped with a warning. References to `config.providers` are
    /// resolved in the rest. A later pair overrides an earlier one with the same name. With `PLAINTEXT`, an `ssl.*` or
    /// `sasl.*` config that has an error is skipped with a warning too, as is a config of the other `group.protocol`,
    /// and one for the schema registry that cannot be resolved.
    ///
    /// # Errors
    /// - [`ConfigError::Invalid`] for an invalid value.
    /// - [`ConfigError::Refused`] for a producer's `partitioner.class`.
    /// - [`ConfigError::Provider`] for a reference that cannot be resolved.
    pub fn load(
        pairs: impl IntoIterator<Item = (String, String)>,
        clients: &[&[Setting]],
    ) -> Result<(Self, Vec<String>), ConfigError> {
        let pairs: BTreeMap<String, String> = pairs.into_iter().collect();
        let providers = Providers::new(&pairs);
        let is_used =
            |name: &str| clients.iter().copied().flatten().chain(COMMON).any(|row| row.name == name);
        let is_producer = is_used("partitioner");
        let is_plaintext =
            pairs.get("security.protocol").is_none_or(|name| name.trim().eq_ignore_ascii_case("PLAINTEXT"));
        let has_secret = pairs.keys().any(|name| is_secret(name));
        let (mut config, mut warnings, mut ignored) = (Self::default(), Vec::new(), Vec::new());
        for (name, written) in pairs.iter().filter(|(name, _)| !is_provider_config(name)) {
            let is_empty = written.trim().is_empty();
            let is_required = is_producer && name == REQUIRED_BY_PRODUCERS && !is_empty;
            if setting(name).is_none() && !is_required {
                // If a key or a JAAS entry lacks its line continuations, parts of it are read as names.
                let may_be_secret = has_secret && !name.contains('.');
                // Escaping shows invisible characters that keep a name from being recognised.
                ignored.push(if may_be_secret {
                    "[hidden]".to_owned()
                } else {
                    name.escape_default().to_string()
                });
            }
            // This client pushes no metrics, whatever the file says.
            if (!is_used(name) && !is_required) || name == "enable.metrics.push" {
                continue;
            }
            // Templates leave the id empty for a producer without transactions.
            if name == "transactional.id" && is_empty {
                continue;
            }
            match config.set_resolved(name, written, &providers, &mut warnings) {
                Err(_) if is_plaintext && (name.starts_with("ssl.") || name.starts_with("sasl.")) => {
                    ignored.push(name.clone());
                }
                // An application's reference to the registry's password must not stop a client that needs no registry.
                Err(error) if is_for_registry(name) => warnings.push(format!("ignoring {error}")),
                result => result?,
            }
        }
        for (name, reason) in config.of_other_protocol() {
            config.values.remove(name);
            warnings.push(format!("ignoring {name}: {reason}"));
        }
        ignored.dedup();
        if !ignored.is_empty() {
            warnings.push(format!("ignoring unknown or unsupported configs: {}", ignored.join(", ")));
        }
        Ok((config, warnings))
    }

    /// Sets a config to the value that is `written` in a file, after resolving its references.
    fn set_resolved(
        &mut self,
        name: &str,
        written: &str,
        providers: &Providers,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let unresolved = |reason| ConfigError::Provider { name: name.into(), reason };
        let resolved = providers.resolve(written).map_err(unresolved)?;
        warnings.extend(resolved.warnings.iter().map(|warning| format!("{name}: {warning}")));
        self.set(name, resolved.value).map(drop).map_err(|mut error| {
            // A provided value may be a secret, so report the reference instead.
            if let ConfigError::Invalid { value, .. } = &mut error {
                written.trim().clone_into(value);
            }
            error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENVIRONMENT: &str = "config.providers=env\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

    fn load(text: &str, clients: &[&[Setting]]) -> Result<(ClientConfig, Vec<String>), ConfigError> {
        let properties = properties::parse(&format!("{ENVIRONMENT}{text}")).unwrap();
        ClientConfig::load(properties.into_iter().map(|property| (property.name, property.value)), clients)
    }

    #[test]
    fn references_are_resolved_unless_the_allow_list_excludes_them() {
        let text = format!("\u{feff}{ENVIRONMENT}group.id=${{env:CARGO_PKG_NAME}}");
        assert_eq!(ClientConfig::from_properties(&text).unwrap().text("group.id"), "ottla-client");
        let text = "config.providers.env.param.allowlist.pattern=KAFKA_.*\nclient.id=${env:PATH}";
        let (config, warnings) = load(text, &[]).unwrap();
        assert_eq!(config.text("client.id"), "${env:PATH}");
        let why = "PATH does not match allowlist.pattern KAFKA_.*";
        assert_eq!(warnings, [format!("client.id: ${{env:PATH}} is not replaced: {why}")]);
    }

    #[test]
    fn configs_without_effect_do_not_fail() {
        let text = "sasl.jaas.config=${env:NOT_SET}\nspecific.avro.reader=x\ngroup.id=${env:NOT_SET}\nacks=2\n\
                    transactional.id=t\nenable.metrics.push=true\nretries=x\nretries=1";
        let (config, warnings) = load(text, &[]).unwrap();
        assert_eq!(Ok(config), ClientConfig::from_pairs([("retries", "1")]));
        let names = "sasl.jaas.config, specific.avro.reader";
        assert_eq!(warnings, [format!("ignoring unknown or unsupported configs: {names}")]);
    }

    #[test]
    fn configs_of_the_other_group_protocol_are_skipped_with_a_warning() {
        let both = "session.timeout.ms=9000\ngroup.remote.assignor=range";
        for (protocol, kept, skipped) in [
            ("CONSUMER", "group.remote.assignor", "session.timeout.ms"),
            ("classic", "session.timeout.ms", "group.remote.assignor"),
        ] {
            let (config, warnings) =
                load(&format!("group.protocol={protocol}\n{both}"), &[CONSUMER]).unwrap();
            assert_eq!(config.text("group.protocol"), protocol.to_lowercase());
            assert_eq!((config.is_set(kept), config.is_set(skipped), warnings.len()), (true, false, 1));
            assert!(warnings[0].starts_with(&format!("ignoring {skipped}: ")), "{warnings:?}");
        }
    }

    #[test]
    fn lines_of_a_key_without_continuations_do_not_reach_the_warning() {
        let text = "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGHAgEA\nAwEHBG0w\nspecific.avro.reader=x";
        let (_, warnings) = load(text, &[]).unwrap();
        assert_eq!(warnings, ["ignoring unknown or unsupported configs: [hidden], specific.avro.reader"]);
    }

    #[test]
    fn registry_configs_are_kept_and_hidden_and_do_not_fail() {
        let text = "schema.registry.url=http://u:hunter2@r:1\nbasic.auth.user.info=${env:NOT_SET}";
        let (config, warnings) = load(text, &[]).unwrap();
        assert_eq!(config.list("schema.registry.url"), ["http://u:hunter2@r:1"]);
        assert!(!format!("{config:?}").contains("hunter2"));
        assert_eq!(warnings, ["ignoring basic.auth.user.info: environment variable NOT_SET is not set"]);
    }

    #[test]
    fn producer_takes_the_transactional_id_unless_it_is_empty() {
        for id in ["t", ""] {
            let (config, _) = load(&format!("transactional.id={id}"), &[PRODUCER]).unwrap();
            assert_eq!(config.text("transactional.id"), id);
        }
    }

    #[test]
    fn configs_that_cannot_be_honoured_fail_without_showing_provided_values() {
        let error = |text, clients| load(text, clients).unwrap_err().to_string();
        assert!(error("security.protocol=TLS", &[]).contains("must be one of PLAINTEXT, SSL"));
        assert_eq!(
            error("security.protocol=SASL_SSL\nsasl.jaas.config=${env:NOT_SET}", &[]),
            "sasl.jaas.config: environment variable NOT_SET is not set"
        );
        assert!(error("partitioner.class=x.Y", &[PRODUCER]).contains("Java classes cannot be loaded"));
        assert_eq!(
            error("group.id=${env:NOT_SET}", &[CONSUMER]),
            "group.id: environment variable NOT_SET is not set"
        );
        assert_eq!(
            error("retries=${env:PATH}", &[]),
            "retries=${env:PATH}: must be a number from 0 to 2147483647"
        );
    }
}
