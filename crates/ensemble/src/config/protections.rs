//! The configs that restrict access or choose where data is stored. Each is applied, or stops the start.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_auth::JaasFile;
use ottla_settings::spelling::{fold, nearest};
use ottla_settings::value::is_off;
use ottla_settings::{Setting, SystemProperties, Unapplied};

use super::security::tls_names;
use super::text::{ConfigError, Configs};

const JAAS_FILE: &str = "java.security.auth.login.config";

const SASL: &str = "SASL and Kerberos are not supported";
const DIGEST_SWITCH: &str = "DigestAuthenticationProvider.enabled";

/// The protections besides `ssl.*` that are honoured.
const HONOURED: [&str; 11] = [
    "clientPortAddress",
    "dataDir",
    "dataLogDir",
    "datadir.autocreate",
    "db.autocreate",
    "maxClientCnxns",
    "maxCnxns",
    "metricsProvider.httpHost",
    "secureClientPort",
    "secureClientPortAddress",
    "sslQuorum",
];

/// The names, or prefixes if they end with a dot, that must be [harmless](is_harmless), with the reason.
const UNSUPPORTED: &[(&str, &str)] = &[
    (JAAS_FILE, SASL),
    ("kerberos.", SASL),
    ("quorum.auth.enableSasl", SASL),
    ("quorum.auth.learnerRequireSasl", SASL),
    ("quorum.auth.serverRequireSasl", SASL),
    ("requireClientAuthScheme", SASL),
    ("sessionRequireClientSASLAuth", SASL),
    ("superUser", SASL),
    ("superUser.", SASL),
    (
        "authProvider.",
        "authentication providers are not supported; the schemes are world, auth, digest and ip",
    ),
    ("enforce.auth.enabled", "requiring authentication is not supported"),
    (DIGEST_SWITCH, "digest logins cannot be turned off"),
    ("DigestAuthenticationProvider.digestAlg", "digests always use SHA-1"),
    ("skipACL", "ACLs are always checked"),
    ("enforceQuota", "quotas are not enforced"),
    ("audit.enable", "there is no audit log"),
    ("client.portUnification", "a port serves either TLS or plaintext"),
    ("portUnification", "a port serves either TLS or plaintext"),
    ("metricsProvider.ssl.", "metrics are served without TLS"),
    ("group.", "hierarchical quorums are not supported"),
    ("weight.", "hierarchical quorums are not supported"),
    ("oraclePath", "oracle quorums are not supported"),
    ("ssl.", "this TLS config is not supported"),
];

/// Those of [`UNSUPPORTED`] without which the server is stricter than asked. As `-D` options they are only ignored.
pub const RELAXATIONS: [&str; 4] = ["skipACL", "superUser", "portUnification", "client.portUnification"];

/// The variables from which the images of Bitnami and Confluent write a protection into `zoo.cfg`, with its config.
const IMAGE_VARIABLES: [(&str, &str); 9] = [
    ("ZOO_ENABLE_AUTH", "sessionRequireClientSASLAuth"),
    ("ZOO_ENABLE_QUORUM_AUTH", "quorum.auth.enableSasl"),
    ("ZOO_TLS_CLIENT_ENABLE", "secureClientPort"),
    ("ZOO_TLS_QUORUM_ENABLE", "sslQuorum"),
    ("ZOOKEEPER_AUTH_PROVIDER_SASL", "authProvider.sasl"),
    ("ZOOKEEPER_CLIENT_PORT_ADDRESS", "clientPortAddress"),
    ("ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME", "requireClientAuthScheme"),
    ("ZOOKEEPER_SECURE_CLIENT_PORT", "secureClientPort"),
    ("ZOOKEEPER_SSL_QUORUM", "sslQuorum"),
];

/// Fails if a config, a `-D` option or a variable asks for a protection that would not take effect.
pub fn check(
    configs: &Configs<'_>,
    system: &SystemProperties,
    variables: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let mut problems = Vec::new();
    for (name, setting) in system.settings() {
        if name == JAAS_FILE || name.starts_with("login.config.url.") {
            problems.extend(
                enables_sasl(setting, configs, system)
                    .then(|| Unapplied::unsupported(&setting.source, name, SASL)),
            );
        } else if unsupported(name).is_some_and(|(_, reason)| reason == SASL) && !RELAXATIONS.contains(&name)
        {
            // Guides often omit the prefix `zookeeper.`.
            problems.extend(unapplied(name, setting, configs));
        }
    }
    problems.extend(configs.values.iter().filter_map(|(name, setting)| unapplied(name, setting, configs)));
    for (variable, name) in IMAGE_VARIABLES {
        if variables.get(variable).is_some_and(|value| !is_off(value)) && !configs.values.contains_key(name) {
            problems.push(match unsupported(name) {
                Some((_, reason)) => Unapplied::unsupported(variable, name, reason),
                None => {
                    Unapplied::new(variable, name, "this variable is not read; set the config in the file")
                }
            });
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(ConfigError::all(&problems)) }
}

fn unapplied(name: &str, setting: &Setting, configs: &Configs<'_>) -> Option<Unapplied> {
    // ZooKeeper adds this prefix to the names in the file, so one that has it already is ignored.
    let bare = name.trim_start_matches("-D").trim_start_matches("zookeeper.");
    let honoured = nearest(bare, HONOURED.map(str::to_owned).into_iter().chain(tls_names()));
    match (honoured, setting.text()) {
        (Some(_), None) => Some(Unapplied::computed(&setting.source, name)),
        (Some((right, _)), Some(value)) => {
            let has_tls = ["secureClientPort", "sslQuorum"]
                .iter()
                .any(|name| configs.get(name).is_some_and(|it| !is_off(it)));
            let restricts = match right.as_str() {
                "datadir.autocreate" | "db.autocreate" => is_off(value),
                right => {
                    !is_off(value)
                        && !["0", "0.0.0.0"].contains(&value)
                        && (has_tls || !right.starts_with("ssl."))
                }
            };
            (restricts
                && right != name
                && configs.get(&right).is_none_or(|given| given != value && is_off(given)))
            .then(|| Unapplied::misspelt(&setting.source, name, &right))
        }
        (None, value) => {
            let (right, reason) = unsupported(bare)?;
            if right != name && RELAXATIONS.contains(&right)
                || value.is_some_and(|value| is_harmless(right, value))
            {
                configs.get(right);
                return None;
            }
            Some(Unapplied::unsupported(&setting.source, name, reason))
        }
    }
}

/// Returns the right spelling of an unsupported protection, and the reason.
fn unsupported(name: &str) -> Option<(&str, &'static str)> {
    UNSUPPORTED.iter().find_map(|&(known, reason)| match known.ends_with('.') {
        true => name.get(..known.len())?.eq_ignore_ascii_case(known).then_some((name, reason)),
        false => nearest(name, [known]).map(|_| (known, reason)),
    })
}

/// Returns whether the value of an unsupported config asks only for what this server does anyway.
fn is_harmless(name: &str, value: &str) -> bool {
    let built_in = |class| value.strip_prefix("org.apache.zookeeper.server.auth.") == Some(class);
    match name.replace("ssl.quorum.", "ssl.").as_str() {
        DIGEST_SWITCH => value.eq_ignore_ascii_case("true"),
        _ if is_off(value) => true,
        "DigestAuthenticationProvider.digestAlg" => ["sha1", "sha"].contains(&fold(value).as_str()),
        "ssl.sslProvider" => value.eq_ignore_ascii_case("JDK"),
        "ssl.authProvider" => value == "x509",
        "ssl.allowReverseDnsLookup" | "ssl.handshakeDetectionTimeoutMillis" | "ssl.client.enable" => true,
        name if name.starts_with("authProvider.") => {
            built_in("DigestAuthenticationProvider") || built_in("IPAuthenticationProvider")
        }
        _ => false,
    }
}

/// Returns whether a JAAS file may have a section for a ZooKeeper server. One that is meant for a broker has none.
fn enables_sasl(location: &Setting, configs: &Configs<'_>, system: &SystemProperties) -> bool {
    let path = location.text().map(|path| path.trim_start_matches('=').trim_start_matches("file:"));
    let text = path.and_then(|path| configs.read_file(Path::new(path)).ok());
    let file = text.and_then(|text| JaasFile::parse(&text, &|name| system.get(name).map(str::to_owned)).ok());
    let sections =
        [configs.get("sasl.serverconfig").unwrap_or("Server"), "QuorumServer", "QuorumLearner"].map(fold);
    path != Some("")
        && file.is_none_or(|file| file.section_names().any(|name| sections.contains(&fold(name))))
}
