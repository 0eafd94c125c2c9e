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

use super::error::ServerConfigError;
use super::loading::{self, DEFAULT_PROPERTIES};
use super::node::ServerConfig;
use super::properties::{BUILT_IN, Properties};
use super::protections::DIRECTORIES;
use super::support::definition;
use super::{fragments, other_images, unread};

/// The cluster id of the apache/kafka image when `CLUSTER_ID` is not set.
pub const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The file that the variables override, and the directory of stores and passwords; both are relative to the root.
const MOUNTED_FILE: &str = "mnt/shared/config/server.properties";
const SECRETS: &str = "etc/kafka/secrets";

const LISTENERS: &str = "KAFKA_LISTENERS";
const ADVERTISED_LISTENERS: &str = "KAFKA_ADVERTISED_LISTENERS";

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
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// How a container that is given no configs differs from the node of plain `ottla`.
const SINGLE_NODE: [(&str, &str); 4] = [
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("controller.quorum.voters", "1@127.0.0.1:9093"),
    ("log.dirs", "/tmp/kraft-combined-logs"),
];

/// The `KAFKA_*` variables and `CLUSTER_ID` of a process.
#[derive(Debug)]
pub struct Variables {
    values: BTreeMap<String, Secret>,
    /// `/`, except in tests.
    root: PathBuf,
}

impl Variables {
    /// Reads the environment of this process.
    pub fn from_env() -> Self {
        Self::new(std::env::vars_os(), Path::new("/"))
    }

    fn new(variables: impl Iterator<Item = (OsString, OsString)>, root: &Path) -> Self {
        let values = variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, _)| name.starts_with("KAFKA_") || name == "CLUSTER_ID")
            .map(|(name, value)| (name, decode_as_java(value.as_encoded_bytes()).into()));
        Self { values: values.collect(), root: root.to_owned() }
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
    /// is read if it exists. The node is a single one if neither sets a config other than `http.*`.
    pub fn load(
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
        let is_kafka_config = |name: &str| {
            definition(name).is_some() && !name.starts_with("http.") || name == "zookeeper.connect"
        };
        let mut problems = Vec::new();
        if properties.iter().next().is_none() && !self.configs().any(|(_, name, _)| is_kafka_config(&name)) {
            properties = Properties::parse(BUILT_IN, DEFAULT_PROPERTIES)?;
            SINGLE_NODE.iter().for_each(|(name, value)| properties.set(BUILT_IN, name, value));
            problems = other_images::unapplied_by_default_node(&self.values);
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
        self.read_secret_files(&mut properties, &mut warnings)?;
        loading::apply_overrides(&mut properties, overrides)?;
        problems.extend(other_images::use_volume(&self.root, &mut properties, &mut warnings).err());
        let has_roles = properties.get("process.roles").is_some();
        // The error about ZooKeeper mode comes first, because no spelling would help.
        if has_roles || properties.get("zookeeper.connect").is_none() {
            ServerConfigError::check(problems)?;
        }
        let (config, warnings) = loading::complete(properties, warnings).map_err(|mut error| {
            let note = "note: set KAFKA_PROCESS_ROLES and the other required variables; the single-node defaults \
                        apply only if no variable or file sets a config";
            error.problems.extend((!has_roles).then(|| note.to_owned()));
            error
        })?;
        ServerConfigError::check(other_images::unapplied_users(&self.values, &config))?;
        Ok((config, warnings))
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
fn unescape(variable: &str, value: &str) -> Result<String, ServerConfigError> {
    let mut text = String::from("name=");
    for line in value.trim_end_matches(['\r', '\n']).split_inclusive('\n') {
        let content = line.trim_end_matches(['\r', '\n']);
        let is_continued = (content.len() - content.trim_end_matches('\\').len()) % 2 == 1;
        text += &if is_continued { line.to_owned() } else { line.replace('\n', "\\n").replace('\r', "\\r") };
    }
    let parsed = parse(&text).map_err(|error| ServerConfigError::one(format!("{variable}, {error}")))?;
    Ok(parsed.into_iter().next().map(|property| property.value).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const BROKER: &[&str] = &[
        "KAFKA_NODE_ID=4",
        "KAFKA_PROCESS_ROLES=broker",
        "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@c:9093",
    ];
    const TLS: &[&str] = &[
        "KAFKA_ADVERTISED_LISTENERS=SSL://b:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL,CONTROLLER:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME=SSL",
        "KAFKA_SSL_KEYSTORE_FILENAME=key.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS=store",
        "KAFKA_SSL_KEY_CREDENTIALS=key",
        "KAFKA_SSL_TRUSTSTORE_FILENAME=trust.jks",
    ];

    /// The file system of a container.
    struct Root(tempfile::TempDir);

    impl Root {
        fn with(files: &[(&str, &str)]) -> Self {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in files {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Self(root)
        }

        fn variables(&self, lists: &[&[&str]]) -> Variables {
            let pairs = lists.concat().into_iter().map(|variable| variable.split_once('=').unwrap());
            Variables::new(pairs.map(|(name, value)| (name.into(), value.into())), self.0.path())
        }

        fn load(&self, lists: &[&[&str]]) -> (ServerConfig, Vec<String>) {
            self.variables(lists).load(None, &[]).unwrap()
        }

        fn error(&self, lists: &[&[&str]]) -> String {
            self.variables(lists).load(None, &[]).unwrap_err().to_string()
        }
    }

    fn value<'a>(config: &'a ServerConfig, name: &str) -> Option<&'a str> {
        config.static_broker.get(name).map(|value| &**value)
    }

    #[test]
    fn underscores_become_dots_underscores_and_hyphens() {
        let others =
            ["KAFKA_A_B__C___D=1", "KAFKA_HEAP_OPTS=-Xmx1g", "KAFKA_BROKER_RACK=", "NUM_PARTITIONS=9"];
        let (config, warnings) = Root::with(&[]).load(&[BROKER, &others]);
        assert_eq!(warnings, ["KAFKA_A_B__C___D: a.b_c-d is not a known config and is ignored"]);
        assert_eq!((config.node_id.0, value(&config, "broker.rack")), (4, Some("")));
    }

    #[test]
    fn value_has_the_escapes_of_a_file_and_keeps_its_line_breaks() {
        for (value, expected) in [
            (r" a\tb\\c\u00e9", "a\tb\\cé"),
            ("a \\\n   b \\\r\n c\n", "a b c"),
            ("a\n#b=c\\\\\r\nd\n\n", "a\n#b=c\\\r\nd"),
            ("=a", "=a"),
        ] {
            assert_eq!(unescape("V", value).unwrap(), expected);
        }
        assert!(unescape("V", r"\u1").unwrap_err().to_string().starts_with("V, line 1: "));
    }

    #[test]
    fn cluster_id_is_trimmed_and_may_be_blank() {
        let root = Root::with(&[]);
        assert_eq!(root.variables(&[&["CLUSTER_ID=abc \r"]]).cluster_id(), Some("abc"));
        assert_eq!(root.variables(&[&["CLUSTER_ID=\r"]]).cluster_id(), None);
    }

    #[test]
    fn single_node_defaults_apply_only_without_kafka_configs() {
        let root = Root::with(&[(MOUNTED_FILE, "\n")]);
        let (config, _) = root.load(&[&["KAFKA_HTTP_LISTENER=:9404", "KAFKA_PORT=tcp://10.0.0.1:9092"]]);
        assert_eq!(config.advertised_listeners[0].to_string(), "PLAINTEXT://localhost:9092");
        assert_eq!((config.listeners[0].host.as_str(), config.quorum.voters.len()), ("", 1));
        assert_eq!(config.http.unwrap().address.port, 9404);
        let error = root.error(&[&["KAFKA_NUM_PARTITIONS=3"]]);
        assert!(
            error.contains("process.roles is not set") && error.contains("KAFKA_PROCESS_ROLES"),
            "{error}"
        );
    }

    #[test]
    fn variables_override_the_mounted_file_and_overrides_the_variables() {
        let root = Root::with(&[(MOUNTED_FILE, "node.id=9\nbroker.rack=a\n"), ("other", "broker.rack=b\n")]);
        let variables = root.variables(&[BROKER]);
        let (config, _) = variables.load(None, &[]).unwrap();
        assert_eq!((config.node_id.0, config.rack.as_deref()), (4, Some("a")));
        let (config, _) = variables.load(Some(&root.0.path().join("other")), &["node.id=5".into()]).unwrap();
        assert_eq!((config.node_id.0, config.rack.as_deref()), (5, Some("b")));
    }

    #[test]
    fn invalid_value_is_reported_with_its_variable() {
        let error = Root::with(&[]).error(&[BROKER, &["KAFKA_NUM_PARTITIONS=0"]]);
        assert!(error.starts_with("KAFKA_NUM_PARTITIONS: num.partitions=0: "), "{error}");
    }

    #[test]
    fn advertised_listeners_are_bound_on_all_addresses_unless_listeners_are_set() {
        let root = Root::with(&[]);
        for (listeners, expected) in [
            ("KAFKA_LISTENERS=", "PLAINTEXT://0.0.0.0:19"),
            ("KAFKA_LISTENERS=PLAINTEXT://a:1", "PLAINTEXT://a:1"),
        ] {
            let (config, _) =
                root.load(&[BROKER, &["KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://[::1]:19", listeners]]);
            assert_eq!(value(&config, "listeners"), Some(expected));
        }
    }

    #[test]
    fn controller_rejects_advertised_listeners_unless_they_are_empty() {
        let root = Root::with(&[]);
        let controller =
            ["KAFKA_NODE_ID=1", "KAFKA_PROCESS_ROLES=controller", "KAFKA_LISTENERS=CONTROLLER://:9093"];
        root.load(&[BROKER, &controller, &["KAFKA_ADVERTISED_LISTENERS="]]);
        let error = root.error(&[BROKER, &controller, &["KAFKA_ADVERTISED_LISTENERS=CONTROLLER://c:9093"]]);
        assert_eq!(error, "KAFKA_ADVERTISED_LISTENERS is not supported on a KRaft controller.");
    }

    #[test]
    fn stores_and_passwords_come_from_the_secrets_directory() {
        let root = Root::with(&[("etc/kafka/secrets/store", "one\n"), ("etc/kafka/secrets/key", "two")]);
        let path = |name| format!("{}/{SECRETS}/{name}", root.0.path().display());
        let (config, warnings) = root.load(&[BROKER, TLS]);
        let set = SECRET_FILES.map(|(_, name)| value(&config, name));
        assert_eq!(set, [Some(path("key.jks").as_str()), Some("one"), Some("two"), None, None]);
        assert!(warnings[0].starts_with("KAFKA_SSL_TRUSTSTORE_FILENAME is ignored"), "{warnings:?}");
        let (config, _) = root.load(&[BROKER, TLS, &["KAFKA_SSL_CLIENT_AUTH=required"]]);
        assert_eq!(value(&config, "ssl.truststore.location"), Some(path("trust.jks").as_str()));
        let error = root.error(&[BROKER, TLS, &["KAFKA_SSL_KEY_CREDENTIALS=hunter2"]]);
        assert!(
            error.starts_with("KAFKA_SSL_KEY_CREDENTIALS: cannot read") && !error.contains("hunter2"),
            "{error}"
        );
    }

    #[test]
    fn trust_store_file_is_used_if_only_a_listener_asks_for_certificates() {
        let root = Root::with(&[("etc/kafka/secrets/store", "one"), ("etc/kafka/secrets/key", "two")]);
        let (config, _) = root.load(&[BROKER, TLS, &["KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required"]]);
        assert!(value(&config, "ssl.truststore.location").unwrap().ends_with("trust.jks"));
    }

    #[test]
    fn quotes_around_a_value_are_dropped_except_from_a_password() {
        let quoted = [
            "KAFKA_NODE_ID='5'",
            "KAFKA_ADVERTISED_LISTENERS=\"PLAINTEXT://a:1\"\r",
            "KAFKA_SSL_KEY_PASSWORD='p'",
        ];
        let (config, warnings) = Root::with(&[]).load(&[BROKER, &quoted]);
        assert_eq!(
            (config.node_id.0, config.listeners[0].port, value(&config, "ssl.key.password")),
            (5, 1, Some("'p'"))
        );
        assert_eq!(warnings, ["KAFKA_SSL_KEY_PASSWORD: the quotes around the value are part of the secret"]);
    }

    #[test]
    fn variables_of_other_images_are_applied_or_stop_the_start() {
        let root = Root::with(&[]);
        let secured = [
            "KAFKA_LISTENERS=PLAINTEXT://:1,A_B://:2",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,A_B:SSL",
        ];
        let secured = &[BROKER, &secured].concat()[..];
        for (base, variable, expected) in [
            (&[][..], "KAFKA_CFG_NODE_ID=0", "write KAFKA_NODE_ID"),
            (&["KAFKA_BROKER_ID=1"], "KAFKA_CFG_PROCESS_ROLES=broker", "write KAFKA_PROCESS_ROLES"),
            (&[], "KAFKA_ZOOKEEPER_CONNECT=z:2181", "ZooKeeper mode"),
            (&[], "KAFKA_SSL_KEYSTORE_FILENAME=key.jks", "the default node has no TLS"),
            (&[], "KAFKA_CLIENT_USERS=app", "no listener uses SASL"),
            (BROKER, "KAFKA_CFG_LOG_DIRS=/data", "write KAFKA_LOG_DIRS"),
            (secured, "KAFKA_CFG_LISTENERS=A_B://:2", "write KAFKA_LISTENERS"),
            (secured, "KAFKA_TLS_A_B_CLIENT_AUTH=required", "write KAFKA_LISTENER_NAME_A__B_SSL_CLIENT_AUTH"),
        ] {
            let error = root.error(&[base, &[variable]]);
            assert!(
                error.contains(variable.split('=').next().unwrap()) && error.contains(expected),
                "{error}"
            );
        }
        let (config, _) = root.load(&[secured, &["KAFKA_CFG_LISTENER_NAME_A_B_SSL_CLIENT_AUTH=required"]]);
        assert_eq!(value(&config, "listener.name.a_b.ssl.client.auth"), Some("required"));
        root.load(&[&["KAFKA_TLS_SERVICE_HOST=10.0.0.1", "KAFKA_TLS_PORT_9093_TCP=tcp", "KAFKA_JMX_PORT=1"]]);
    }

    #[test]
    fn formatted_volume_is_used_if_no_directory_is_set_or_in_use() {
        let volume = ("var/lib/kafka/data/meta.properties", "");
        let root = Root::with(&[volume]);
        assert!(root.load(&[BROKER]).0.log_dirs[0].ends_with("var/lib/kafka/data"));
        assert!(root.load(&[BROKER, &["KAFKA_LOG_DIR=/own"]]).0.log_dirs[0].ends_with("own"));
        assert!(root.error(&[]).contains("var/lib/kafka/data has the data of a node"));
        let (config, warnings) =
            Root::with(&[volume, ("tmp/kafka-logs/meta.properties", "")]).load(&[BROKER]);
        assert!(config.log_dirs[0].ends_with("kafka-logs") && warnings[0].contains("var/lib/kafka/data"));
    }

    #[test]
    fn only_known_configs_with_another_value_are_unapplied() {
        let variables =
            ["KAFKA_NODE_ID=1", "KAFKA_LOG_DIRS=/a", "KAFKA_BROKER_RACK=a", "KAFKA_HOME=/b", "KAFKA_OPTS=c"];
        let (config, _) = loading::load(None, &[]).unwrap();
        assert_eq!(
            Root::with(&[]).variables(&[&variables]).unapplied(&config),
            ["KAFKA_BROKER_RACK", "KAFKA_LOG_DIRS"]
        );
    }
}
