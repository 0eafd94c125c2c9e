//! Classifies each given config as invalid, unknown, ignored or rejected, following the config table.

use ottla_metadata::configs::{self, ConfigDef, ConfigType, Support, split_listener_prefix};

use super::node::ServerConfig;
use super::properties::{Properties, Property};
use super::providers::is_provider_setting;

/// The authorizer's configs, which are not in Kafka's table.
const AUTHORIZER: &[&str] = &["super.users", "allow.everyone.if.no.acl.found"];

/// Returns a message for each invalid value and each missing required config.
pub(super) fn wrong_values(properties: &Properties) -> Vec<String> {
    let mut problems = Vec::new();
    for property in properties.iter() {
        let Some(def) = configs::broker_or_listener(&property.name) else { continue };
        if let Err(error) = def.parse(&property.value) {
            let text = error.to_string();
            let prefix = format!("Invalid value {} for configuration {}: ", property.value, def.name);
            let why = text.strip_prefix(&prefix).unwrap_or(&text);
            problems.push(format!("{}: {why} ({})", shown(property, def), allowed(def)));
        }
    }
    for def in configs::all_broker().filter(|def| def.required) {
        // broker.id is the old name of node.id, and may stand alone.
        let old_name = def.name == "node.id" && properties.get("broker.id").is_some();
        if properties.get(def.name).is_none() && !old_name {
            problems.push(format!("{} is not set ({})", def.name, allowed(def)));
        }
    }
    problems
}

/// Adds a message for each unsupported config that is not safe to ignore.
pub(super) fn reject_unsupported(config: &ServerConfig, properties: &Properties, problems: &mut Vec<String>) {
    let opened = config.listeners.iter().map(|endpoint| (endpoint.to_string(), endpoint.protocol));
    let names = config.controller_listener_names.iter().filter(|_| !config.roles.controller);
    let reached = names.filter_map(|name| Some((name.clone(), config.security_protocol(name)?)));
    for (endpoint, protocol) in opened.chain(reached) {
        if protocol.is_tls() || protocol.is_sasl() {
            problems.push(format!(
                "listeners: {endpoint} uses {}, which is not supported; the node does not start, because it would have \
                 to run the listener unprotected",
                protocol.name()
            ));
        }
    }
    for def in configs::all_broker() {
        let (Support::Rejected(reason), Some(property)) = (def.support, properties.get(def.name)) else {
            continue;
        };
        // A node that is only a controller stores no topic data.
        let applies = def.name != "remote.log.storage.system.enable" || config.roles.broker;
        // An empty class name is the same as no class.
        if applies && def.parse(&property.value).ok() != def.parse(def.default.unwrap_or_default()).ok() {
            problems.push(format!("{}: {reason}", shown(property, def)));
        }
    }
}

/// Returns a warning for each config that is unknown, per-listener, or [`Support::Warned`] and not at its default.
pub(super) fn warnings(properties: &Properties) -> Vec<String> {
    let mut warnings = Vec::new();
    for property in properties.iter() {
        let Property { name, place, .. } = property;
        match configs::broker_or_listener(name) {
            None if AUTHORIZER.contains(&name.as_str()) => {
                warnings.push(format!("{place}: {name} has no effect without authorizer.class.name"));
            }
            None if is_provider_setting(name) => (),
            None => warnings.push(format!("{place}: {name} is not a known config and is ignored")),
            Some(def) => {
                let changed = def.parse(&property.value).ok() != def.default_value().ok().flatten();
                let per_listener = split_listener_prefix(name).0.is_some();
                if per_listener || changed && def.support == Support::Warned {
                    warnings.push(format!("{place}: {name} is not supported and is ignored"));
                }
            }
        }
    }
    warnings
}

fn shown(property: &Property, def: &ConfigDef) -> String {
    let value = if def.is_sensitive() { "[hidden]" } else { &property.value };
    format!("{}: {}={value}", property.place, property.name)
}

fn allowed(def: &ConfigDef) -> String {
    let article = if def.kind == ConfigType::Int { "an" } else { "a" };
    match def.valid {
        configs::Valid::Any => format!("{article} {}", def.kind),
        valid => format!("{article} {}, {valid}", def.kind),
    }
}
