//! The configs of a node that restrict access or choose where data is stored.

use ottla_login::STRIMZI_CHECKS;
use ottla_metadata::configs::split_listener_prefix;
use ottla_metadata::topic_policies;
use ottla_settings::Unapplied;
use ottla_settings::value::is_off;

use super::properties::Properties;

/// The configs that name log directories.
pub(super) const DIRECTORIES: [&str; 4] = ["log.dirs", "log.dir", "metadata.log.dir", "cordoned.log.dirs"];

/// The configs without which a node would start, and allow more.
pub const RESTRICTIONS: &[&str] = &[
    "alter.config.policy.class.name",
    "authorizer.class.name",
    "connections.max.reauth.ms",
    "create.topic.policy.class.name",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "http.console.mode",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "max.connection.creation.rate",
    "max.connections",
    "max.connections.per.ip",
    "max.connections.per.ip.overrides",
    "mirror.aws.allowed.hosts",
    "principal.builder.class",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.groups.claim.name",
    "sasl.oauthbearer.groups.prefix",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.server.callback.handler.class",
    "security.inter.broker.protocol",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.engine.factory.class",
    "ssl.principal.mapping.rules",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// The parameters that restrict a config provider.
pub(super) const ALLOW_LISTS: [&str; 2] = ["allowlist.pattern", "allowed.paths"];

/// The names that other distributions, images and clients have for a protection, each before Kafka's.
pub const ALIASES: [(&str, &str); 17] = [
    ("authorizer", "authorizer.class.name"),
    ("authorizer.class", "authorizer.class.name"),
    ("client.auth", "ssl.client.auth"),
    ("confluent.metadata.server.sasl.oauthbearer.groups.claim.name", "sasl.oauthbearer.groups.claim.name"),
    ("confluent.oauth.groups.claim.name", "sasl.oauthbearer.groups.claim.name"),
    ("data.dir", "log.dirs"),
    ("data.dirs", "log.dirs"),
    ("logs.dir", "log.dirs"),
    ("metadata.dir", "metadata.log.dir"),
    ("oidc.group.claim.path", "sasl.oauthbearer.groups.claim.name"),
    ("principal.builder.class.name", "principal.builder.class"),
    ("sasl.oauthbearer.groups.claim", "sasl.oauthbearer.groups.claim.name"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.client.authentication", "ssl.client.auth"),
    ("ssl.crl.enable", "ssl.crl.location"),
    ("tls.client.auth", "ssl.client.auth"),
    ("tls.truststore.file", "ssl.truststore.location"),
];

/// Returns whether a config, with any listener and mechanism prefix, is a protection.
pub fn is_protection(name: &str) -> bool {
    let ends_with = |base: &&str| name.strip_suffix(base).is_some_and(|prefix| prefix.ends_with('.'));
    match split_listener_prefix(name) {
        (Some(_), _) => RESTRICTIONS.iter().any(ends_with),
        (None, _) => {
            RESTRICTIONS.contains(&name)
                || DIRECTORIES.contains(&name)
                || ALLOW_LISTS.iter().any(ends_with)
                || topic_policies::is_meant(name)
        }
    }
}

/// Returns the protection that `name` ends with, if a prefix that a node does not read precedes it. Such a config has
/// no effect, although the operator probably expects one.
///
/// Names under the prefixes of known plugins are not reported. They configure the plugins' own clients and servers.
pub(super) fn behind_unread_prefix(name: &str, is_listener: impl Fn(&str) -> bool) -> Option<&'static str> {
    const OF_PLUGINS: [&str; 7] =
        ["listener.name.", "confluent.", "cruise.control.", "kafka.rest.", "zookeeper.", "rlmm.", "rsm."];
    const OF_CLIENTS: [&str; 6] =
        ["ssl.cipher.", "ssl.crl.", "ssl.enabled.", "ssl.engine.", "ssl.truststore.", "sasl.jaas."];
    const OF_SERVERS: [&str; 3] = ["listener", "max.connection", "sasl.enabled."];
    const OWN_WORDS: [&str; 11] = [
        "broker",
        "server",
        "listener",
        "ssl",
        "tls",
        "sasl",
        "sasl_ssl",
        "sasl_plaintext",
        "plain",
        "gssapi",
        "oauthbearer",
    ];
    let ends =
        RESTRICTIONS.iter().filter_map(|base| Some((name.strip_suffix(base)?.strip_suffix('.')?, *base)));
    let (prefix, base) = ends.min_by_key(|(prefix, _)| prefix.len())?;
    // A plugin's own client or server could have a config with this name too.
    let is_shared = OF_CLIENTS.iter().chain(&OF_SERVERS).any(|it| base.starts_with(it));
    let is_own_word = |word| OWN_WORDS.contains(&word) || word.starts_with("scram-") || is_listener(word);
    let is_mistake = match Vec::from_iter(prefix.split('.'))[..] {
        // The listener's name is missing.
        ["listener", "name"] | ["listener", "name", "oauthbearer"] => true,
        // The config is not read under this mechanism.
        ["listener", "name", listener, mechanism] => {
            let is_of_other = base.starts_with("sasl.oauthbearer.") && mechanism != "oauthbearer";
            is_listener(listener) && (is_of_other || base.starts_with("ssl."))
        }
        ["confluent"] => !is_shared,
        // A prefix that consists only of a node's own words belongs to no plugin.
        ref words => {
            words.iter().copied().all(is_own_word)
                || !is_shared && !OF_PLUGINS.iter().any(|it| name.starts_with(it))
        }
    };
    is_mistake.then_some(base)
}

/// Returns the topic policies in a node's own configs, where they would have no effect.
pub(super) fn static_policies(properties: &Properties) -> impl Iterator<Item = Unapplied> {
    const REMEDY: &str = "a topic policy is a dynamic config; remove it here, and set it with `ottla configs set broker default`";
    let policies = properties.iter().filter(|it| topic_policies::is_meant(&it.name));
    policies.map(|it| Unapplied::new(&it.place, &it.name, REMEDY))
}

/// Returns the checks of Strimzi's handler that are written as configs of a node that uses it.
pub(super) fn misplaced_oauth_options(properties: &Properties) -> impl Iterator<Item = Unapplied> {
    let is_used = properties.iter().any(|it| it.value.contains(".JaasServerOauthValidatorCallbackHandler"));
    let options = properties
        .iter()
        .filter(move |it| is_used && STRIMZI_CHECKS.iter().any(|name| it.name.ends_with(name)));
    options.map(|it| {
        Unapplied::new(&it.place, &it.name, "has no effect here; move it into the listener's JAAS entry")
    })
}

/// Returns whether setting `name` to `value` would turn off a check that a node with `properties` makes. Such a value
/// takes effect only under its exact name.
pub(super) fn loosens(name: &str, value: &str, properties: &Properties) -> bool {
    let base = split_listener_prefix(name).1;
    let strictness = |value: &str| ["requested", "required"].iter().position(|it| *it == value.trim());
    match base {
        "ssl.client.auth" => {
            strictness(value) < properties.value(name).or(properties.value(base)).and_then(strictness)
        }
        "ssl.endpoint.identification.algorithm" | "authorizer.class.name" => is_off(value),
        _ => base.split('.').any(|word| word == "allow") && !is_off(value),
    }
}
