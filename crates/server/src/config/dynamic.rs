//! Dynamic broker configs: the validation that a broker performs before it forwards a change to the controller.
//!
//! Error codes and messages are Kafka's where Kafka has one. A broken rule across configs uses the message from
//! `rules`.

use ottla_controller::{check_balancer_config, is_balancer_config};
use ottla_metadata::broker_key;
use ottla_metadata::configs::mirrors;
use ottla_metadata::configs::{
    self, AlterOperation, BrokerKey, BrokerTarget, ConfigMap, ConfigValue, Layers, NotDynamic,
    broker_or_listener, broker_synonyms, split_listener_prefix,
};
use ottla_model::NodeId;

use super::listeners::{Endpoint, SecurityProtocol};
use super::node::ServerConfig;
use super::properties::Properties;
use super::security::{is_store_config, listener_prefix, per_listener};
use super::spelling;

/// May at most double or halve in one step.
const THREAD_COUNTS: [BrokerKey<i32>; 9] = [
    broker_key!("background.threads"),
    broker_key!("num.io.threads"),
    broker_key!("num.network.threads"),
    broker_key!("num.recovery.threads.per.data.dir"),
    broker_key!("num.replica.fetchers"),
    broker_key!("remote.log.manager.copier.thread.pool.size"),
    broker_key!("remote.log.manager.expiration.thread.pool.size"),
    broker_key!("remote.log.manager.follower.thread.pool.size"),
    broker_key!("remote.log.reader.threads"),
];

/// Configs that are dynamic in Kafka, but whose dynamic values Ottla ignores.
pub const READ_AT_START: &[&str] = &["config.providers", "num.io.threads", "num.network.threads"];

/// The dynamic configs that determine a broker's listeners.
pub const LISTENER_CONFIGS: [&str; 2] =
    [broker_key!("listeners").name(), broker_key!("listener.security.protocol.map").name()];

/// Validates `after`, the complete dynamic configs of `target` after the change, against the current layers, and
/// returns the new layers. A listener for which `is_open` is false could not be opened, and may be changed freely. The
/// error text is returned to the client with INVALID_REQUEST.
pub fn check_broker_change(
    config: &ServerConfig,
    now: &Layers,
    target: BrokerTarget,
    after: &ConfigMap,
    is_open: &dyn Fn(&Endpoint) -> bool,
) -> Result<Layers, String> {
    let reject = |reason, why: &str| reject_names(target, after, reason, why);
    reject(NotDynamic::ReadOnly, "Cannot update these configs dynamically")?;
    reject(
        NotDynamic::PerListener,
        "These security configs can be dynamically updated only per-listener using the listener prefix",
    )?;
    for (name, value) in after {
        configs::check_broker_value(name, value).map_err(|error| error.to_string())?;
    }
    reject(
        NotDynamic::PerBroker,
        "Cannot update these configs at default cluster level, broker id must be specified",
    )?;
    for (name, value) in after.iter().filter(|(name, _)| is_balancer_config(name)) {
        // A value that Apache Kafka has stored must not block other changes.
        let (before, resource) = match target {
            BrokerTarget::ThisBroker => (&now.dynamic_broker, config.node_id.to_string()),
            BrokerTarget::AllBrokers => (&now.dynamic_default, String::new()),
        };
        if before.get(name) != Some(value) {
            check_balancer_config(&resource, name, value).map_err(|error| error.to_string())?;
        }
    }
    let mut next = now.clone();
    match target {
        BrokerTarget::ThisBroker => next.dynamic_broker = after.clone(),
        BrokerTarget::AllBrokers => next.dynamic_default = after.clone(),
    }
    // A problem that exists already, such as a value that Apache Kafka stored, must not block other changes.
    let known = problems(config, now);
    if let Some(problem) = problems(config, &next).into_iter().find(|problem| !known.contains(problem)) {
        return Err(problem.strip_prefix("dynamic configuration: ").unwrap_or(&problem).to_owned());
    }
    check_listeners(config, now, &next, is_open)?;
    check_threads(now, &next)?;
    Ok(next)
}

/// Describes each config in the node's file that a dynamic config of `target` overrides with another value.
pub fn overridden(layers: &Layers, target: BrokerTarget, node: NodeId) -> Vec<String> {
    let (dynamic, resource) = match target {
        BrokerTarget::ThisBroker => (&layers.dynamic_broker, node.to_string()),
        BrokerTarget::AllBrokers => (&layers.dynamic_default, "default".to_owned()),
    };
    let describe = |(name, value): (&str, &str)| {
        let parse = |text: &str| broker_or_listener(name)?.parse(text).ok();
        let differs = |own: &&String| {
            layers.static_broker.get(own.as_str()).is_some_and(|it| *own != name || parse(it) != parse(value))
        };
        // A dynamic config with a listener prefix is compared only with the static config of the same name. Its synonym
        // without the prefix is not reported, because that still applies to the other listeners.
        let names =
            if split_listener_prefix(name).0.is_some() { vec![name.into()] } else { broker_synonyms(name) };
        let own = names.iter().find(differs).filter(|_| parse(value).is_some())?;
        let remedy = match (name, target) {
            // The controller sets it at the first start, and rejects its deletion.
            ("min.insync.replicas", BrokerTarget::AllBrokers) => {
                format!("set broker default {name}={}", layers.static_broker.get(name)?.trim())
            }
            _ => format!("delete broker {resource} {name}"),
        };
        Some(format!(
            "{own} in this node's configuration has no effect, because the dynamic config {name} overrides it; to \
             apply it, run `ottla configs {remedy}`"
        ))
    };
    dynamic.iter().filter_map(|(name, value)| describe((name, value))).collect()
}

/// Returns `config` with the dynamic values of [`LISTENER_CONFIGS`], and a message for each invalid entry. A listener
/// without a valid entry in the protocol map has no [`ServerConfig::security_protocol`].
pub fn with_dynamic_listeners(config: &ServerConfig, layers: &Layers) -> (ServerConfig, Vec<String>) {
    let mut effective = config.static_broker.clone();
    for name in LISTENER_CONFIGS {
        if let Some(value) = layers.dynamic_broker.get(name) {
            effective.insert(name.into(), value.clone());
        }
    }
    let mut problems = Vec::new();
    (ServerConfig::typed(&properties_of(&effective), &mut problems), problems)
}

/// Applies the start-up validation to the configs that are in effect with `layers`.
fn problems(config: &ServerConfig, layers: &Layers) -> Vec<String> {
    let mut effective = config.static_broker.clone();
    for layer in [&layers.dynamic_default, &layers.dynamic_broker] {
        // A mirror's configs are a client's, and say nothing about this node.
        for (name, value) in layer.iter().filter(|(name, _)| !name.starts_with(mirrors::PREFIX)) {
            // Remove the synonyms from lower layers, which this value overrides.
            if split_listener_prefix(name).0.is_none() {
                for synonym in broker_synonyms(name) {
                    effective.remove(synonym.as_str());
                }
            }
            effective.insert(name.clone(), value.clone());
        }
    }
    let properties = properties_of(&effective);
    match ServerConfig::from_properties(&properties) {
        Ok((config, _)) => {
            spelling::unapplied(&config, &properties).iter().map(ToString::to_string).collect()
        }
        Err(error) => error.problems,
    }
}

fn properties_of(configs: &ConfigMap) -> Properties {
    let mut properties = Properties::default();
    for (name, value) in configs {
        properties.set("dynamic configuration", name, value);
    }
    properties
}

/// Checks, as Kafka does, that no advertised listener is removed, that an open listener keeps its security, and that
/// every listener still accepts connections.
fn check_listeners(
    config: &ServerConfig,
    now: &Layers,
    next: &Layers,
    is_open: &dyn Fn(&Endpoint) -> bool,
) -> Result<(), String> {
    let (old, new) = (with_dynamic_listeners(config, now).0, with_dynamic_listeners(config, next).0);
    // Kafka compares the configs of open listeners only in a request that also changes one of these.
    let changes_listeners = configs::all_broker()
        .filter(|def| LISTENER_CONFIGS.contains(&def.name) || per_listener(def.name).is_some())
        .any(|def| now.dynamic_broker.get(def.name) != next.dynamic_broker.get(def.name));
    for open @ Endpoint { listener, protocol, .. } in old.listeners.iter().filter(|it| is_open(it)) {
        let Some(kept) = new.listeners.iter().find(|endpoint| endpoint.listener == *listener) else {
            if old.advertised_listeners.iter().any(|endpoint| endpoint.listener == *listener) {
                return Err(format!(
                    "listener {listener} cannot be removed, because the broker advertises it"
                ));
            }
            continue;
        };
        if kept.protocol != *protocol {
            return wrapped(format!(
                "Security protocol cannot be updated for existing listener ListenerName({listener})"
            ));
        }
        if changes_listeners && fixed_configs(open, now) != fixed_configs(open, next) {
            return wrapped(format!(
                "Configs cannot be updated dynamically for existing listener ListenerName({listener}), restart broker \
                 or create a new listener for update"
            ));
        }
    }
    let is_https = |name: &str| {
        name.starts_with("listener.name.http.ssl.") && !new.listeners.iter().any(|it| it.listener == "HTTP")
    };
    let mut added =
        next.dynamic_broker.iter().filter(|(name, value)| now.dynamic_broker.get(*name) != Some(value));
    if let Some((name, _)) = added.find(|(name, _)| is_https(name)) {
        return Err(format!("{name} would have no effect: the HTTPS ports read only the properties file"));
    }
    for endpoint in new.broker_listeners() {
        for base in ["max.connections", "max.connection.creation.rate"] {
            let name = listener_prefix(&endpoint.listener) + base;
            let is_zero = |layers: &Layers| layers.broker(&name) == Some(ConfigValue::Int(0));
            if is_zero(next) && !is_zero(now) {
                return wrapped(format!("Invalid {base} 0"));
            }
        }
    }
    Ok(())
}

/// Returns the security configs with the prefix of a secured listener that it reads only when it is opened.
fn fixed_configs(endpoint: &Endpoint, layers: &Layers) -> ConfigMap {
    let prefix = listener_prefix(&endpoint.listener);
    let is_fixed = |base: &str| per_listener(base).is_some() && !is_store_config(base);
    let all = layers.static_broker.iter().chain(&layers.dynamic_broker);
    all.filter(|_| endpoint.protocol != SecurityProtocol::Plaintext)
        .filter(|(name, _)| name.strip_prefix(&prefix).is_some_and(is_fixed))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Returns an error text that is wrapped twice as in Kafka. Clients may match on the inner text.
pub fn invalid_dynamic(text: &str) -> String {
    format!(
        "Invalid value org.apache.kafka.common.config.ConfigException: {text} for configuration Invalid dynamic \
         configuration"
    )
}

fn wrapped(text: String) -> Result<(), String> {
    Err(invalid_dynamic(&text))
}

fn check_threads(now: &Layers, next: &Layers) -> Result<(), String> {
    let counts = |key: BrokerKey<i32>| (i64::from(now.get(key)), i64::from(next.get(key)));
    for key in THREAD_COUNTS {
        let (old, new) = counts(key);
        let failed = format!("Dynamic thread count update validation failed for {key}={new}");
        if new < old / 2 {
            return wrapped(format!("{failed}, value should be at least half the current value {old}"));
        }
        if new > old * 2 {
            return wrapped(format!(
                "{failed}, value should not be greater than double the current value {old}"
            ));
        }
    }
    let (old, new) = counts(broker_key!("log.cleaner.threads"));
    if new < 1 {
        return wrapped("Log cleaner threads should be at least 1".to_owned());
    }
    if new < old / 2 {
        return wrapped(format!(
            "Log cleaner threads cannot be reduced to less than half the current value {old}"
        ));
    }
    if new > old * 2 {
        return wrapped(format!(
            "Log cleaner threads cannot be increased to more than double the current value {old}"
        ));
    }
    Ok(())
}

fn reject_names(
    target: BrokerTarget,
    after: &ConfigMap,
    reason: NotDynamic,
    why: &str,
) -> Result<(), String> {
    let is_rejected = |name: &&str| configs::not_dynamic(target, name) == Some(reason);
    let rejected: Vec<&str> = after.keys().map(|name| &**name).filter(is_rejected).collect();
    match rejected.is_empty() {
        true => Ok(()),
        false => Err(format!("{why}: [{}]", rejected.join(", "))),
    }
}

/// Applies one change to a broker's configs. The error text is returned to the client.
pub fn apply_change(
    settings: &mut ConfigMap,
    name: &str,
    operation: AlterOperation,
    value: &str,
) -> Result<(), String> {
    let base = || match settings.get(name) {
        Some(text) => text.to_string(),
        None => Layers::default().broker(name).map(|value| value.to_string()).unwrap_or_default(),
    };
    let is_list = || broker_or_listener(name).is_some_and(|def| def.kind == configs::ConfigType::List);
    let text = match operation {
        AlterOperation::Delete => {
            settings.remove(name);
            return Ok(());
        }
        AlterOperation::Set => value.to_owned(),
        _ if !is_list() => {
            return Err(format!(
                "Config value {} is not allowed for config key: {name} as it is not a LIST",
                operation.name()
            ));
        }
        operation => configs::edit_list(&base(), operation, value),
    };
    settings.insert(name.into(), text.as_str().into());
    Ok(())
}
