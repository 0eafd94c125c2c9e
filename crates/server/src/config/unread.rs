//! Protections in places from which a node reads no configs: `-D` options, and variables without `--from-env`.

use ottla_metadata::broker_key;
use ottla_settings::value::is_off;
use ottla_settings::{SystemProperties, Unapplied};

use super::directories::is_formatted;
use super::error::ServerConfigError;
use super::node::ServerConfig;
use super::protections::is_protection;
use super::security::{is_secured, needs_secured_listener};

const ALLOWED_PROVIDERS: &str = "org.apache.kafka.automatic.config.providers";

/// Checks the `-D` options of a node, besides those of TLS and SASL, and returns the warnings to log.
pub fn check_system_properties(
    config: &ServerConfig,
    system: &SystemProperties,
) -> Result<Vec<String>, ServerConfigError> {
    let mut problems = Vec::new();
    for (name, setting) in system.settings() {
        // Log4j configurations commonly use `-Dlog.dir`.
        if name != "log.dir" && is_missed(config, name, setting.text().unwrap_or_default()) {
            problems.push(Unapplied::new(
                &setting.source,
                name,
                "a -D option sets no config; set it in the file or with --override",
            ));
        } else if name == ALLOWED_PROVIDERS {
            let get = |name: &str| config.static_broker.get(name).map(|value| value.trim());
            let providers = get("config.providers").unwrap_or_default().split(',');
            let classes =
                providers.filter_map(|provider| get(&format!("config.providers.{}.class", provider.trim())));
            let excluded = classes.filter(|class| system.lists(name, class) == Some(false));
            problems.extend(excluded.map(|class| {
                Unapplied::new(
                    &setting.source,
                    name,
                    format!("does not list {class}, which config.providers uses"),
                )
            }));
        }
    }
    let warnings = system.check_for_server().map_err(|problem| problems.push(problem)).unwrap_or_default();
    ServerConfigError::check(problems).map(|()| warnings)
}

/// Returns whether the node lacks a protection that `name=value` would give it. The node's own configs take precedence.
pub(super) fn is_missed(config: &ServerConfig, name: &str, value: &str) -> bool {
    let is_default = |path: &std::path::PathBuf| {
        path.as_os_str() == "./ottla-data"
            || broker_key!("log.dir").default_value().iter().any(|it| path.as_os_str() == it.as_str())
    };
    match name {
        _ if is_off(value) => false,
        "log.dirs" | "log.dir" => config
            .log_dirs
            .iter()
            .all(|path| is_default(path) && !is_formatted(path) && !path.ends_with(value)),
        "metadata.log.dir" if is_formatted(&config.metadata_log_dir) => false,
        "listeners" => {
            !is_secured(config)
                && ["SSL:", "SASL_"].iter().any(|secure| value.to_uppercase().contains(secure))
        }
        // Clients in the same environment use these names, and so do templates of the node's file.
        "sasl.jaas.config" | "listener.security.protocol.map" | "inter.broker.listener.name" => false,
        _ => {
            is_protection(name)
                && (is_secured(config) || !needs_secured_listener(name))
                && !config.static_broker.keys().any(|set| set.ends_with(name))
        }
    }
}
