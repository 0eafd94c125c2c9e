//! The limits on the number and the rate of connections, which follow the dynamic broker configs.
//!
//! As in Apache Kafka, controller listeners are counted apart from broker listeners, and a connection beyond the rate
//! is delayed. A connection beyond a count is closed, unless one that has not logged in gives way to it.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_commit_log::FileCache;
use ottla_metadata::broker_key;
use ottla_metadata::configs::{BrokerKey, Layers};
use ottla_transport::WhenFull::{Evict, Reject};
use ottla_transport::{Admission, Admitted, Holder};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::descriptors::DescriptorShares;
use crate::counters::Usage;
use crate::quotas::resolve;

const CONNECTIONS_MAX: BrokerKey<i32> = broker_key!("max.connections");
pub const RATE_MAX: BrokerKey<i32> = broker_key!("max.connection.creation.rate");
pub const OVERRIDES: BrokerKey<String> = broker_key!("max.connections.per.ip.overrides");

/// One second's worth of connections is accepted at once, and no connection is delayed for longer.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// The peers of a listener. Clients cannot use up the connections that are reserved for nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    Clients,
    /// The inter-broker listener of a broker that has another listener for clients.
    Brokers,
    /// A controller listener.
    Quorum,
}

/// A set of connections that has a limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// All connections of the node.
    Descriptors,
    /// The connections of all listeners for [`Peers::Clients`].
    Clients,
    Listener(Arc<str>),
    BrokerPeer(IpAddr),
    ControllerPeer(IpAddr),
}

impl fmt::Display for Scope {
    /// Names the limit for an operator.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Descriptors => "the number that the open file limit (ulimit -n) allows",
            Self::Clients => CONNECTIONS_MAX.name(),
            Self::Listener(_) => "the listener's max.connections",
            Self::BrokerPeer(_) | Self::ControllerPeer(_) => "max.connections.per.ip or its override",
        })
    }
}

/// The connection limits of a node, and the connections that count against them.
pub struct ConnectionQuotas {
    shares: DescriptorShares,
    /// Borrows descriptors that connections do not use.
    pub log_files: Arc<FileCache>,
    configs: ArcSwap<Configs>,
    open: Arc<Admission<Scope>>,
    /// The time until which earlier connections have used up each scope's rate.
    rate_used_until: Mutex<HashMap<Scope, Instant>>,
}

struct Configs {
    layers: Layers,
    per_ip_overrides: HashMap<IpAddr, usize>,
}

impl Configs {
    fn number(&self, key: BrokerKey<i32>) -> usize {
        self.layers.get(key) as usize
    }

    /// Returns a listener's own value of a config, or else the broker's.
    fn of_listener(&self, listener: &str, key: BrokerKey<i32>) -> usize {
        self.layers.get_for_listener(listener, key) as usize
    }
}

impl ConnectionQuotas {
    /// Lends `log_files` half of the descriptors that connections leave unused. The other half is for new connections.
    pub fn new(shares: DescriptorShares, log_files: Arc<FileCache>, layers: Layers) -> Self {
        let configs = ArcSwap::from_pointee(Configs { per_ip_overrides: per_ip_overrides(&layers), layers });
        let open = Arc::<Admission<Scope>>::default();
        let counted = Arc::clone(&open);
        log_files.borrow_descriptors(move || {
            shares.client_connections.saturating_sub(counted.count(&Scope::Descriptors)) / 2
        });
        Self { shares, log_files, configs, open, rate_used_until: Mutex::default() }
    }

    /// Applies changed configs to later connections. Blocks while it resolves the host names of changed overrides.
    pub fn reconfigure(&self, layers: Layers) {
        let old = self.configs.load_full();
        let per_ip_overrides = match old.layers.get(OVERRIDES) == layers.get(OVERRIDES) {
            true => old.per_ip_overrides.clone(),
            false => per_ip_overrides(&layers),
        };
        self.configs.store(Arc::new(Configs { layers, per_ip_overrides }));
    }

    /// Counts a new connection, or returns the scope that is full and its limit.
    pub fn admit(
        &self,
        listener: &Arc<str>,
        peers: Peers,
        holder: &Holder,
    ) -> Result<Admitted<Scope>, (Scope, usize)> {
        let (configs, ip) = (self.configs.load(), holder.address());
        // Nodes may use what clients leave, and half of the reserve. A quarter of it is for the quorum alone.
        let reserve = match peers {
            Peers::Clients => 0,
            Peers::Brokers => self.shares.reserved / 4,
            Peers::Quorum => self.shares.reserved / 2,
        };
        let per_ip = configs.per_ip_overrides.get(&ip).copied();
        let peer = if peers == Peers::Quorum { Scope::ControllerPeer(ip) } else { Scope::BrokerPeer(ip) };
        let limits = [
            (Scope::Clients, configs.number(CONNECTIONS_MAX), Evict),
            (Scope::Listener(Arc::clone(listener)), configs.of_listener(listener, CONNECTIONS_MAX), Evict),
            (peer, per_ip.unwrap_or_else(|| configs.number(broker_key!("max.connections.per.ip"))), Reject),
            (Scope::Descriptors, self.client_descriptors() + reserve, Evict),
        ];
        self.open.admit(holder, if peers == Peers::Clients { &limits } else { &limits[1..] })
    }

    /// As [`Admission::evictions_completed`].
    pub async fn evictions_completed(&self) {
        self.open.evictions_completed().await;
    }

    /// Records a new connection, and returns how long it must wait to keep `max.connection.creation.rate`.
    pub fn delay(&self, listener: &Arc<str>, peers: Peers, now: Instant) -> Duration {
        let configs = self.configs.load();
        let mut used_until = self.rate_used_until.lock();
        let mut record = |scope, rate: usize| {
            let cost = RATE_WINDOW.checked_div(u32::try_from(rate).unwrap_or(u32::MAX));
            let until = used_until.entry(scope).or_insert(now);
            *until = ((*until).max(now) + cost.unwrap_or(2 * RATE_WINDOW)).min(now + 2 * RATE_WINDOW);
            until.saturating_duration_since(now + RATE_WINDOW)
        };
        let own = record(Scope::Listener(Arc::clone(listener)), configs.of_listener(listener, RATE_MAX));
        match peers {
            Peers::Clients => own.max(record(Scope::Clients, configs.number(RATE_MAX))),
            Peers::Brokers | Peers::Quorum => own,
        }
    }

    /// Returns the number of open connections, and the number at which clients are rejected for lack of descriptors.
    pub fn descriptor_usage(&self) -> Usage {
        (self.open(), self.client_descriptors())
    }

    fn client_descriptors(&self) -> usize {
        self.shares.client_connections.saturating_sub(self.log_files.borrowed_descriptors())
    }

    /// Returns the number of connections on all listeners for clients, and `max.connections`.
    pub fn client_usage(&self) -> Usage {
        (self.open.count(&Scope::Clients), self.configs.load().number(CONNECTIONS_MAX))
    }

    /// Returns the number of a listener's connections, and its `max.connections`.
    pub fn listener_usage(&self, listener: &Arc<str>) -> Usage {
        let open = self.open.count(&Scope::Listener(Arc::clone(listener)));
        (open, self.configs.load().of_listener(listener, CONNECTIONS_MAX))
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.open.count(&Scope::Descriptors)
    }
}

/// Parses `host:count`, separated by commas.
fn per_ip_overrides(layers: &Layers) -> HashMap<IpAddr, usize> {
    let overrides = layers.get(OVERRIDES);
    let entries = overrides.split(',').filter_map(|entry| {
        let (host, count) = entry.trim().rsplit_once(':')?;
        let found = resolve(host);
        if found.is_none() {
            warn!(host, "{OVERRIDES}: cannot resolve host; ignoring its limit");
        }
        Some((found?, count.parse().ok()?))
    });
    entries.collect()
}
