//! Listeners: `NAME://host:port`, and the security protocol of each name.

use std::fmt;

pub use ottla_auth::SecurityProtocol;
use ottla_model::Address;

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
    pub(super) fn parse(text: &str) -> Option<Self> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_needs_a_name_and_a_valid_address() {
        let parsed = |text: &str| Endpoint::parse(text).map(|e| (e.to_string(), e.is_wildcard()));
        assert_eq!(parsed("PLAINTEXT://:9092"), Some(("PLAINTEXT://:9092".into(), true)));
        assert_eq!(parsed(" in-side://[::1]:0"), Some(("IN-SIDE://[::1]:0".into(), false)));
        assert_eq!(parsed("A://::1:1"), Some(("A://[::1]:1".into(), false)));
        for bad in ["", "PLAINTEXT", "PLAINTEXT://x", "://x:1", "x:1", "A://x:99999", "A:// x:1", "A B://x:1"]
        {
            assert_eq!(parsed(bad), None, "{bad}");
        }
    }
}
