//! Reads `zoo.cfg`, `myid` and the `-D` options that stand for configs.
//!
//! As in ZooKeeper, an unknown config is no error. A config that protects something and is not supported is one.

mod members;
mod security;
mod text;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ottla_auth::Secret;
use ottla_model::{NodeId, properties};
use ottla_tls::TlsSettings;
use ottla_zk_protocol::FRAME_BYTES_MAX;

pub(crate) use members::{HostPort, MemberConfig};
pub use text::ConfigError;
use text::{Configs, ReadFile};

/// The highest `jute.maxbuffer`. A request and the identities of its connection must fit into a batch of the log.
const FRAME_BYTES_LIMIT: usize = 4 << 20;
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
    /// Reads `path` and the files that it names, and returns the config with the warnings to log. `jvm_flags` are
    /// ZooKeeper's JVM options, of which those like `-Dzookeeper.NAME=VALUE` are defaults for the file.
    pub fn load(path: &Path, jvm_flags: &str) -> Result<(Self, Vec<String>), ConfigError> {
        Self::load_with(path, jvm_flags, &|path| std::fs::read(path).map(properties::decode))
    }

    /// Like [`Self::load`], with another source of files.
    pub fn load_with(
        path: &Path,
        jvm_flags: &str,
        read: ReadFile<'_>,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        let mut configs = Configs::new(read);
        for (name, value) in
            jvm_flags.split_whitespace().filter_map(|flag| flag.strip_prefix("-D")?.split_once('='))
        {
            let is_config =
                ["jute.maxbuffer", "znode.container.checkIntervalMs", security::JAAS_FILE].contains(&name);
            if let Some(name) = name.strip_prefix("zookeeper.").or(is_config.then_some(name)) {
                configs.values.insert(name.to_owned(), value.into());
            }
        }
        configs.add_file(path)?;
        if let Some(dynamic) = configs.get("dynamicConfigFile").map(PathBuf::from) {
            configs.add_file(&dynamic)?;
        }
        security::reject_unsupported(&configs)?;
        let mut config = Self::of(&configs)?;
        let mut warnings = Vec::new();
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

    fn of(configs: &Configs<'_>) -> Result<Self, ConfigError> {
        let data_dir = configs.get("dataDir").ok_or_else(|| ConfigError::new("dataDir", "must be set"))?;
        let data_dir = PathBuf::from(data_dir);
        let mut members = members::parse(configs)?;
        let mut own_listener = members.values().next().and_then(|member| member.client.clone());
        let mut id = NodeId(0);
        if members.len() > 1 || !configs.flag("standaloneEnabled", true)? && !members.is_empty() {
            id = members::read_id(configs, &data_dir.join("myid"), &members)?;
            own_listener.clone_from(&members[&id].client);
        } else {
            members.clear();
        }
        let client_listener = listener(configs, "clientPortAddress", "clientPort")?.or(own_listener);
        let secure_listener = match listener(configs, "secureClientPortAddress", "secureClientPort")? {
            Some(address) => Some((address, security::tls(configs, "ssl.")?)),
            None => None,
        };
        if client_listener.is_none() && secure_listener.is_none() {
            return Err(ConfigError::new("clientPort", "must be set, unless secureClientPort is"));
        }
        let has_quorum_tls = configs.flag("sslQuorum", false)? && !members.is_empty();
        let tick_ms = configs.number("tickTime", 3000, 1..=INT_MAX / 20)?;
        let timeout = |name, ticks| {
            let ms = configs.number(name, -1, -1..=INT_MAX)?;
            Ok::<_, ConfigError>(if ms <= 0 { ticks * tick_ms } else { ms } as i32)
        };
        let session_timeouts_ms = timeout("minSessionTimeout", 2)?..=timeout("maxSessionTimeout", 20)?;
        if session_timeouts_ms.is_empty() {
            return Err(ConfigError::new("minSessionTimeout", "must not be larger than maxSessionTimeout"));
        }
        let limit = |name, default| {
            let limit = configs.number(name, default, 0..=INT_MAX)?;
            Ok::<_, ConfigError>(if limit == 0 { usize::MAX } else { limit as usize })
        };
        let words = configs.get("4lw.commands.whitelist").unwrap_or_default().split(',');
        Ok(Self {
            id,
            members,
            log_dir: configs.get("dataLogDir").map_or_else(|| data_dir.clone(), PathBuf::from),
            data_dir,
            client_listener,
            secure_listener,
            metrics_listener: metrics_listener(configs)?,
            quorum_listens_on_all: configs.flag("quorumListenOnAllIPs", false)?,
            quorum_tls: has_quorum_tls.then(|| security::tls(configs, "ssl.quorum.")).transpose()?,
            verifies_member_host: security::verifies_member_host(configs)?,
            tick_ms,
            sync_limit_ms: configs.number("syncLimit", 5, 1..=INT_MAX)? * tick_ms,
            init_limit_ms: configs.number("initLimit", 10, 1..=INT_MAX)? * tick_ms,
            session_timeouts_ms,
            sessions_max: limit("maxSessions", 100_000)?,
            connections_max: limit("maxCnxns", 0)?,
            connections_per_address_max: limit("maxClientCnxns", 60)?,
            frame_bytes_max: configs.number("jute.maxbuffer", FRAME_BYTES_MAX as i64, 1024..=INT_MAX)?
                as usize,
            outstanding_max: configs.number("globalOutstandingLimit", 1000, 1..=INT_MAX)? as usize,
            snapshot_after_writes: configs.number("snapCount", 100_000, 1..=INT_MAX)?,
            reap_interval_ms: configs.number("znode.container.checkIntervalMs", 60_000, 1..=INT_MAX)?,
            allowed_words: words.chain(["srvr"]).map(|word| word.trim().to_owned()).collect(),
            trusts_empty_snapshot: configs.flag("snapshot.trust.empty", false)?,
            ttl_nodes: configs.flag("extendedTypesEnabled", false)?,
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

fn listener(configs: &Configs<'_>, host: &str, port: &str) -> Result<Option<HostPort>, ConfigError> {
    let host = configs.get(host).unwrap_or("0.0.0.0").trim_matches(['[', ']']).to_owned();
    // As in ZooKeeper, port 0 turns the listener off.
    let port = configs.number(port, 0, 0..=u16::MAX.into())? as u16;
    Ok((port != 0).then_some(HostPort { host, port }))
}

fn metrics_listener(configs: &Configs<'_>) -> Result<Option<HostPort>, ConfigError> {
    if !configs
        .get("metricsProvider.className")
        .is_some_and(|name| name.ends_with(".PrometheusMetricsProvider"))
    {
        return Ok(None);
    }
    let host = configs.get("metricsProvider.httpHost").unwrap_or("0.0.0.0").to_owned();
    Ok(Some(HostPort {
        host,
        port: configs.number("metricsProvider.httpPort", 7000, 1..=u16::MAX.into())? as u16,
    }))
}
