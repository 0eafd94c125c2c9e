//! Reads `zoo.cfg`, `myid` and the `-D` options that stand for configs.
//!
//! As in ZooKeeper, an unknown config is no error. A config that protects something and is not supported is one.

mod directories;
mod listeners;
mod members;
mod protections;
mod security;
mod text;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ottla_auth::Secret;
use ottla_model::NodeId;
use ottla_settings::{Program, ReadFile, SystemProperties, read_text};
use ottla_tls::TlsSettings;
use ottla_zk_protocol::FRAME_BYTES_MAX;

pub(crate) use directories::{DIRECTORY, ZOOKEEPER_DIRECTORY};
use listeners::listener;
pub(crate) use members::{HostPort, MemberConfig};
pub use text::ConfigError;
use text::Configs;

/// The highest `jute.maxbuffer`. A request and the identities of its connection must fit into a batch of the log.
const FRAME_BYTES_LIMIT: usize = 4 << 20;
const INT_MIN: i64 = i32::MIN as i64;
const INT_MAX: i64 = i32::MAX as i64;

/// Configs that tune ZooKeeper's implementation, and are ignored without a warning.
const IGNORED: &[&str] = &[
    "admin.enableServer",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "electionAlg",
    "preAllocSize",
    "serverCnxnFactory",
    "standaloneEnabled",
];

/// The validated configs of one server.
#[derive(Clone, Debug)]
pub struct EnsembleConfig {
    /// `myid`, or 0 for a standalone server.
    pub(crate) id: NodeId,
    /// The `server.N` lines. Empty for a standalone server.
    pub(crate) members: BTreeMap<NodeId, MemberConfig>,
    pub(crate) data_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    pub(crate) client_listener: Option<HostPort>,
    pub(crate) secure_listener: Option<(HostPort, TlsSettings)>,
    pub(crate) metrics_listener: Option<HostPort>,
    pub(crate) quorum_listens_on_all: bool,
    pub(crate) quorum_tls: Option<TlsSettings>,
    /// Whether a member that connects must have a certificate for the host of its `server.N` line.
    pub(crate) verifies_member_host: bool,
    pub(crate) tick_ms: i64,
    /// `syncLimit` in milliseconds: how long a member keeps serving without contact to a majority.
    pub(crate) sync_limit_ms: i64,
    /// `initLimit` in milliseconds: how long the log is kept for a member that has stopped fetching.
    pub(crate) init_limit_ms: i64,
    pub(crate) session_timeouts_ms: RangeInclusive<i32>,
    pub(crate) sessions_max: usize,
    pub(crate) connections_max: usize,
    pub(crate) connections_per_address_max: usize,
    pub(crate) frame_bytes_max: usize,
    /// The most requests of one connection that wait for the log.
    pub(crate) outstanding_max: usize,
    pub(crate) snapshot_after_writes: i64,
    pub(crate) reap_interval_ms: i64,
    pub(crate) allowed_words: Vec<String>,
    pub(crate) trusts_empty_snapshot: bool,
    pub(crate) ttl_nodes: bool,
    pub(crate) super_digest: Option<Secret>,
}

impl EnsembleConfig {
    /// Like [`Self::load`], with the JVM options in the variables of this process.
    pub fn from_env(path: &Path) -> Result<(Self, Vec<String>), ConfigError> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::read(path, SystemProperties::of_process(Program::ZooKeeper), &variables.collect(), &read_text)
    }

    /// Reads `path`, the files that it names and the scripts beside it, and returns the config with the warnings to
    /// log. `jvm_flags` are ZooKeeper's JVM options, of which those like `-Dzookeeper.NAME=VALUE` are defaults for the
    /// file.
    pub fn load(path: &Path, jvm_flags: &str) -> Result<(Self, Vec<String>), ConfigError> {
        Self::load_with(path, jvm_flags, &read_text)
    }

    /// Like [`Self::load`], with another source of files.
    pub fn load_with(
        path: &Path,
        jvm_flags: &str,
        read: ReadFile<'_>,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        Self::read(path, SystemProperties::parse(jvm_flags), &BTreeMap::new(), read)
    }

    fn read(
        path: &Path,
        mut system: SystemProperties,
        variables: &BTreeMap<String, String>,
        read: ReadFile<'_>,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        let beside = path.parent().unwrap_or(path);
        let named = variables.get("ZOOCFGDIR").map(Path::new).filter(|named| *named != beside);
        for directory in [beside].into_iter().chain(named) {
            system.add_zookeeper_scripts(directory, variables, read);
        }
        let mut configs = Configs::new(read);
        for (name, setting) in system.settings() {
            let is_config = ["jute.maxbuffer", "znode.container.checkIntervalMs"].contains(&name);
            match name.strip_prefix("zookeeper.").or(is_config.then_some(name)) {
                Some(name) if protections::RELAXATIONS.contains(&name) => {
                    configs.warn(format!("{}: {name} is not supported and is ignored", setting.source))
                }
                Some(name) => _ = configs.values.insert(name.to_owned(), setting.clone()),
                None => (),
            }
        }
        configs.add_file(path)?;
        if let Some(dynamic) = configs.get("dynamicConfigFile").map(PathBuf::from) {
            configs.add_file(&dynamic)?;
        }
        let mut warnings = system.check_for_server()?;
        protections::check(&configs, &system, variables)?;
        let mut config = Self::of(&configs, &system)?;
        warnings.extend(configs.warnings.take());
        if configs.flag("reconfigEnabled", false)? {
            warnings.push("reconfigEnabled is ignored: dynamic reconfiguration is not supported".to_owned());
        }
        if config.frame_bytes_max > FRAME_BYTES_LIMIT {
            config.frame_bytes_max = FRAME_BYTES_LIMIT;
            warnings.push(format!("jute.maxbuffer is lowered to its limit of {FRAME_BYTES_LIMIT} bytes"));
        }
        let unused = configs.unused().filter(|name| !IGNORED.contains(name));
        warnings.extend(unused.map(|name| format!("{name} is ignored")));
        Ok((config, warnings))
    }

    fn of(configs: &Configs<'_>, system: &SystemProperties) -> Result<Self, ConfigError> {
        let (data_dir, log_dir) = directories::read(configs)?;
        let mut members = members::parse(configs)?;
        let is_member = members.len() > 1 || !configs.flag("standaloneEnabled", true)? && !members.is_empty();
        let id =
            if is_member { members::read_id(configs, &data_dir.join("myid"), &members)? } else { NodeId(0) };
        let mut client_listener = listener(configs, "clientPortAddress", "clientPort")?;
        let own_line = if is_member { members.get_key_value(&id) } else { members.first_key_value() };
        if let Some((&id, MemberConfig { client: Some(own), .. })) = own_line {
            match listeners::of_member(configs, id, own) {
                // Without `myid`, ZooKeeper does not take the only line for the server's own.
                Err(error)
                    if !is_member
                        && client_listener.is_some()
                        && configs.read_file(&data_dir.join("myid")).is_err() =>
                {
                    configs.warn(error.to_string());
                }
                listener => client_listener = Some(listener?),
            }
        }
        if !is_member {
            members.clear();
        }
        let secure_listener = match listener(configs, "secureClientPortAddress", "secureClientPort")? {
            Some(address) => Some((address, security::tls(configs, "ssl.", system)?)),
            None => None,
        };
        if client_listener.is_none() && secure_listener.is_none() {
            return Err(ConfigError::new("clientPort", "must be set, unless secureClientPort is"));
        }
        let has_quorum_tls = configs.flag("sslQuorum", false)? && !members.is_empty();
        let tick_ms = configs.number("tickTime", 3000, 1..=INT_MAX / 20)?;
        let timeout = |name, ticks| {
            let ms = configs.number(name, -1, INT_MIN..=INT_MAX)?;
            Ok::<_, ConfigError>(if ms <= 0 { ticks * tick_ms } else { ms } as i32)
        };
        let session_timeouts_ms = timeout("minSessionTimeout", 2)?..=timeout("maxSessionTimeout", 20)?;
        if session_timeouts_ms.is_empty() {
            return Err(ConfigError::new("minSessionTimeout", "must not be larger than maxSessionTimeout"));
        }
        let limit = |name, default| {
            let limit = configs.number(name, default, INT_MIN..=INT_MAX)?;
            Ok::<_, ConfigError>(if limit <= 0 { usize::MAX } else { limit as usize })
        };
        // A standalone server does not use these limits.
        let ticks = |name, default| {
            configs
                .number(name, default, if is_member { 1 } else { INT_MIN }..=INT_MAX)
                .map(|ticks| if ticks > 0 { ticks } else { default })
        };
        let words = configs.get("4lw.commands.whitelist").unwrap_or_default().split(',');
        Ok(Self {
            id,
            members,
            log_dir,
            data_dir,
            client_listener,
            secure_listener,
            metrics_listener: listeners::metrics(configs)?,
            quorum_listens_on_all: configs.flag("quorumListenOnAllIPs", false)?,
            quorum_tls: has_quorum_tls.then(|| security::tls(configs, "ssl.quorum.", system)).transpose()?,
            verifies_member_host: security::verifies_member_host(configs)?,
            tick_ms,
            sync_limit_ms: ticks("syncLimit", 5)? * tick_ms,
            init_limit_ms: ticks("initLimit", 10)? * tick_ms,
            session_timeouts_ms,
            sessions_max: limit("maxSessions", 100_000)?,
            connections_max: limit("maxCnxns", 0)?,
            connections_per_address_max: limit("maxClientCnxns", 60)?,
            frame_bytes_max: configs.tunable("jute.maxbuffer", FRAME_BYTES_MAX as i64, 1024..=INT_MAX)
                as usize,
            outstanding_max: configs.tunable("globalOutstandingLimit", 1000, 1..=INT_MAX) as usize,
            snapshot_after_writes: configs.tunable("snapCount", 100_000, 1..=INT_MAX),
            reap_interval_ms: configs.tunable("znode.container.checkIntervalMs", 60_000, 1..=INT_MAX),
            allowed_words: words.chain(["srvr"]).map(|word| word.trim().to_owned()).collect(),
            trusts_empty_snapshot: configs.switch("snapshot.trust.empty", false),
            ttl_nodes: configs.switch("extendedTypesEnabled", false),
            super_digest: configs.get("DigestAuthenticationProvider.superDigest").map(Secret::from),
        })
    }

    /// Returns the data of `/zookeeper/config`.
    pub(crate) fn membership(&self) -> String {
        let lines = self.members.iter().map(|(id, member)| format!("server.{id}={member}\n"));
        lines.chain((!self.members.is_empty()).then(|| "version=0".to_owned())).collect()
    }

    /// Returns the configs of the database.
    pub(crate) fn database(&self) -> ottla_znodes::Config {
        ottla_znodes::Config {
            ensemble: self.membership(),
            super_digest: self.super_digest.as_ref().map(|digest| digest.expose().to_owned()),
            ttl_nodes: self.ttl_nodes,
            ..Default::default()
        }
    }
}
