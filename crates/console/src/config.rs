//! How a console reaches its cluster, who may use it, and its limits.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin::login::Visitor;
pub use ottla_admin::login::{CallerAddresses, Identity, MECHANISMS};
use ottla_client::ClientConfig;
use ottla_registry_client::RegistryClient;

/// The configuration of a console.
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    /// The bootstrap servers and the security configs. `default.api.timeout.ms` bounds each call, and is 10 seconds
    /// unless it is set.
    pub client: ClientConfig,
    /// A name for the cluster, which is shown with its id.
    pub cluster_name: Option<String>,
    /// The principal as which requests are sent.
    pub identity: Identity,
    /// Where people log in.
    pub routes: ottla_admin::login::Routes,
    /// The means by which the brokers learn the visitors' addresses.
    pub addresses: CallerAddresses,
    /// Whether the console may change the cluster and show records.
    pub mode: Mode,
    /// The address on which the console is served.
    pub address: IpAddr,
    /// Whether the console is served with TLS.
    pub is_https: bool,
    /// The names that a `Host` header may have, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    /// The schema registry, which every visitor may read.
    pub registry: Option<RegistryClient>,
    /// The way to that registry for changes. Without it, only a local console without logins makes any.
    pub visitor_registry: Option<VisitorRegistry>,
    /// The limits.
    pub limits: Limits,
}

/// Returns a client of the registry that has the rights of one visitor.
#[derive(Clone)]
pub struct VisitorRegistry(pub Arc<dyn Fn(Visitor) -> RegistryClient + Send + Sync>);

impl fmt::Debug for VisitorRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VisitorRegistry")
    }
}

/// Whether the console may change the cluster and show records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Both are allowed only if people log in, or if the console is [local](ConsoleConfig::is_local).
    Auto,
    /// Both are allowed.
    ReadWrite,
    /// Records are shown, and changes are rejected.
    ReadOnly,
}

impl ConsoleConfig {
    /// Returns the configuration of a console without TLS and login, in [`Mode::Auto`].
    pub fn new(client: ClientConfig, address: IpAddr) -> Self {
        let (identity, mode, limits) = (Identity::Shared, Mode::Auto, Limits::default());
        Self {
            client,
            cluster_name: None,
            identity,
            routes: Default::default(),
            addresses: CallerAddresses::default(),
            mode,
            address,
            is_https: false,
            hosts: Vec::new(),
            registry: None,
            visitor_registry: None,
            limits,
        }
    }

    /// Returns whether only this machine reaches the console. Further host names indicate a proxy in front of it.
    pub fn is_local(&self) -> bool {
        self.address.to_canonical().is_loopback() && self.hosts.is_empty()
    }

    /// Returns whether changes are rejected.
    pub fn is_read_only(&self) -> bool {
        self.is_read_only_for(self.is_local())
    }

    /// Returns whether changes are rejected for a visitor who is known to be on this machine, or is not.
    pub(crate) fn is_read_only_for(&self, is_local: bool) -> bool {
        self.mode == Mode::ReadOnly || self.hides_records_for(is_local)
    }

    /// Returns whether the keys, values and headers of records are hidden from all visitors.
    pub fn hides_records(&self) -> bool {
        self.hides_records_for(self.is_local())
    }

    /// Returns whether records are hidden from a visitor who is known to be on this machine, or is not.
    pub(crate) fn hides_records_for(&self, is_local: bool) -> bool {
        self.mode == Mode::Auto && self.identity == Identity::Shared && !is_local
    }
}

/// The limits of a console. One user, or without logins one address, gets about half of what the others leave.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The most sessions. Each has a client with a thread.
    pub sessions_max: usize,
    /// The most sessions of one user. A further login ends the least recently used one.
    pub user_sessions_max: usize,
    /// The time without a request after which a session ends.
    pub session_idle: Duration,
    /// The time after which a session ends even if it is in use.
    pub session_lifetime: Duration,
    /// The most logins in progress. Others wait.
    pub logins_max: usize,
    /// The most pages in progress. Others wait.
    pub pages_max: usize,
    /// The most searches and record pages in progress. Others wait.
    pub scans_max: usize,
    /// The most bytes that one page of records reads.
    pub scan_bytes_max: usize,
    /// The most bytes to which a batch is decompressed. The console decompresses one batch at a time.
    pub batch_bytes_max: usize,
    /// The most bytes of large pages and files that browsers have yet to receive. Others are rejected.
    pub unsent_bytes_max: u32,
    /// The most exports and copies in progress. Others wait.
    pub transfers_max: usize,
    /// The most bytes of records that an export or a copy holds in memory.
    pub transfer_bytes_max: usize,
    /// The most bytes that an export, a copy or a live tail reads.
    pub read_bytes_max: usize,
    /// The most open streams of chart updates. Others are rejected.
    pub streams_max: usize,
    /// The most live tails. Others are rejected.
    pub tails_max: usize,
    /// The time after which a stream of chart updates or a live tail ends.
    pub stream_lifetime: Duration,
    /// The least time between two samples of a session's charts.
    pub sample_interval: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions_max: 64,
            user_sessions_max: 8,
            session_idle: Duration::from_secs(30 * 60),
            session_lifetime: Duration::from_secs(12 * 3600),
            logins_max: 8,
            pages_max: 16,
            scans_max: 4,
            scan_bytes_max: 256 << 20,
            batch_bytes_max: 16 << 20,
            unsent_bytes_max: 64 << 20,
            transfers_max: 2,
            transfer_bytes_max: 32 << 20,
            read_bytes_max: 1 << 30,
            streams_max: 64,
            tails_max: 8,
            stream_lifetime: Duration::from_secs(10 * 60),
            sample_interval: Duration::from_secs(5),
        }
    }
}
