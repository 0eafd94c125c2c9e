//! The single node that a container runs unless its variables describe another node.
//!
//! This *default node* has no TLS, logins or ACLs, and is its own quorum. It therefore does not start if a variable
//! asks for security, or if its directory belongs to a node that had security or peers.
//!
//! Unless a variable names the image's volume, the node uses data on that volume only if a default node formatted it. A
//! prefix of the directory id shows that.

use std::io;
use std::path::{Path, PathBuf};

use ottla_commit_log::disk::write_file_atomically;
use ottla_commit_log::{Disk, RealDisk, leftovers, names, read_meta_properties};
use ottla_metadata::configs::split_listener_prefix;
use ottla_model::{NodeId, Uuid};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_settings::Unapplied;
use ottla_settings::value::is_off;
use rustix::fs::{Access, access};

use super::error::ServerConfigError;
use super::loading::DEFAULT_PROPERTIES;
use super::node::ServerConfig;
use super::properties::{BUILT_IN, Properties};
use super::security::is_secured;

/// The origin that is recorded for `log.dirs` when the image's volume was chosen automatically.
pub(super) const VOLUME: &str = "the image's volume";

/// How the node differs from that of plain `ottla`.
const DIFFERENCES: [(&str, &str); 4] = [
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("controller.quorum.voters", "1@127.0.0.1:9093"),
    ("log.dirs", DIRECTORY),
];
const DIRECTORY: &str = "/tmp/kraft-combined-logs";
const CONTROLLER_HOST: &str = "127.0.0.1";
const CONTROLLER_PORT: u16 = 9093;

/// The configs that describe another node: its roles, its id or its quorum.
const OF_ANOTHER_NODE: [&str; 6] = [
    "broker.id",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "node.id",
    "process.roles",
    "zookeeper.connect",
];

/// The configs whose values name security protocols.
const WITH_PROTOCOLS: [&str; 6] = [
    "advertised.listeners",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "security.inter.broker.protocol",
    "security.protocol",
];

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The beginnings of the names of the configs for TLS, logins and ACLs.
const OF_SECURITY: [&str; 9] = [
    ALLOW_EVERYONE,
    "authorizer.",
    "connections.max.reauth.",
    "delegation.token.",
    "principal.",
    "sasl.",
    "security.providers",
    "ssl.",
    "super.users",
];

/// The types of RegisterBrokerRecord, AccessControlEntryRecord and RegisterControllerRecord.
const EVIDENCE_TYPES: [i16; 3] = [0, 18, 27];
/// The id of the security protocol PLAINTEXT.
const PLAINTEXT: i16 = 0;

/// The beginning of the name of the snapshot that formatting writes.
const BOOTSTRAP_SNAPSHOT: &str = "00000000000000000000-0000000000.";
/// The first bytes of the ids of the directories that the node formats.
const DIRECTORY_ID_PREFIX: [u8; 5] = *b"ottla";
/// The marker file that shows that a node with an authorizer has used a default node's directory. The metadata would
/// not show that if the node had no ACLs.
const AUTHORIZER_MARK: &str = "ottla-had-authorizer";

/// What decides the roles, the id and the quorum of a container's node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeKind {
    /// Nothing sets them, so the container runs the default node.
    Default,
    /// Only command-line overrides set them. The overrides apply on top of the default node's properties.
    Overridden,
    /// A file or the variables set them, and no built-in property applies.
    Described,
}

/// The way in which the node's log directory was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Automatic,
    Operator,
}

/// Returns the id for a new directory of a container's default node, given a random one.
pub fn default_node_directory_id(mut random: Uuid) -> Uuid {
    random.0[..DIRECTORY_ID_PREFIX.len()].copy_from_slice(&DIRECTORY_ID_PREFIX);
    random
}

fn is_default_node_directory_id(id: Option<Uuid>) -> bool {
    id.is_some_and(|id| id.0.starts_with(&DIRECTORY_ID_PREFIX))
}

/// If a node with an authorizer is about to use a default node's directory, keeps the default node from using it again.
pub fn protect_from_default_node(config: &ServerConfig) -> io::Result<()> {
    let directory = &config.metadata_log_dir;
    // An unreadable `meta.properties` is ignored here. The node's start reports it later.
    let id = read_meta_properties(&RealDisk, directory).ok().flatten().and_then(|found| found.directory_id);
    let mark = directory.join(AUTHORIZER_MARK);
    if config.authorizer.is_some() && is_default_node_directory_id(id) && !mark.exists() {
        write_file_atomically(&RealDisk, &mark, &[])?;
    }
    Ok(())
}

/// Returns the node's properties before any variable applies.
pub(super) fn properties() -> Result<Properties, ServerConfigError> {
    let mut properties = Properties::parse(BUILT_IN, DEFAULT_PROPERTIES)?;
    DIFFERENCES.iter().for_each(|(name, value)| properties.set(BUILT_IN, name, value));
    Ok(properties)
}

/// Returns whether a container that sets this config describes its node itself.
pub(super) fn describes_another_node(name: &str) -> bool {
    OF_ANOTHER_NODE.contains(&name)
}

/// Returns whether a config shows that the operator expects TLS, logins or ACLs.
pub(super) fn asks_for_security(name: &str, value: &str) -> bool {
    let (_, name) = split_listener_prefix(name);
    if WITH_PROTOCOLS.contains(&name) {
        // Ignore everything after `//`, because a host name may contain "ssl" or "sasl".
        let mut protocols = value.split(',').map(|entry| entry.split("//").next().unwrap_or(entry));
        return protocols.any(|it| ["SSL", "SASL"].iter().any(|word| it.to_uppercase().contains(word)));
    }
    // Here, `false` is the stricter value.
    let is_enabled = !is_off(value) || name == ALLOW_EVERYONE;
    OF_SECURITY.iter().any(|start| name.starts_with(start)) && is_enabled
}

/// Adapts the built-in properties to those that variables have set.
pub(super) fn follow_variables(properties: &mut Properties) {
    // Compose passes an empty value for a variable that is not set on its host.
    if properties.value("log.dirs").is_some_and(|value| value.trim().is_empty()) {
        properties.set(BUILT_IN, "log.dirs", DIRECTORY);
    }
    if properties.given("log.dir").is_some() && properties.given("log.dirs").is_none() {
        // The built-in `log.dirs` would take precedence over the operator's `log.dir`.
        properties.remove("log.dirs");
    }
    let names = properties.value("controller.listener.names").unwrap_or_default();
    let controller = names.split(',').next().unwrap_or_default().trim().to_uppercase();
    add_missing(properties, "listener.security.protocol.map", &controller, "PLAINTEXT");
    // No other node contacts the controller, so any free port will do.
    let usual = format!(":{CONTROLLER_PORT}");
    let is_taken =
        entries(properties.value("listeners").unwrap_or_default()).any(|entry| entry.ends_with(&usual));
    let port = if is_taken { 0 } else { CONTROLLER_PORT };
    add_missing(properties, "listeners", &controller, &format!("//{CONTROLLER_HOST}:{port}"));
    if let Some(listeners) = properties.given("listeners")
        && properties.given("advertised.listeners").is_none()
    {
        let of_clients = entries(&listeners.value).filter(|entry| !is_of_listener(entry, &controller));
        let advertised: Vec<_> = of_clients.map(with_reachable_host).collect();
        properties.set(BUILT_IN, "advertised.listeners", &advertised.join(","));
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn is_of_listener(entry: &str, listener: &str) -> bool {
    entry.split_once(':').is_some_and(|(name, _)| name.trim().eq_ignore_ascii_case(listener))
}

/// Adds `listener:value` to a list that a variable has set, unless the list has an entry for that listener.
fn add_missing(properties: &mut Properties, name: &str, listener: &str, value: &str) {
    let Some(given) = properties.given(name).cloned() else { return };
    let mut list: Vec<_> = entries(&given.value).map(str::to_owned).collect();
    if !list.is_empty() && !list.iter().any(|entry| is_of_listener(entry, listener)) {
        list.push(format!("{listener}:{value}"));
        properties.set(&given.place, name, &list.join(","));
    }
}

/// Replaces a wildcard host with `localhost`, which the node advertises by default.
fn with_reachable_host(listener: &str) -> String {
    let wildcards = ["://:", "://0.0.0.0:", "://[::]:"];
    wildcards.iter().fold(listener.to_owned(), |text, wildcard| text.replace(wildcard, "://localhost:"))
}

/// Returns whether this process may write to a directory.
pub(super) fn is_writable(directory: &Path) -> bool {
    access(directory, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// Returns whether a directory exists, and has nothing but dot files and what an interrupted format leaves.
pub(super) fn is_empty(directory: &Path) -> bool {
    let Ok(mut entries) = RealDisk.list(directory) else { return false };
    let log = metadata_log(directory);
    let has_only_bootstrap =
        RealDisk.list(&log).is_ok_and(|files| files.iter().all(|it| it.name.starts_with(BOOTSTRAP_SNAPSHOT)));
    if has_only_bootstrap {
        entries.retain(|entry| !log.ends_with(&entry.name) && !entry.name.starts_with("meta.properties."));
    }
    leftovers::is_emptied(&entries)
}

fn metadata_log(directory: &Path) -> PathBuf {
    directory.join(format!("{}-0", names::METADATA_TOPIC))
}

/// Returns the error for a directory with another node's data. `sign` says what shows that.
pub(super) fn foreign_data(directory: &Path, sign: &str) -> Unapplied {
    let reason = format!(
        "{} has the data of a node {sign}; set KAFKA_PROCESS_ROLES, KAFKA_LOG_DIRS and the other variables of that node",
        directory.display()
    );
    Unapplied::new("the default node", "log.dirs", reason)
}

/// Fails if the node's directory is formatted for another node.
pub(super) fn check_data(config: &ServerConfig, choice: Choice) -> Result<(), Unapplied> {
    let directory = &config.metadata_log_dir;
    let sign = match read_meta_properties(&RealDisk, directory) {
        Ok(None) => None,
        // The operator has chosen this directory, so let the node's start report the error itself.
        Err(_) if choice == Choice::Operator => None,
        Err(error) => Some(format!("that cannot be identified ({error})")),
        Ok(Some(found)) if found.node_id != config.node_id => Some(format!("with the id {}", found.node_id)),
        Ok(Some(_))
            if config.authorizer.is_none()
                && directory.join(AUTHORIZER_MARK).try_exists().unwrap_or(true) =>
        {
            Some("with an authorizer".to_owned())
        }
        Ok(Some(found)) => {
            match is_default_node_directory_id(found.directory_id) {
                false if choice == Choice::Automatic => Some("other than this one".to_owned()),
                // The node may have been secured or extended since it formatted the directory.
                is_own => sign_in_metadata(config, is_own),
            }
        }
    };
    sign.map_or(Ok(()), |sign| Err(foreign_data(directory, &sign)))
}

/// Searches the metadata log for a sign of another node: a record that a node with `config` would not have written, or
/// would not enforce. Returns the words for the error message.
fn sign_in_metadata(config: &ServerConfig, has_formatted: bool) -> Option<String> {
    let log = metadata_log(&config.metadata_log_dir);
    if !log.is_dir() {
        return Some("that is not a controller".to_owned());
    }
    let records = match ottla_quorum::read_excerpt(&RealDisk, &log, |kind| EVIDENCE_TYPES.contains(&kind)) {
        Ok(records) => records,
        Err(error) => return Some(format!("whose metadata cannot be read ({error})")),
    };
    let is_own_host = |host: &str| {
        has_formatted
            || host == CONTROLLER_HOST
            || config
                .advertised_listeners
                .iter()
                .any(|endpoint| config.is_controller_listener(&endpoint.listener) && endpoint.host == host)
    };
    let sign = records.iter().find_map(|record| match record {
        MetadataRecord::RegisterBroker(it) if NodeId(it.broker_id) != config.node_id => {
            Some("with other brokers")
        }
        MetadataRecord::RegisterBroker(it)
            if !is_secured(config) && it.end_points.iter().any(|it| it.security_protocol != PLAINTEXT) =>
        {
            Some("with TLS or logins")
        }
        MetadataRecord::RegisterController(it) if NodeId(it.controller_id) != config.node_id => {
            Some("with other controllers")
        }
        MetadataRecord::RegisterController(it) if !it.end_points.iter().any(|it| is_own_host(&it.host)) => {
            Some("whose controller has another address")
        }
        MetadataRecord::RegisterController(it)
            if !is_secured(config) && it.end_points.iter().any(|it| it.security_protocol != PLAINTEXT) =>
        {
            Some("with TLS or logins")
        }
        MetadataRecord::AccessControlEntry(_) if config.authorizer.is_none() => Some("with ACLs"),
        _ => None,
    });
    sign.map(str::to_owned)
}
