//! The `server.N` lines and `myid`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use ottla_model::{Address, NodeId};

use super::text::{ConfigError, Configs};

/// An address to listen on or connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl HostPort {
    fn parse(text: &str) -> Option<Self> {
        Address::parse(text).map(|address| Self { host: address.host.to_owned(), port: address.port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// One `server.N` line.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    pub quorum: HostPort,
    /// Only reported: elections use the quorum port.
    election_port: u16,
    pub is_observer: bool,
    pub client: Option<HostPort>,
}

impl MemberConfig {
    fn parse(text: &str) -> Option<Self> {
        // Java drops the empty parts at the end of a text that it splits.
        let text = text.trim_end_matches([';', ':']);
        let (server, client) =
            match text.split_once(';').map(|(server, client)| (server.trim(), client.trim())) {
                Some((server, client)) if client.contains(':') => (server, Some(HostPort::parse(client)?)),
                Some((server, port)) => (server, Some(HostPort::parse(&format!("0.0.0.0:{port}"))?)),
                None => (text, None),
            };
        let server = server.trim_end_matches(':').to_ascii_lowercase();
        let observer = server.strip_suffix(":observer");
        let ports = observer.or(server.strip_suffix(":participant")).unwrap_or(&server);
        let (quorum, election_port) = ports.rsplit_once(':')?;
        let (quorum, election_port) = (HostPort::parse(quorum)?, election_port.parse().ok()?);
        Some(Self { quorum, election_port, is_observer: observer.is_some(), client })
    }
}

impl fmt::Display for MemberConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_observer { "observer" } else { "participant" };
        write!(f, "{}:{}:{role}", self.quorum, self.election_port)?;
        self.client.iter().try_for_each(|client| write!(f, ";{client}"))
    }
}

/// Returns all `server.N` lines.
pub fn parse(configs: &Configs<'_>) -> Result<BTreeMap<NodeId, MemberConfig>, ConfigError> {
    // The lines decide who is an observer, as in ZooKeeper.
    configs.get("peerType");
    let mut members = BTreeMap::new();
    for name in configs.values.keys() {
        let Some(id) = name.strip_prefix("server.") else { continue };
        let id = parse_id(id).ok_or_else(|| {
            ConfigError::new(name, format!("the server id must be a number from 0 to {}", i32::MAX))
        })?;
        let expected = "expected HOST:PORT:PORT[:participant|:observer][;[ADDRESS:]PORT]";
        let member = configs.get(name).and_then(MemberConfig::parse);
        members.insert(id, member.ok_or_else(|| ConfigError::new(name, expected))?);
    }
    if !members.is_empty() && members.values().all(|member| member.is_observer) {
        return Err(ConfigError::new(
            "server.N",
            "all servers are observers; at least one must be a participant",
        ));
    }
    Ok(members)
}

/// Reads the first line of `myid`, which must name one of `members`.
pub fn read_id(
    configs: &Configs<'_>,
    path: &Path,
    members: &BTreeMap<NodeId, MemberConfig>,
) -> Result<NodeId, ConfigError> {
    let text = configs.read_file(path)?;
    let text = text.trim_start().split(['\r', '\n']).next().unwrap_or_default();
    let problem = || format!("{:?} is not the N of any server.N line", text.trim());
    parse_id(text)
        .filter(|id| members.contains_key(id))
        .ok_or_else(|| ConfigError::new(path.display(), problem()))
}

fn parse_id(text: &str) -> Option<NodeId> {
    text.trim().parse().ok().filter(|id| *id >= 0).map(NodeId)
}
