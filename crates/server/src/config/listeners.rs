//! Listeners: `NAME://host:port`, and the security protocol of each name.

use std::fmt;

pub use ottla_auth::SecurityProtocol;
use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_model::Address;

use super::values::Values;

/// The address of a listener, either to bind or to advertise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// In upper case, as Kafka keeps it.
    pub listener: String,
    /// An empty host binds every interface and advertises this machine's name. IPv6 addresses have no brackets.
    pub host: String,
    /// Port 0 binds any free port and advertises the bound one.
    pub port: u16,
    pub protocol: SecurityProtocol,
}

impl Endpoint {
    /// Reads `NAME://host:port`; the protocol is filled in later from the map.
    pub fn parse(text: &str) -> Option<Self> {
        let address = Address::parse(text.trim()).filter(|address| !address.listener.is_empty())?;
        Some(Self {
            listener: address.listener.to_ascii_uppercase(),
            host: address.host.to_owned(),
            port: address.port,
            protocol: SecurityProtocol::Plaintext,
        })
    }

    /// Returns whether this address binds every interface.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0")
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "{}://[{}]:{}", self.listener, self.host, self.port),
            false => write!(f, "{}://{}:{}", self.listener, self.host, self.port),
        }
    }
}

/// Returns the endpoints that a node binds, and those that it advertises.
pub(super) fn read(
    values: &Values<'_>,
    protocols: &[(String, SecurityProtocol)],
    controller_names: &[String],
    problems: &mut Vec<String>,
) -> (Vec<Endpoint>, Vec<Endpoint>) {
    const BOUND: BrokerKey<Vec<String>> = broker_key!("listeners");
    const ADVERTISED: BrokerKey<Option<Vec<String>>> = broker_key!("advertised.listeners");
    let bound = endpoints(&values.get(BOUND), &values.place(BOUND), protocols, problems);
    let mut advertised = match values.is_set(ADVERTISED) {
        true => {
            let texts = values.get(ADVERTISED).unwrap_or_default();
            endpoints(&texts, &values.place(ADVERTISED), protocols, problems)
        }
        false => bound.clone(),
    };
    // Controller listeners may be advertised too. One that is not is advertised with its bind address.
    let is_advertised = |name: &str| advertised.iter().any(|endpoint| endpoint.listener == name);
    let unadvertised = |e: &&Endpoint| controller_names.contains(&e.listener) && !is_advertised(&e.listener);
    let mut unadvertised: Vec<Endpoint> = bound.iter().filter(unadvertised).cloned().collect();
    advertised.append(&mut unadvertised);
    for endpoint in &mut advertised {
        if endpoint.host == "0.0.0.0" && controller_names.contains(&endpoint.listener) {
            endpoint.host.clear();
        }
    }
    (bound, advertised)
}

/// Parses the entries of the config at `place`, and gives each its protocol.
fn endpoints(
    texts: &[String],
    place: &str,
    protocols: &[(String, SecurityProtocol)],
    problems: &mut Vec<String>,
) -> Vec<Endpoint> {
    let mut parsed = Vec::new();
    for text in texts {
        let Some(mut endpoint) = Endpoint::parse(text) else {
            problems.push(format!(
                "{place}: {text} is not a listener (NAME://host:port, where a host has only letters, digits and -%._:)"
            ));
            continue;
        };
        match protocols.iter().find(|(name, _)| *name == endpoint.listener) {
            Some(&(_, protocol)) => endpoint.protocol = protocol,
            None => problems.push(format!(
                "{place}: no security protocol is defined for listener {} in listener.security.protocol.map",
                endpoint.listener
            )),
        }
        parsed.push(endpoint);
    }
    parsed
}

/// Parses `listener.security.protocol.map`. If it is unset and no listener uses TLS or SASL, controller listeners
/// default to PLAINTEXT.
pub(super) fn security_protocols(
    values: &Values<'_>,
    controller_names: &[String],
    problems: &mut Vec<String>,
) -> Vec<(String, SecurityProtocol)> {
    const MAP: BrokerKey<String> = broker_key!("listener.security.protocol.map");
    let mut map = Vec::new();
    for entry in values.get(MAP).split(',').map(str::trim).filter(|e| !e.is_empty()) {
        let parts = entry.rsplit_once(':').and_then(|(name, protocol)| {
            Some((name.trim().to_ascii_uppercase(), SecurityProtocol::from_name(protocol.trim())?))
        });
        match parts {
            Some(pair) => map.push(pair),
            None => problems.push(format!(
                "{}: {entry} is not NAME:PROTOCOL with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
                values.place(MAP)
            )),
        }
    }
    let secured = |name: &str| {
        SecurityProtocol::from_name(name).is_some_and(|protocol| protocol != SecurityProtocol::Plaintext)
    };
    let listener_names = values.get(broker_key!("listeners"));
    let mut names = listener_names.iter().filter_map(|text| text.split_once("://")).map(|(name, _)| name);
    if !values.is_set(MAP) && !controller_names.iter().any(|n| secured(n)) && !names.any(secured) {
        for name in controller_names.iter().filter(|name| *name != "PLAINTEXT") {
            map.push((name.clone(), SecurityProtocol::Plaintext));
        }
    }
    map
}
