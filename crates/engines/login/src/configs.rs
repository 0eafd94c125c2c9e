//! Reads the `sasl.*` configs of one mechanism, for a listener or a client.

use std::str::FromStr;
use std::time::Duration;

use crate::mechanism::Mechanism;
use crate::{ConfigError, SystemProperties};

/// Returns the value of a config, or `None` if it is not set. A node's lookup applies the listener prefix.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The configs that a client reads or knowingly ignores, by Kafka's and librdkafka's names.
pub const CLIENT_CONFIGS: &[&str] = &[
    "enable.sasl.oauthbearer.unsecure.jwt",
    "https.ca.location",
    "https.ca.pem",
    "sasl.aws.access.key.id",
    "sasl.aws.region",
    "sasl.aws.secret.access.key",
    "sasl.aws.session.token",
    "sasl.client.callback.handler.class",
    "sasl.jaas.config",
    "sasl.kerberos.keytab",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.kerberos.ticket.renew.jitter",
    "sasl.kerberos.ticket.renew.window.factor",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.aud",
    "sasl.oauthbearer.assertion.claim.exp.seconds",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.jti.include",
    "sasl.oauthbearer.assertion.claim.nbf.seconds",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.assertion.template.file",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.password",
    "sasl.username",
];

/// The client configs whose values are secret.
pub const SECRET_CONFIGS: &[&str] = &[
    "sasl.aws.access.key.id",
    "sasl.aws.secret.access.key",
    "sasl.aws.session.token",
    "sasl.jaas.config",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.config",
    "sasl.password",
];

/// The package of Kafka's own login modules and callback handlers.
pub const KAFKA_PACKAGE: &str = "org.apache.kafka.common.security.";

/// The package of Strimzi's callback handlers.
const STRIMZI_PACKAGE: &str = "io.strimzi.kafka.oauth.";

/// The source of an OAuth JAAS entry. The URLs and files of a request need Kafka's allow-lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The files or the environment of this process.
    Operator,
    /// A dynamic config, or a mirror.
    Request,
}

/// The configs of one mechanism. On a node, a config with the mechanism's prefix overrides the one without.
#[derive(Clone, Copy)]
pub struct Configs<'a> {
    pub lookup: Lookup<'a>,
    pub system: &'a SystemProperties,
    pub mechanism: Mechanism,
    /// `None` for a client.
    pub listener: Option<&'a str>,
    pub origin: Origin,
}

impl Configs<'_> {
    /// Returns the trimmed value of a config. A blank value counts as not set.
    pub fn text(&self, name: &str) -> Option<String> {
        self.prefixed(name).or_else(|| self.unprefixed(name))
    }

    /// Returns a config that a node accepts only with the mechanism's prefix.
    pub fn prefixed(&self, name: &str) -> Option<String> {
        match self.listener {
            Some(_) => self.unprefixed(&format!("{}.{name}", self.mechanism.name().to_lowercase())),
            None => self.unprefixed(name),
        }
    }

    pub fn unprefixed(&self, name: &str) -> Option<String> {
        (self.lookup)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns the name under which a user sets a config that needs the prefix.
    pub fn prefixed_name(&self, name: &str) -> String {
        let prefix =
            self.listener.map(|listener| format!("listener.name.{listener}.{}.", self.mechanism.name()));
        prefix.unwrap_or_default().to_lowercase() + name
    }

    pub fn number<T: FromStr>(&self, name: &str, default: T) -> Result<T, ConfigError> {
        let Some(value) = self.text(name) else { return Ok(default) };
        value
            .parse()
            .map_err(|_| ConfigError::new(name, format!("{value:?} is not a number in the allowed range")))
    }

    pub fn millis(&self, name: &str, default: u64) -> Result<Duration, ConfigError> {
        // The bound keeps sums with an `Instant` from overflowing.
        Ok(Duration::from_millis(self.number(name, default)?.min(u32::MAX.into())))
    }

    /// Returns a boolean config whose default is false.
    pub fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        let Some(value) = self.text(name) else { return Ok(false) };
        value
            .to_lowercase()
            .parse()
            .map_err(|_| ConfigError::new(name, format!("{value:?} is not true or false")))
    }
}

/// Returns the elements of a comma-separated list.
pub fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|element| !element.is_empty())
}

/// Returns which of the `supported` classes the value of a config is. Kafka's are named relative to [`KAFKA_PACKAGE`].
pub fn standard_class(
    config: &str,
    class: Option<String>,
    supported: &[&'static str],
) -> Result<Option<&'static str>, ConfigError> {
    let Some(class) = class else { return Ok(None) };
    // Kafka 3.1 to 3.9 had the OAuth handlers in this package.
    let name = class.replace("oauthbearer.secured.", "oauthbearer.");
    let full =
        |name: &&str| format!("{}{name}", if name.starts_with(STRIMZI_PACKAGE) { "" } else { KAFKA_PACKAGE });
    if let Some(found) = supported.iter().find(|supported| full(supported) == name) {
        return Ok(Some(found));
    }
    let supported: Vec<_> = supported.iter().map(full).collect();
    let supported = supported.join(", ");
    Err(ConfigError::new(
        config,
        format!("Ottla cannot run the Java class {class}; supported here: {supported}"),
    ))
}
