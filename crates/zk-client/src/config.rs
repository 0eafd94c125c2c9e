//! The servers, the chroot and the credentials of a client.

use std::time::Duration;

use ottla_auth::Secret;
use ottla_model::Address;
use ottla_tls::{ClientTls, TlsSettings};
use ottla_zk_protocol::validate_path;

use crate::Error;

const DEFAULT_PORT: u16 = 2181;

/// How a client reaches an ensemble.
#[derive(Debug)]
pub struct Config {
    pub(crate) servers: Vec<(String, u16)>,
    /// The prefix of all paths. It is empty or has no trailing slash.
    pub(crate) chroot: String,
    pub(crate) tls: Option<ClientTls>,
    /// `name:password` for the `digest` scheme.
    pub digest: Option<Secret>,
    /// The requested session timeout, and the longest wait for a connection or a response.
    pub timeout: Duration,
}

impl Config {
    /// Parses a connect string: `host[:port][,host[:port]…][/chroot]`.
    pub fn new(connect: &str) -> Result<Self, Error> {
        let invalid =
            || Error::Invalid(format!("{connect:?} is not a ZooKeeper address: expected HOST:PORT[/chroot]"));
        let (servers, chroot) = connect.split_at(connect.find('/').unwrap_or(connect.len()));
        let chroot = if chroot == "/" { "" } else { chroot };
        if !chroot.is_empty() {
            validate_path(chroot).map_err(|_| invalid())?;
        }
        let server = |text: &str| {
            let with_port = format!("{text}:{DEFAULT_PORT}");
            let has_port = text.contains(':') && !text.ends_with(']');
            let address = Address::parse(if has_port { text } else { &with_port })?;
            (!address.host.is_empty()).then(|| (address.host.to_owned(), address.port))
        };
        let servers = servers.split(',').map(|text| server(text.trim())).collect::<Option<_>>();
        let (servers, chroot) = (servers.ok_or_else(invalid)?, chroot.to_owned());
        Ok(Self { servers, chroot, tls: None, digest: None, timeout: Duration::from_secs(30) })
    }

    /// Reads the TLS configs of a ZooKeeper-mode broker. If `zookeeper.ssl.client.enable` is true, connections use TLS
    /// with the `zookeeper.ssl.*` configs. Each of them defaults to its `ssl.*` config, as in Apache Kafka.
    pub fn read_tls(&mut self, lookup: &dyn Fn(&str) -> Option<String>) -> Result<(), Error> {
        const ENABLE: &str = "zookeeper.ssl.client.enable";
        match lookup(ENABLE).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
            None | Some("false") => {}
            Some("true") => {
                let inherited = |name: &str| lookup(&format!("zookeeper.{name}")).or_else(|| lookup(name));
                self.tls = Some(ClientTls::load(TlsSettings::parse(&inherited)?)?);
            }
            Some(_) => return Err(Error::Invalid(format!("{ENABLE} must be true or false"))),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_string_has_servers_and_an_optional_chroot() {
        let config = Config::new("a:1, b,[::1]:3,[::2]/kafka/eu").unwrap();
        let servers = [("a", 1), ("b", 2181), ("::1", 3), ("::2", 2181)];
        assert_eq!(config.servers, servers.map(|(host, port)| (host.to_owned(), port)));
        assert_eq!(config.chroot, "/kafka/eu");
        assert_eq!(Config::new("a:1/").unwrap().chroot, "");
        for invalid in ["", "/kafka", ":2181", "a:x", "a:1,", "a:1/kafka/", "a:1/kafka,b:2//", "zk://a:1"] {
            assert!(matches!(Config::new(invalid), Err(Error::Invalid(_))), "{invalid}");
        }
    }

    #[test]
    fn misspelled_tls_switch_does_not_fall_back_to_plaintext() {
        let mut config = Config::new("a:1").unwrap();
        assert!(config.read_tls(&|_| Some("yes".to_owned())).is_err());
    }
}
