//! The variables and volumes of Kafka images other than apache/kafka. They are applied, or stop the start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_auth::Secret;
use ottla_metadata::broker_key;
use ottla_settings::Unapplied;
use ottla_settings::value::is_off;

use super::container_node;
use super::container_node::NodeKind;
use super::directories::is_formatted;
use super::node::ServerConfig;
use super::properties::{BUILT_IN, Properties, Property};
use super::protections::{DIRECTORIES, is_protection, loosens};
use super::security::used_listeners;

/// Where the images of Confluent and Bitnami, and the Helm chart, keep the data. The paths are relative to the root.
const VOLUMES: [&str; 3] = ["var/lib/kafka/data", "var/lib/kafka/data/logs", "bitnami/kafka/data"];

/// The variables from which Bitnami's image creates users.
const USERS: [&str; 6] = [
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
];

/// The beginnings of the names that show that the operator expects a secured node.
const OF_SECURED_NODE: [&str; 6] = [
    "KAFKA_CERTIFICATE_",
    "KAFKA_LISTENER_NAME_",
    "KAFKA_SASL_",
    "KAFKA_SSL_",
    "KAFKA_SUPER_USERS",
    "KAFKA_TLS_",
];

/// Applies Bitnami's `KAFKA_CFG_*` variables to a node that other variables or a file describe. By themselves they
/// describe none, because that image adds its own directories, users and stores.
pub(super) fn apply_bitnami(properties: &mut Properties, warnings: &mut Vec<String>) -> Vec<Unapplied> {
    let is_described = properties.given("process.roles").is_some();
    let prefixed: Vec<Property> =
        properties.iter().filter(|it| it.place.starts_with("KAFKA_CFG_")).cloned().collect();
    let mut problems = Vec::new();
    for property @ Property { place, value, .. } in &prefixed {
        properties.remove(&property.name);
        let name = property.name.trim_start_matches("cfg.");
        let ignored = Unapplied::misspelt(place, name, &property.spell(name));
        match properties.value(name) {
            _ if !is_described => problems.push(ignored),
            Some(given) if given.trim() == value.trim() => (),
            _ if loosens(name, value, properties) => warnings.push(ignored.to_string()),
            None if !DIRECTORIES.contains(&name) => properties.set(place, name, value),
            _ if is_protection(name) => problems.push(ignored),
            _ => warnings.push(ignored.to_string()),
        }
    }
    problems
}

/// Returns the variables that ask for security, for a container that would otherwise start the default node.
pub(super) fn unapplied_by_default_node(
    variables: &BTreeMap<String, Secret>,
    sets_security_config: impl Fn(&str) -> bool,
) -> Vec<Unapplied> {
    // Kubernetes adds such variables for a service with a name like kafka-tls.
    let is_of_service = |name: &str| name.contains("_PORT") || name.ends_with("_SERVICE_HOST");
    let asks =
        |name: &&str| OF_SECURED_NODE.iter().any(|start| name.starts_with(start)) && !is_of_service(name);
    let reason = "the default node has no TLS, logins or ACLs; set KAFKA_PROCESS_ROLES, KAFKA_LISTENERS and the other required variables";
    let of_configs = variables
        .keys()
        .map(String::as_str)
        .filter(|name| sets_security_config(name) && !is_of_service(name));
    let asking: BTreeSet<_> = enabled(variables).filter(asks).chain(of_configs).collect();
    asking.into_iter().map(|name| Unapplied::new("environment", name, reason)).collect()
}

/// Returns the variables that define users, if the node would ask for no login.
pub(super) fn unapplied_users(variables: &BTreeMap<String, Secret>, config: &ServerConfig) -> Vec<Unapplied> {
    let has_logins = used_listeners(config).any(|(_, protocol)| protocol.is_sasl());
    let reason = "no listener uses SASL, and this variable is not read; define the users in \
                  KAFKA_LISTENER_NAME_<LISTENER>_PLAIN_SASL_JAAS_CONFIG";
    let users =
        enabled(variables).filter(|name| !has_logins && USERS.contains(&name.trim_end_matches("_FILE")));
    users.map(|name| Unapplied::unsupported("environment", name, reason)).collect()
}

fn enabled(variables: &BTreeMap<String, Secret>) -> impl Iterator<Item = &str> {
    variables.iter().filter(|(_, value)| !is_off(value.expose())).map(|(name, _)| name.as_str())
}

/// Uses a volume below `root` if no log directory is set, unless the default directory has data. The volume must be
/// formatted, or be the image's own and empty.
pub(super) fn use_volume(
    root: &Path,
    kind: NodeKind,
    properties: &mut Properties,
    warnings: &mut Vec<String>,
) -> Result<(), Unapplied> {
    let is_set = |name: &&str| properties.given(name).is_some_and(|it| !it.value.trim().is_empty());
    if ["log.dirs", "log.dir"].iter().any(is_set) {
        return Ok(());
    }
    // A volume that this user cannot read may be formatted.
    let may_have_data =
        |volume: &std::path::PathBuf| volume.join("meta.properties").try_exists().unwrap_or(volume.is_dir());
    let formatted = VOLUMES.iter().map(|volume| root.join(volume)).find(may_have_data);
    let built_in = properties.get("log.dirs").filter(|it| it.place == BUILT_IN);
    let default =
        built_in.map_or_else(|| broker_key!("log.dir").default_value().join(","), |it| it.value.clone());
    if is_formatted(root.join(default.trim_start_matches('/'))) {
        warnings.extend(formatted.map(|volume| {
            format!(
                "using the data in {default}, not that in {}; set KAFKA_LOG_DIRS to choose",
                volume.display()
            )
        }));
        return Ok(());
    }
    let of_image = root.join(VOLUMES[0]);
    let is_usable = container_node::is_writable(&of_image);
    // The image lacks the default directory, so one that exists is probably a mount.
    let has_mount = root.join(default.trim_start_matches('/')).is_dir();
    match formatted {
        Some(volume) if kind == NodeKind::Described => {
            warnings.push(format!("KAFKA_LOG_DIRS is not set: using the data in {}", volume.display()));
            properties.set("the formatted volume", "log.dirs", &volume.display().to_string());
        }
        Some(volume) if volume != of_image || kind == NodeKind::Overridden => {
            return Err(container_node::foreign_data(&volume, "other than this one"));
        }
        Some(volume) if !is_usable => {
            return Err(container_node::foreign_data(&volume, "and is not writable for this user"));
        }
        None if !of_image.is_dir() || has_mount && kind != NodeKind::Default => {}
        // A node with overridden roles, id or quorum does not take the volume by itself. At its next start, it could
        // not tell its own data there from another node's.
        None if kind == NodeKind::Overridden => warnings.push(format!(
            "the data is in {default}, and is lost with the container; set KAFKA_LOG_DIRS={}",
            of_image.display()
        )),
        None if !is_usable || !container_node::is_empty(&of_image) => warnings.push(format!(
            "{} is {}, so the data is in {default}, and is lost with the container",
            of_image.display(),
            if is_usable { "not empty" } else { "not writable" }
        )),
        Some(_) | None => {
            if has_mount {
                warnings.push(format!(
                    "the data is in {}, not in {default}; set KAFKA_LOG_DIRS to choose",
                    of_image.display()
                ));
            }
            properties.set(container_node::VOLUME, "log.dirs", &of_image.display().to_string());
        }
    }
    Ok(())
}
