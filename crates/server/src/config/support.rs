//! Classifies each given config as invalid, unknown, ignored or rejected, following the config table.

use ottla_metadata::configs::{self, ConfigDef, ConfigType, Support, split_listener_prefix};
use ottla_providers::is_provider_config;
use ottla_settings::spelling::suggestion;

use super::authorizer::POLICY_CONFIGS;
use super::node::ServerConfig;
use super::properties::{Properties, Property};
use super::{misplaced, security, tiering};

/// The configs besides those of TLS and SASL that are honoured with the prefix `listener.name.<listener>.`.
const PER_LISTENER: [&str; 2] = ["max.connections", "max.connection.creation.rate"];

/// The classes that only Apache Kafka's controllers load.
const POLICY_CLASSES: [&str; 2] = ["alter.config.policy.class.name", "create.topic.policy.class.name"];

/// The only `replica.selector.class` that is built in.
const RACK_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Returns the definition of a node's config, with any listener prefix and mechanism prefix.
pub(super) fn definition(name: &str) -> Option<&'static ConfigDef> {
    configs::broker_or_listener(name).or_else(|| match split_listener_prefix(name) {
        (Some(_), base) => security::per_listener(base),
        (None, _) => None,
    })
}

/// Returns a message for each invalid value and each missing required config.
pub(super) fn wrong_values(properties: &Properties) -> Vec<String> {
    let mut problems = Vec::new();
    for property in properties.iter() {
        let Some(def) = definition(&property.name) else { continue };
        if let Err(error) = def.parse(&property.value) {
            let text = error.to_string();
            let prefix = format!("Invalid value {} for configuration {}: ", property.value, def.name);
            let why = match property.is_resolved() {
                true => "the config provider's value is invalid",
                false => text.strip_prefix(&prefix).unwrap_or(&text),
            };
            problems.push(format!("{property}: {why} ({})", allowed(def)));
        }
    }
    if let (Some(Property { name, place, .. }), None) = (
        properties.get("zookeeper.connect"),
        properties.value("process.roles").filter(|roles| !roles.trim().is_empty()),
    ) {
        problems.push(format!(
            "{place}: {name}: ZooKeeper mode was removed in Kafka 4.0, and this file is for that mode. Write a KRaft \
             config for this node, stop the cluster, and run `ottla migrate-zookeeper` with that config; see \
             docs/operations/zookeeper.md"
        ));
        // The configs that KRaft requires are missing for the same reason.
        return problems;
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
pub(super) fn reject_unsupported(properties: &Properties, problems: &mut Vec<String>) {
    for def in configs::all_broker() {
        let (Support::Rejected(reason), Some(property)) = (def.support, properties.get(def.name)) else {
            continue;
        };
        if security::is_default_builder(def.name, &property.value) || is_unused_policy(properties, def.name) {
            continue;
        }
        // An empty class name is the same as no class.
        if def.parse(&property.value).ok() != def.parse(def.default.unwrap_or_default()).ok() {
            problems.push(format!("{property}: {reason}"));
        }
    }
}

/// Returns whether a config names a policy class on a node that is only a broker.
fn is_unused_policy(properties: &Properties, name: &str) -> bool {
    POLICY_CLASSES.contains(&name)
        && properties.value(name).is_some_and(|class| !class.trim().is_empty())
        && properties.value("process.roles").is_some_and(|roles| !roles.contains("controller"))
}

/// Returns whether the value of a node's config matters, because it is honoured or can be rejected.
pub(super) fn has_effect(name: &str) -> bool {
    match split_listener_prefix(name) {
        // Kafka looks for the prefix in lower case only.
        (Some(listener), _) if listener.contains(char::is_uppercase) => false,
        (Some(_), base) => {
            PER_LISTENER.contains(&base)
                || security::per_listener(base).is_some_and(|def| !def.support.is_ignored())
        }
        (None, _) if POLICY_CONFIGS.contains(&name) => true,
        (None, _) => configs::broker(name).is_some_and(|def| !def.support.is_ignored()),
    }
}

/// Returns a warning for each config that is unknown or ignored. Those that only tune the JVM share one warning.
pub(super) fn warnings(config: &ServerConfig, properties: &Properties) -> Vec<String> {
    let (mut warnings, mut tuning) = (security::warnings(config, properties), Vec::new());
    for Property { name, place, .. } in properties.iter() {
        match definition(name) {
            None if POLICY_CONFIGS.contains(&name.as_str()) && config.authorizer.is_none() => {
                warnings.push(format!("{place}: {name} has no effect without authorizer.class.name"));
            }
            _ if is_unused_policy(properties, name) => warnings.push(format!(
                "{place}: {name} is ignored, because only controllers apply policies; Ottla's use topic.policies.*"
            )),
            _ if has_effect(name) || is_provider_config(name) => (),
            None if tiering::is_manager_config(properties, name) => {
                // Without tiering, the warning about the store covers the managers' configs.
                if config.tiering.is_some() && !tiering::is_honoured(config.store.as_ref(), properties, name)
                {
                    warnings
                        .push(format!("{place}: {} is not supported and is ignored", name.escape_default()));
                }
            }
            // Escaping shows invisible characters that keep a name from being recognised.
            None => {
                let similar = suggestion(name, configs::all_broker().map(|def| def.name));
                let hint = misplaced::hint(name).or(similar.map(|similar| format!("did you mean {similar}?")));
let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
                warnings.push(format!(
                    "{place}: {} is not a known config and is ignored{hint}",
                    name.escape_default()
                ));
            }
            Some(def) if def.support == Support::JvmTuning => tuning.push(name.as_str()),
            Some(_) => warnings.push(format!("{place}: {name} is not supported and is ignored")),
        }
    }
    if config.roles.broker && config.tiering.is_none() {
        warnings.extend(tiering::warnings_if_disabled(properties));
    }
    if !tuning.is_empty() {
        warnings.push(format!("ignoring configs that only tune Apache Kafka's JVM: {}", tuning.join(", ")));
    }
    for assignor in &config.groups.share_assignors {
        if !matches!(&**assignor, "simple" | "org.apache.kafka.coordinator.group.assignor.SimpleAssignor") {
            warnings.push(format!(
                "group.share.assignors: {assignor} cannot be loaded and is ignored; using simple"
            ));
        }
    }
    if let Some(class) = config.replication.selector_class.as_deref().filter(|class| *class != RACK_SELECTOR)
    {
        let instead = match class.ends_with("RackAwareReplicaSelector") {
            true => RACK_SELECTOR,
            false => "the leader for all reads",
        };
        warnings
            .push(format!("replica.selector.class={class} cannot be loaded and is ignored; using {instead}"));
    }
    warnings
}

fn allowed(def: &ConfigDef) -> String {
    let article = if def.kind == ConfigType::Int { "an" } else { "a" };
    match def.valid {
        configs::Valid::Any => format!("{article} {}", def.kind),
        valid if valid.to_string().starts_with("a list") => valid.to_string(),
        valid => format!("{article} {}, {valid}", def.kind),
    }
}
