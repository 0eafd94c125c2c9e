//! Client configuration. Configs have Kafka's names and are validated when they are set.
//!
//! One [`ClientConfig`] can be used for producers, consumers and admin clients; each reads the configs that apply to
//! it. [`COMMON`], [`PRODUCER`] and [`CONSUMER`] list the configs with their defaults. [`REFUSED`] lists the configs of
//! Apache Kafka's clients that are not supported.

mod builder;
mod file;
mod security;
mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub use builder::{Acks, Compression, ConfigBuilder, OffsetReset};
use ottla_auth::Secret;
pub use ottla_auth::{ScramMechanism, SecurityProtocol};
pub use ottla_login::{OAuthToken, TokenProvider};
use security::Tokens;
pub(crate) use table::NOT_FOR_SHARE_GROUPS;
use table::OF_ONE_PROTOCOL;
pub use table::{
    COMMON, CONSUMER, Kind, PRODUCER, REFUSED, SETTINGS, Setting, is_for_registry, is_secret, refusal,
    setting,
};

/// An error in a client's configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The config name is known neither to this client nor to Apache Kafka's clients.
    #[error("unknown config {name}; {hint}")]
    Unknown {
        /// The unknown name.
        name: String,
        /// A hint that lists similar names, or all names if none is similar.
        hint: String,
    },
    /// The config exists in Apache Kafka's clients but is not supported here.
    #[error("{name} is not supported: {reason}")]
    Refused {
        /// The config name.
        name: String,
        /// Why the config is not supported, and the alternative if there is one.
        reason: &'static str,
    },
    /// The value is invalid, either by itself or in combination with other configs.
    #[error("{name}={value}: must be {allowed}")]
    Invalid {
        /// The config name.
        name: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// The text is not a valid Java properties file. Contains the line number and the problem.
    #[error("cannot parse the properties: {0}")]
    Syntax(String),
    /// A properties file could not be read or parsed.
    #[error("cannot read {path}: {reason}")]
    File {
        /// The path of the file.
        path: String,
        /// The I/O error, or the line number and the syntax problem.
        reason: String,
    },
    /// A reference to a config provider, such as `${env:NAME}`, could not be resolved.
    #[error("{name}: {reason}")]
    Provider {
        /// The config name.
        name: String,
        /// The provider, variable, file or key that is missing.
        reason: String,
    },
    /// The TLS or SASL configs conflict, or a key store, trust store or JAAS file cannot be loaded.
    #[error("{reason}")]
    Security {
        /// The config and the cause. It contains no secret.
        reason: String,
    },
}

/// The configuration of a producer, consumer or admin client, using Kafka's config names.
///
/// Unset configs have the defaults of Apache Kafka's Java clients, except that socket buffer sizes are left to the
/// operating system and `enable.metrics.push` is `false`. The `Debug` output hides [secrets](is_secret).
///
/// ```
/// use ottla_client::ClientConfig;
///
/// let config = ClientConfig::from_pairs([("bootstrap.servers", "localhost:9092"), ("linger.ms", "20")])?;
/// assert_eq!(config.int("linger.ms"), 20);
/// assert_eq!(config.int("batch.size"), 16384);
/// assert!(ClientConfig::from_pairs([("linger", "20")]).unwrap_err().to_string().contains("linger.ms"));
/// # Ok::<(), ottla_client::ConfigError>(())
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClientConfig {
    values: BTreeMap<&'static str, Secret>,
    tokens: Option<Tokens>,
    loaded: Option<security::Loaded>,
    trust: Option<security::Trust>,
    caller: Option<security::Caller>,
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |name, value| if is_secret(name) { "[hidden]" } else { Secret::expose(value) };
        let values: BTreeMap<_, _> =
            self.values.iter().map(|(name, value)| (name, shown(name, value))).collect();
        f.debug_struct("ClientConfig").field("values", &values).field("tokens", &self.tokens).finish()
    }
}

impl ClientConfig {
    /// Creates a configuration with `bootstrap.servers` set to a comma-separated list of `host:port` addresses. The
    /// addresses are validated when a client is created.
    pub fn new(bootstrap_servers: &str) -> Self {
        Self {
            values: BTreeMap::from([("bootstrap.servers", bootstrap_servers.into())]),
            tokens: None,
            loaded: None,
            trust: None,
            caller: None,
        }
    }

    /// Creates a configuration from name-value pairs. A later pair overrides an earlier one with the same name.
    ///
    /// # Errors
    /// Returns the first error of [`Self::set`].
    pub fn from_pairs<N: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (N, V)>,
    ) -> Result<Self, ConfigError> {
        let mut config = Self::default();
        for (name, value) in pairs {
            config.set(name.as_ref(), value.as_ref())?;
        }
        Ok(config)
    }

    /// Sets a config. Whitespace around the value is removed.
    ///
    /// # Errors
    /// - [`ConfigError::Unknown`] if the name is unknown.
    /// - [`ConfigError::Refused`] if only Apache Kafka's clients support the config.
    /// - [`ConfigError::Invalid`] if the value is invalid.
    pub fn set(&mut self, name: &str, value: impl ToString) -> Result<&mut Self, ConfigError> {
        let setting = setting(name).ok_or_else(|| match refusal(name) {
            Some(reason) => ConfigError::Refused { name: name.into(), reason },
            None => unknown(name),
        })?;
        let value = check(setting, value.to_string().trim())?;
        self.values.insert(setting.name, value.into());
        Ok(self)
    }

    /// Sets a config like [`Self::set`], but takes and returns the configuration by value.
    pub fn with(mut self, name: &str, value: impl ToString) -> Result<Self, ConfigError> {
        self.set(name, value)?;
        Ok(self)
    }

    /// Returns whether the config was set explicitly, even if to its default value.
    pub fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// Returns the configs that are set although they belong to the other group protocol, each with the reason.
    pub(crate) fn of_other_protocol(&self) -> Vec<(&'static str, &'static str)> {
        let other =
            OF_ONE_PROTOCOL.iter().filter(|(_, protocol, _)| *protocol != self.text("group.protocol"));
        other.filter(|(name, ..)| self.is_set(name)).map(|(name, _, reason)| (*name, *reason)).collect()
    }

    /// Returns the value of a config, or its default. Returns an empty string if it has neither.
    ///
    /// # Panics
    /// Panics if `name` is not in [`SETTINGS`].
    pub fn text(&self, name: &str) -> &str {
        let setting = setting(name).unwrap_or_else(|| panic!("unknown config {name}"));
        self.values.get(name).map_or(setting.default, Secret::expose)
    }

    /// Returns the value of a numeric config, in the unit that its name indicates, such as `.ms` or `.bytes`.
    ///
    /// # Panics
    /// Panics if `name` is not in [`SETTINGS`] or the value is not a number.
    pub fn int(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or_else(|_| panic!("config {name} is not a number"))
    }

    /// Returns the value of a config in milliseconds as a duration. A negative value becomes zero.
    ///
    /// # Panics
    /// Panics like [`Self::int`].
    pub fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.int(name).max(0) as u64)
    }

    /// Returns whether the value of a config is `true`, ignoring case.
    ///
    /// # Panics
    /// Panics like [`Self::text`].
    pub fn bool(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    /// Returns the non-empty, trimmed items of a comma-separated config.
    ///
    /// # Panics
    /// Panics like [`Self::text`].
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.text(name).split(',').map(str::trim).filter(|part| !part.is_empty()).collect()
    }
}

/// Validates a value and returns its normalized form.
fn check(setting: &Setting, value: &str) -> Result<String, ConfigError> {
    let number = value.parse::<i64>().ok();
    let is_in = |min: i64, max: i64| number.is_some_and(|number| (min..=max).contains(&number));
    let ignoring_case =
        |words: &[&'static str]| words.iter().find(|word| word.eq_ignore_ascii_case(value)).copied();
    let kept = match setting.kind {
        Kind::Bool => ignoring_case(&["true", "false"]),
        Kind::Int(min, max) => is_in(min, max).then_some(value),
        Kind::IntOr(other, min, max) => (number == Some(other) || is_in(min, max)).then_some(value),
        Kind::OneOf(words) => words.contains(&value).then_some(value),
        Kind::AnyCase(words) => ignoring_case(words),
        Kind::Name => (!value.is_empty()).then_some(value),
        Kind::Text | Kind::List => Some(value),
    };
    kept.map(str::to_owned).ok_or_else(|| ConfigError::Invalid {
        name: setting.name.into(),
        value: value.into(),
        allowed: allowed(setting),
    })
}

fn allowed(setting: &Setting) -> String {
    match setting.kind {
        Kind::Bool => "true or false".to_owned(),
        Kind::Int(min, i64::MAX) => format!("a number of at least {min}"),
        Kind::Int(min, max) => format!("a number from {min} to {max}"),
        Kind::IntOr(other, min, max) => format!("{other} or a number from {min} to {max}"),
        Kind::OneOf([word]) | Kind::AnyCase([word]) => format!("{word} ({})", setting.doc),
        Kind::OneOf(words) | Kind::AnyCase(words) => format!("one of {}", words.join(", ")),
        Kind::Name => "a non-empty string, or unset".to_owned(),
        Kind::Text | Kind::List => "a string".to_owned(),
    }
}

/// Builds the error for an unknown name. It suggests the names that share the most words with it, and among those the
/// longest prefix.
fn unknown(name: &str) -> ConfigError {
    let words: Vec<&str> = name.split(['.', '_', '-']).filter(|word| word.len() > 1).collect();
    let likeness = |known: &str| {
        let shared = words.iter().filter(|word| known.split('.').any(|part| part == **word)).count();
        (shared, known.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count())
    };
    let all = || SETTINGS.into_iter().flatten().map(|row| row.name);
    let best = all().map(likeness).max().filter(|(shared, _)| *shared > 0);
    let mut near: Vec<&str> = all().filter(|known| Some(likeness(known)) == best).collect();
    near.sort_unstable();
    near.truncate(5);
    let hint = match near.is_empty() {
        true => format!("the known configs are {}", all().collect::<Vec<_>>().join(", ")),
        false => format!("did you mean {}?", near.join(", ")),
    };
    ConfigError::Unknown { name: name.into(), hint }
}

#[cfg(test)]
mod apache_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_allowed_and_names_are_unique() {
        let rows = SETTINGS.concat();
        for (i, row) in rows.iter().enumerate() {
            let none = row.kind == Kind::Name && row.default.is_empty();
            assert!(none || check(row, row.default).as_deref() == Ok(row.default), "{}", row.name);
            assert!(!rows[..i].iter().any(|earlier| earlier.name == row.name), "{} twice", row.name);
        }
    }

    #[test]
    fn config_errors_describe_the_valid_values() {
        let error = |name, value| ClientConfig::default().set(name, value).unwrap_err().to_string();
        assert_eq!(error("acks", "2"), "acks=2: must be one of all, -1, 0, 1");
        assert_eq!(error("linger.ms", "soon"), "linger.ms=soon: must be a number of at least 0");
        assert_eq!(error("batch.size", "-1"), "batch.size=-1: must be a number from 0 to 2147483647");
        assert!(
            error("security.protocol", "TLS").contains("one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL")
        );
        assert!(error("ssl.keystore.path", "x").contains("did you mean ssl.keystore.password?"));
        assert!(error("key.serializer", "x").contains("keys and values are bytes"));
        assert_eq!(
            error("compression.gzip.level", "0"),
            "compression.gzip.level=0: must be -1 or a number from 1 to 9"
        );
        for level in ["0", "18", "-1", "fast"] {
            let expected = format!("compression.lz4.level={level}: must be a number from 1 to 17");
            assert_eq!(error("compression.lz4.level", level), expected);
        }
        assert!(error("bootstrap.serverz", "a:1").contains("did you mean bootstrap.servers?"));
        assert!(error("nonsense", "1").contains("the known configs are bootstrap.servers, "));
    }

    #[test]
    fn getters_parse_values_and_fall_back_to_defaults() {
        let config = ClientConfig::from_properties("bootstrap.servers = a:1, b:2,\nlinger.ms=7").unwrap();
        assert_eq!(config.list("bootstrap.servers"), ["a:1", "b:2"]);
        assert_eq!(config.millis("linger.ms"), Duration::from_millis(7));
        assert!(config.bool("enable.idempotence") && !config.is_set("enable.idempotence"));
        assert_eq!(config.text("group.id"), "");
        let config = ClientConfig::from_pairs([("metadata.recovery.strategy", "NONE")]).unwrap();
        assert_eq!(config.text("metadata.recovery.strategy"), "none");
    }
}
