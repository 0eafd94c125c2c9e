//! The quota limits of a metadata image, indexed for the lookups of requests and connections.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use ottla_auth::quota::{EntityName, QuotaRules};
use ottla_metadata::{ClientQuotasImage, QuotaEntity};
use tracing::warn;

const CONNECTION_RATE: &str = "connection_creation_rate";

/// The quotas of users and client ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Produce,
    Fetch,
    Request,
    Mutation,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation];

    fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
        }
    }
}

#[derive(Default)]
pub(super) struct Limits {
    clients: [QuotaRules; Kind::ALL.len()],
    addresses: BTreeMap<IpAddr, f64>,
    default_address: Option<f64>,
}

impl Limits {
    pub fn of(image: &ClientQuotasImage) -> Self {
        let mut limits = Self::default();
        for (entity, values) in image.iter() {
            for kind in Kind::ALL {
                if let Some(&limit) = values.get(kind.key()) {
                    limits.clients[kind as usize].set(part(entity, "user"), part(entity, "client-id"), limit);
                }
            }
            match (part(entity, "ip"), values.get(CONNECTION_RATE)) {
                (EntityName::Default, Some(&limit)) => limits.default_address = Some(limit),
                (EntityName::Named(host), Some(&limit)) => match resolve(host) {
                    Some(address) => drop(limits.addresses.insert(address, limit)),
                    None => warn!(host, "{CONNECTION_RATE}: cannot resolve host; ignoring its limit"),
                },
                _ => {}
            }
        }
        limits
    }

    pub fn of_clients(&self, kind: Kind) -> &QuotaRules {
        &self.clients[kind as usize]
    }

    pub fn of_address(&self, address: IpAddr) -> Option<f64> {
        self.addresses.get(&address).copied().or(self.default_address)
    }
}

fn part<'a>(entity: &'a QuotaEntity, kind: &str) -> EntityName<'a> {
    match entity.parts().find(|(other, _)| *other == kind) {
        None => EntityName::Absent,
        Some((_, None)) => EntityName::Default,
        Some((_, Some(name))) => EntityName::Named(name),
    }
}

/// Resolves an address or a host name. As in Java, a name stands for its first address, and IPv4 is preferred.
pub fn resolve(host: &str) -> Option<IpAddr> {
    let addresses = (host.trim_matches(['[', ']']), 0).to_socket_addrs().ok()?;
    Some(addresses.min_by_key(SocketAddr::is_ipv6)?.ip().to_canonical())
}
