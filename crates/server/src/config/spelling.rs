//! Configs whose names are almost right.
//!
//! A protection, or a config of one of the node's listeners, is applied if only letter case and punctuation are wrong.
//! A protection with a typing error or another product's name stops the start. So does any misspelt directory, because
//! applying it would leave existing data behind.

use std::collections::BTreeMap;

use ottla_metadata::configs::{self, split_listener_prefix};
use ottla_settings::Unapplied;
use ottla_settings::spelling::{fold, nearest};
use ottla_settings::value::is_off;

use super::listeners::SecurityProtocol;
use super::node::ServerConfig;
use super::properties::{Properties, Property};
use super::protections::{
    ALIASES, ALLOW_LISTS, DIRECTORIES, behind_unread_prefix, is_protection, loosens, misplaced_oauth_options,
    static_policies,
};
use super::security::{listener_prefix, used_listeners};
use super::support::has_effect;

const MECHANISMS: [&str; 5] = ["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];
/// The longest name that is examined. Dynamic names come from clients.
const NAME_BYTES_MAX: usize = 512;

/// How a written name differs from the right one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Difference {
    Punctuation,
    Typo,
    /// The name may serve another purpose, so it matters only if the right one is not set.
    Alias,
}

/// Renames the configs whose meaning is clear, and returns the protections that remain without effect. `config`
/// supplies the listeners.
pub(super) fn correct(
    config: &ServerConfig,
    properties: &mut Properties,
    warnings: &mut Vec<String>,
) -> Vec<Unapplied> {
    let mut problems = unsupported(config, properties);
    problems.extend(static_policies(properties).chain(misplaced_oauth_options(properties)));
    for (property, right, difference) in misspelt(config, properties) {
        let Property { name, place, value, .. } = &property;
        let spelling = property.spell(&right);
        let is_clear = difference == Difference::Punctuation
            && properties.given(&right).is_none()
            && !loosens(&right, value, properties)
            && !DIRECTORIES.contains(&right.as_str())
            && !["listeners", "listener.security.protocol.map"].contains(&right.as_str());
        if is_clear {
            warnings.push(format!(
                "{place}: reading {} as {right}, although Apache Kafka would ignore it; write {spelling}",
                name.escape_default()
            ));
            properties.remove(name);
            properties.set(place, &right, value);
        } else if is_dropped(&property, &right, difference, properties) {
            problems.push(Unapplied::misspelt(place, name, &spelling));
        } else if difference == Difference::Punctuation {
            warnings.push(Unapplied::misspelt(place, name, &spelling).to_string());
            properties.remove(name);
        }
    }
    problems
}

/// Returns the protections that have no effect as they are written. Stored names cannot be corrected.
pub(super) fn unapplied(config: &ServerConfig, properties: &Properties) -> Vec<Unapplied> {
    let misspelt = misspelt(config, properties).into_iter();
    let dropped =
        misspelt.filter(|(property, right, difference)| is_dropped(property, right, *difference, properties));
    let problems =
        dropped.map(|(property, right, _)| Unapplied::misspelt(&property.place, &property.name, &right));
    problems.chain(unsupported(config, properties)).collect()
}

/// Returns the configs that ask a node with TLS for OCSP, under whatever name.
fn unsupported(config: &ServerConfig, properties: &Properties) -> Vec<Unapplied> {
    let has_tls = used_listeners(config).any(|(_, protocol)| protocol.is_tls());
    let asks = |it: &&Property| {
        has_tls
            && it.name.to_lowercase().contains("ocsp")
            && !it.name.starts_with("zookeeper.")
            && it.value.trim().eq_ignore_ascii_case("true")
    };
    properties
        .iter()
        .filter(asks)
        .map(|it| Unapplied::unsupported(&it.place, &it.name, "OCSP is not supported"))
        .collect()
}

/// Returns whether ignoring `property`, which means the config `right`, would lose a protection.
fn is_dropped(property: &Property, right: &str, difference: Difference, properties: &Properties) -> bool {
    let alternative = match right {
        "log.dirs" => "log.dir",
        "log.dir" => "log.dirs",
        "ssl.truststore.location" => "ssl.truststore.certificates",
        right => right,
    };
    let value = property.value.trim();
    let given = properties.given(right).or(properties.given(alternative)).map(|it| it.value.trim());
    is_protection(right)
        && (!is_off(value) || right == "http.console.mode")
        && configs::broker(right)
            .and_then(|def| def.default)
            .is_none_or(|default| default != value || given.is_some())
        && !loosens(right, value, properties)
        && given.is_none_or(|given| given != value && (difference != Difference::Alias || is_off(given)))
}

/// Returns each config that is meant to be a protection or a listener's config and is not, with its right name.
fn misspelt(config: &ServerConfig, properties: &Properties) -> Vec<(Property, String, Difference)> {
    let mut names = None;
    let unknown =
        properties.iter().filter(|it| configs::broker(&it.name).is_none() && it.name.len() <= NAME_BYTES_MAX);
    let meant = |property: &Property| {
        let names = names.get_or_insert_with(|| Names::of(config, properties));
        let (right, difference) = names.meant(&property.name, config)?;
        Some((property.clone(), right, difference))
    };
    unknown.filter_map(meant).collect()
}

/// The names that mean something to one node.
#[derive(Default)]
struct Names {
    /// By [folded](fold) name. Several share one if listeners differ only in punctuation.
    right: BTreeMap<String, Vec<String>>,
    /// The protections that matter with the node's protocols.
    protections: Vec<String>,
    /// Those protections by their other names, folded.
    aliases: BTreeMap<String, String>,
}

impl Names {
    fn of(config: &ServerConfig, properties: &Properties) -> Self {
        let mut listeners: BTreeMap<&str, SecurityProtocol> = used_listeners(config).collect();
        listeners.extend(
            config.http.iter().filter(|it| it.address.is_https).map(|_| ("HTTP", SecurityProtocol::Ssl)),
        );
        let mut names = Self::default();
        for base in configs::all_broker().map(|def| def.name).filter(|name| has_effect(name)) {
            let others =
                ALIASES.iter().filter(|(_, right)| *right == base).map(|(alias, _)| (*alias).to_owned());
            let of_node = others.clone().chain([format!("kafka.{base}"), format!("{base}.file")]);
            names.add(base.to_owned(), listeners.values().any(|protocol| matters(base, *protocol)), of_node);
            for (listener, &protocol) in
                listeners.iter().filter(|_| has_effect(&format!("listener.name.any.{base}")))
            {
                let prefix = listener_prefix(listener);
                let mut aliases: Vec<String> =
                    others.clone().map(|alias| format!("{prefix}{alias}")).collect();
                aliases.push(format!("listener.{listener}.{base}"));
                aliases.extend(base.strip_prefix("ssl.").map(|rest| format!("tls.{listener}.{rest}")));
                if config.security_protocol(protocol.name()).is_none() && properties.get(base).is_none() {
                    aliases.push(listener_prefix(protocol.name()) + base);
                }
                names.add(format!("{prefix}{base}"), matters(base, protocol), aliases);
                for mechanism in MECHANISMS.iter().filter(|_| is_of_sasl(base)) {
                    let aliases = others.clone().map(|alias| format!("{prefix}{mechanism}.{alias}"));
                    names.add(format!("{prefix}{mechanism}.{base}"), protocol.is_sasl(), aliases);
                }
            }
        }
        for provider in properties.value("config.providers").into_iter().flat_map(|list| list.split(',')) {
            for list in ALLOW_LISTS {
                let prefix = format!("config.providers.{}", provider.trim());
                names.add(format!("{prefix}.param.{list}"), true, [format!("{prefix}.{list}")]);
            }
        }
        names
    }

    fn add(&mut self, name: String, matters: bool, aliases: impl IntoIterator<Item = String>) {
        if matters && is_protection(&name) {
            self.aliases.extend(aliases.into_iter().map(|alias| (fold(&alias), name.clone())));
            self.protections.push(name.clone());
        }
        self.right.entry(fold(&name)).or_default().push(name);
    }

    fn meant(&self, written: &str, config: &ServerConfig) -> Option<(String, Difference)> {
        let folded = fold(written);
        if let Some(equal) = self.right.get(&folded) {
            let difference = if equal.len() == 1 { Difference::Punctuation } else { Difference::Typo };
            let is_corrected =
                self.protections.contains(&equal[0]) || split_listener_prefix(&equal[0]).0.is_some();
            return (is_corrected && equal.iter().all(|right| right != written))
                .then(|| (equal[0].clone(), difference));
        }
        if let Some(right) = self.aliases.get(&folded) {
            return Some((right.clone(), Difference::Alias));
        }
        let Some((right, typos)) = nearest(written, &self.protections) else {
            let is_listener =
                |word: &str| used_listeners(config).any(|(name, _)| name.eq_ignore_ascii_case(word));
            let right = behind_unread_prefix(written, is_listener)
                .filter(|it| self.protections.iter().any(|own| own == it));
            return right.map(|right| (right.to_owned(), Difference::Alias));
        };
        // Nodes share files, and the names of their listeners can be as close as INTERNAL and EXTERNAL, or SSL1 and
        // SSL2.
        let letters = |name: &str| fold(name).replace(char::is_numeric, "");
        let is_for_other = match (split_listener_prefix(written).0, split_listener_prefix(right).0) {
            (Some(other), Some(own)) if fold(other) != fold(own) => {
                typos > 1
                    || letters(written) == letters(right)
                    || config.security_protocol(&other.to_uppercase()).is_some()
            }
            _ => false,
        };
        (!is_for_other).then(|| (right.clone(), Difference::Typo))
    }
}

fn is_of_sasl(name: &str) -> bool {
    name.starts_with("sasl.") || name == "connections.max.reauth.ms"
}

/// Returns whether a config without a mechanism prefix has an effect on a listener with this protocol.
fn matters(name: &str, protocol: SecurityProtocol) -> bool {
    name != "sasl.jaas.config"
        && (protocol.is_tls() || !name.starts_with("ssl."))
        && (protocol.is_sasl() || !is_of_sasl(name))
}
