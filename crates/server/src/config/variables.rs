//! Reads a node's configs from `KAFKA_*` variables, by the rules of the apache/kafka container image.
//!
//! That image appends the variables to a properties file without escaping them. A value therefore has the escapes and
//! the encoding of such a file. Quotes around a whole value are dropped, because environment files keep them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use ottla_auth::Secret;
use ottla_model::properties::parse;
use ottla_model::text::decode_as_java;
use ottla_settings::Unapplied;
use ottla_settings::value::{is_off, unquoted};

use super::container_node::{Choice, NodeKind};
use super::error::ServerConfigError;
use super::node::ServerConfig;
use super::properties::Properties;
use super::protections::DIRECTORIES;
use super::support::definition;
use super::{container_node, loading};
use super::{fragments, other_images, unread};

/// The cluster id of the apache/kafka image when `CLUSTER_ID` is not set.
pub const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The file that the variables override, and the directory of stores and passwords; both are relative to the root.
pub const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
pub const SECRETS: &str = "etc/kafka/secrets";

const LISTENERS: &str = "KAFKA_LISTENERS";
const ADVERTISED_LISTENERS: &str = "KAFKA_ADVERTISED_LISTENERS";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config";

/// The variables that configure the JVM or its log.
const JVM_VARIABLES: [&str; 11] = [
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// The variables that name a file in [`SECRETS`], and the config that gets the file's path or its content.
pub const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// The `KAFKA_*` variables and `CLUSTER_ID` of a process.
#[derive(Clone, Debug)]
pub struct Variables {
    values: BTreeMap<String, Secret>,
    /// The variables whose names start with the byte order mark of an environment file. The keys do not include that
    /// mark.
    marked: BTreeMap<String, Secret>,
    /// `/`, except in tests.
    root: PathBuf,
}

impl Variables {
    /// Reads the environment of this process.
    pub fn from_env() -> Self {
        Self::new(std::env::vars_os(), Path::new("/"))
    }

    pub fn new(variables: impl Iterator<Item = (OsString, OsString)>, root: &Path) -> Self {
        let mut own = Self { values: BTreeMap::new(), marked: BTreeMap::new(), root: root.to_owned() };
        for (name, value) in variables {
            let Some(name) = name.to_str() else { continue };
            let (name, table) = match name.strip_prefix('\u{feff}') {
                Some(rest) => (rest, &mut own.marked),
                None => (name, &mut own.values),
            };
            if name.starts_with("KAFKA_") || name == "CLUSTER_ID" {
                table.insert(name.to_owned(), decode_as_java(value.as_encoded_bytes()).into());
            }
        }
        own
    }

    /// Returns `CLUSTER_ID` without quotes, unless it is unset or empty.
    pub fn cluster_id(&self) -> Option<&str> {
        self.get("CLUSTER_ID")
    }

    /// Fails if a node that does not read the variables lacks a protection that one of them sets.
    pub fn check_unread(&self, config: &ServerConfig) -> Result<(), ServerConfigError> {
        let reason = "only `ottla server --from-env` reads this variable; add that option, set the config, or unset the variable";
        // Such a variable may be the input of a config provider or a template.
        let is_used = |value: &str| config.static_broker.values().any(|set| set.trim() == value.trim());
        let is_referenced =
            |variable: &str| config.references.values().any(|written| written.contains(variable));
        let missed =
            self.configs().filter(|(variable, ..)| !is_referenced(variable)).filter(|(_, name, value)| {
                unread::is_missed(config, name.trim_start_matches("cfg."), value) && !is_used(value)
            });
        ServerConfigError::check(missed.map(|(variable, name, _)| Unapplied::new(variable, &name, reason)))
    }

    /// Returns the variables that name a known config to which `config` does not give the same value.
    pub fn unapplied(&self, config: &ServerConfig) -> Vec<&str> {
        let differs =
            |name: &str, value: &str| config.static_broker.get(name).is_none_or(|set| **set != *value);
        let unapplied =
            self.configs().filter(|(_, name, value)| definition(name).is_some() && differs(name, value));
        unapplied.map(|(variable, ..)| variable).collect()
    }

    /// Like [`loading::load`], with the variables between the file and the overrides. Without `file`, the mounted file
    /// is read if it exists. Without either file, the variables override the defaults of a single node,
    /// unless they give the node roles, an id or a quorum.
    ///
    /// A variable with a byte order mark applies only if the node is incomplete without it. The apache/kafka image
    /// ignores it, so applying it to an existing node could move or delete data.
    pub fn load(
        &self,
        file: Option<&Path>,
        overrides: &[String],
    ) -> Result<(ServerConfig, Vec<String>), ServerConfigError> {
        let mut all = Self { values: self.marked.clone(), ..self.clone() };
        all.values.extend(self.values.clone());
        let needs_marked = |config: &ServerConfig| {
            config.is_container_default
                && self
                    .marked
                    .keys()
                    .any(|variable| self.has_kafka_config() || all.asks_for_security(variable))
        };
        match self.load_unmarked(file, overrides) {
            Ok((config, mut warnings)) if !needs_marked(&config) => {
                warnings.extend(self.marked.keys().map(|variable| {
                    format!("{variable} is ignored, because its name starts with a byte order mark")
                }));
                Ok((config, warnings))
            }
            Err(error) if self.marked.is_empty() => Err(error),
            _ => all.load_unmarked(file, overrides),
        }
    }

    fn load_unmarked(
        &self,
        file: Option<&Path>,
        overrides: &[String],
    ) -> Result<(ServerConfig, Vec<String>), ServerConfigError> {
        let mounted = self.root.join(MOUNTED_FILE);
        // A file that cannot be reached is an error, because it may contain security configs.
        let is_mounted = mounted.try_exists().unwrap_or(true);
        let file = file.or(is_mounted.then_some(mounted.as_path()));
        let mut properties = file.map(loading::parse_file).transpose()?.unwrap_or_default();
        let mut warnings = Vec::new();
        fragments::remove(&mut properties, &mut warnings);
        let kind =
            if properties.iter().next().is_none() { self.node_kind(overrides) } else { NodeKind::Described };
        let mut problems = Vec::new();
        if kind != NodeKind::Described {
            properties = container_node::properties()?;
            problems =
                other_images::unapplied_by_default_node(&self.values, |name| self.asks_for_security(name));
        }
        for (variable, name, value) in self.configs() {
            let meant = match unquoted(value) {
                Some(_) if name.ends_with(".password") || name.contains(".secret") => {
                    warnings.push(format!("{variable}: the quotes around the value are part of the secret"));
                    value
                }
                // A directory keeps its quotes if it is formatted with them.
                Some(inner) if !DIRECTORIES.contains(&name.as_str()) => inner,
                _ => value,
            };
            properties.set(variable, &name, &unescape(variable, meant)?);
        }
        problems.extend(other_images::apply_bitnami(&mut properties, &mut warnings));
        self.derive_listeners(&mut properties)?;
        if kind == NodeKind::Default {
            container_node::follow_variables(&mut properties);
        }
        self.read_secret_files(&mut properties, &mut warnings)?;
        loading::apply_overrides(&mut properties, overrides)?;
        problems.extend(other_images::use_volume(&self.root, kind, &mut properties, &mut warnings).err());
        let has_roles = properties.get("process.roles").is_some();
        // The error about ZooKeeper mode comes first, because no spelling would help.
        if has_roles || properties.get("zookeeper.connect").is_none() {
            ServerConfigError::check(problems)?;
        }
        let is_on_volume = properties.get("log.dirs").is_some_and(|it| it.place == container_node::VOLUME);

        let (mut config, warnings) = loading::complete(properties, warnings).map_err(|mut error| {
            let note = "note: set KAFKA_PROCESS_ROLES and the other required variables; the single-node defaults \
                        apply only without a file, a node id and a quorum";
            error.problems.extend((!has_roles).then(|| note.to_owned()));
            error
        })?;
        config.is_container_default = kind == NodeKind::Default;
        // Check the directory only if it is the volume, or if a variable configures the node. Otherwise only an
        // override or a mount can have put other data there.
        if config.is_container_default && (is_on_volume || self.has_kafka_config()) {
            let choice = if is_on_volume { Choice::Automatic } else { Choice::Operator };
            ServerConfigError::check(container_node::check_data(&config, choice).err())?;
        }
        ServerConfigError::check(other_images::unapplied_users(&self.values, &config))?;
        Ok((config, warnings))
    }

    /// Returns the kind of node that the variables and the overrides describe, if there is no file.
    fn node_kind(&self, overrides: &[String]) -> NodeKind {
        let mut overridden = overrides.iter().filter_map(|text| Some(text.split_once('=')?.0.trim()));
        let is_overridden = overridden.any(container_node::describes_another_node);
        if self.configs().any(|(_, name, _)| container_node::describes_another_node(&name)) {
            return NodeKind::Described;
        }
        match (is_overridden, self.has_kafka_config()) {
            (false, _) => NodeKind::Default,
            (true, false) => NodeKind::Overridden,
            (true, true) => NodeKind::Described,
        }
    }

    /// Returns whether a variable sets a known config, other than those of the HTTP listener.
    fn has_kafka_config(&self) -> bool {
        self.configs().any(|(_, name, _)| definition(&name).is_some() && !name.starts_with("http."))
    }

    /// Returns whether a variable asks for security. It is always false if no variable sets a known config of Kafka,
    /// because the default node then ignores such a variable.
    fn asks_for_security(&self, variable: &str) -> bool {
        let mut own = self.configs().filter(|(other, ..)| *other == variable);
        let names_jaas_file =
            variable == "KAFKA_OPTS" && self.get(variable).is_some_and(|it| it.contains(JAAS_OPTION));
        self.has_kafka_config()
            && (names_jaas_file
                || own.any(|(_, name, value)| {
                    container_node::asks_for_security(&name, unquoted(value).unwrap_or(value))
                }))
    }

    /// Returns a variable that is not blank. An environment file from Windows leaves a carriage return in each value.
    fn get(&self, variable: &str) -> Option<&str> {
        let value = self.values.get(variable)?.expose();
        Some(unquoted(value).unwrap_or(value).trim()).filter(|value| !value.is_empty())
    }

    /// Returns the variable, the config name and the value of each variable that is a config.
    fn configs(&self) -> impl Iterator<Item = (&str, String, &str)> {
        self.values.iter().filter_map(|(variable, value)| {
            let name = variable.strip_prefix("KAFKA_")?.to_lowercase();
            let name = name.replace('_', ".").replace("...", "-").replace("..", "_");
            let is_other = JVM_VARIABLES.contains(&variable.as_str())
                || SECRET_FILES.iter().any(|(known, _)| known == variable);
            (!is_other).then(|| (variable.as_str(), name, value.expose()))
        })
    }

    /// Binds the advertised listeners on all addresses, unless a variable sets the listeners.
    fn derive_listeners(&self, properties: &mut Properties) -> Result<(), ServerConfigError> {
        let is_controller = self.get("KAFKA_PROCESS_ROLES") == Some("controller");
        match self.get(ADVERTISED_LISTENERS) {
            Some(_) if is_controller => {
                let problem = format!("{ADVERTISED_LISTENERS} is not supported on a KRaft controller.");
                return Err(ServerConfigError::one(problem));
            }
            None if is_controller && self.values.contains_key(ADVERTISED_LISTENERS) => {
                properties.remove("advertised.listeners");
            }
            Some(advertised) if self.get(LISTENERS).or(self.get("KAFKA_CFG_LISTENERS")).is_none() => {
                let bound = |listener: &str| {
                    let (name, address) = listener.split_once("://")?;
                    Some(format!("{name}://0.0.0.0:{}", address.rsplit_once(':')?.1))
                };
                // A malformed listener is reported as part of `advertised.listeners`.
                let listeners: Vec<_> = advertised.split(',').filter_map(bound).collect();
                properties.set(
                    &format!("derived from {ADVERTISED_LISTENERS}"),
                    "listeners",
                    &listeners.join(","),
                );
            }
            _ => (),
        }
        Ok(())
    }

    fn read_secret_files(
        &self,
        properties: &mut Properties,
        warnings: &mut Vec<String>,
    ) -> Result<(), ServerConfigError> {
        let has = |variable, text| self.get(variable).is_some_and(|value| value.contains(text));
        let asks_clients =
            has("KAFKA_SSL_CLIENT_AUTH", "required") || has("KAFKA_SSL_CLIENT_AUTH", "requested");
        let lacks_trust_store = lacks_trust_store(properties);
        for (variable, name) in SECRET_FILES {
            let is_needed = lacks_trust_store && name.starts_with("ssl.truststore.");
            let Some(file) = self.get(variable) else { continue };
            let path = format!("{}/{file}", self.root.join(SECRETS).display());
            if !has(ADVERTISED_LISTENERS, "SSL://") && !is_needed {
                warnings.push(format!(
                    "{variable} is ignored without SSL:// in {ADVERTISED_LISTENERS}; set {name}"
                ));
            } else if name.starts_with("ssl.truststore.") && !asks_clients && !is_needed {
                warnings.push(format!("{variable} is ignored without KAFKA_SSL_CLIENT_AUTH; set {name}"));
            } else if name.ends_with(".location") {
                properties.set(variable, name, &path);
            } else {
                // The path is not shown, because the variable may hold the password by mistake.
                let content = std::fs::read(&path).map_err(|error| {
                    ServerConfigError::one(format!(
                        "{variable}: cannot read the file that it names in /{SECRETS}: {error}"
                    ))
                })?;
                properties.set(variable, name, &unescape(variable, &decode_as_java(&content))?);
            }
        }
        Ok(())
    }
}

/// Returns whether a listener asks for certificates, and would admit those of every CA of the operating system.
fn lacks_trust_store(properties: &Properties) -> bool {
    let has_store = |prefix: &str| {
        ["location", "certificates"]
            .iter()
            .any(|kind| properties.get(&format!("{prefix}ssl.truststore.{kind}")).is_some())
    };
    let enabled = properties.iter().filter(|it| !is_off(&it.value));
    !has_store("")
        && enabled.filter_map(|it| it.name.strip_suffix("ssl.client.auth")).any(|prefix| !has_store(prefix))
}

/// Reads a value as a properties file would, except that a line break without a backslash stays in the value.
pub fn unescape(variable: &str, value: &str) -> Result<String, ServerConfigError> {
    let mut text = String::from("name=");
    for line in value.trim_end_matches(['\r', '\n']).split_inclusive('\n') {
        let content = line.trim_end_matches(['\r', '\n']);
        let is_continued = (content.len() - content.trim_end_matches('\\').len()) % 2 == 1;
        text += &if is_continued { line.to_owned() } else { line.replace('\n', "\\n").replace('\r', "\\r") };
    }
    let parsed = parse(&text).map_err(|error| ServerConfigError::one(format!("{variable}, {error}")))?;
    Ok(parsed.into_iter().next().map(|property| property.value).unwrap_or_default())
}
