//! The servers, the chroot and the credentials of a client.

use std::time::Duration;

use ottla_auth::Secret;
use ottla_model::Address;
use ottla_settings::SystemProperties;
use ottla_tls::{ClientTls, Side};
use ottla_zk_protocol::validate_path;

use crate::Error;

const DEFAULT_PORT: u16 = 2181;
const CRL: &str = "zookeeper.ssl.crl.enable";
const OCSP: &str = "zookeeper.ssl.ocsp.enable";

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
    ///
    /// The JVM's restrictions in `system` apply too. They or `zookeeper.ssl.crl.enable` turn revocation checks on.
    pub fn read_tls(
        &mut self,
        lookup: &dyn Fn(&str) -> Option<String>,
        system: &SystemProperties,
    ) -> Result<(), Error> {
        let flag = |name| match lookup(name).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(Error::Invalid(format!("{name} must be true or false"))),
        };
        if !flag("zookeeper.ssl.client.enable")? {
            return Ok(());
        }
        if flag(OCSP)? {
            return Err(Error::Invalid(format!("{OCSP}: OCSP is not supported; use {CRL}=true instead")));
        }
        let uses_lists = flag(CRL)?;
        let inherited = |name: &str| lookup(&format!("zookeeper.{name}")).or_else(|| lookup(name));
        let mut settings = system.tls_settings(Side::Client, &inherited).map_err(Error::Invalid)?;
        if uses_lists {
            settings = settings.with_system_properties(&|name| match name {
                "com.sun.net.ssl.checkRevocation" | "com.sun.security.enableCRLDP" => Some("true"),
                _ => system.get(name),
            })?;
        }
        self.tls = Some(ClientTls::load(settings)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use ottla_tls::rustls::ServerConnection;
    use ottla_tls::{CertificateAuthority, ListenerUse, ServerTls, TlsSettings};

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
        assert!(config.read_tls(&|_| Some("yes".to_owned()), &SystemProperties::default()).is_err());
    }

    #[test]
    fn request_for_ocsp_in_a_jvm_option_is_an_error() {
        assert!(handshake("", "ocsp.enable").unwrap_err().to_string().contains("OCSP"));
    }

    /// Runs a handshake in memory with a server whose certificate has no distribution point.
    fn handshake(switch: &str, property: &str) -> Result<(), Box<dyn std::error::Error>> {
        let ca = CertificateAuthority::generate("CA")?;
        let key = ca.issue("a", &["a"])?.key_store_pem();
        let lookup = |name: &str| match name {
            "ssl.ca.pem" => Some(ca.certificate_pem().to_owned()),
            "ssl.key.pem" | "ssl.certificate.pem" => Some(key.expose().to_owned()),
            _ => ["zookeeper.ssl.client.enable", switch].contains(&name).then(|| "true".to_owned()),
        };
        let mut config = Config::new("a:1")?;
        config.read_tls(&lookup, &SystemProperties::parse(&format!("-D{property}=true")))?;
        let listener = ServerTls::load(TlsSettings::parse(&lookup)?, ListenerUse::Clients)?;
        let (mut client, mut server) =
            (config.tls.unwrap().connect("a")?, ServerConnection::new(listener.config())?);
        let mut wire = VecDeque::new();
        while client.is_handshaking() {
            client.write_tls(&mut wire)?;
            while !wire.is_empty() {
                server.read_tls(&mut wire)?;
                server.process_new_packets()?;
            }
            assert!(server.write_tls(&mut wire)? > 0);
            while !wire.is_empty() {
                client.read_tls(&mut wire)?;
                client.process_new_packets()?;
            }
        }
        Ok(())
    }

    #[test]
    fn request_for_revocation_checks_is_applied_or_rejected() {
        handshake("", "").unwrap();
        for (switch, property, cause) in [
            (CRL, "", "no CRL distribution point"),
            ("", "com.sun.net.ssl.checkRevocation", "revocation status"),
            (OCSP, "", "OCSP is not supported"),
        ] {
            let error = handshake(switch, property).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
