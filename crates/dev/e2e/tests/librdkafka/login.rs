//! The listeners of the secured cluster, and how a test logs in on each.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use ottla_e2e::node::Node;
use ottla_e2e::security::pki::{STORE_PASSWORD, StoreType, Subject};
use ottla_e2e::security::{Configs, Protocol, Security, configs};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The additional configs of the secured cluster. Its OAUTHBEARER accepts unsecured tokens, which the tests create.
///
/// A listener that requires client certificates would fail `0097_ssl_verify` on Apache Kafka too, because librdkafka
/// reports a rejection in TLS 1.3 as a transport error.
///
/// The tokens of `0142_reauthentication` last half of `connections.max.reauth.ms`. librdkafka refreshes a token up to a
/// second after 80% of its lifetime and re-authenticates at 90%, so a token must last well over ten seconds.
pub const CONFIGS: &str = r#"
allow.everyone.if.no.acl.found=true
connections.max.reauth.ms=30000
listener.name.tls.ssl.client.auth=requested
listener.name.sasl.sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER
listener.name.sasl.oauthbearer.sasl.jaas.config=\
    org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";
"#;

/// The SCRAM user of the tests. It is no super user.
const USER: &str = "tester";

/// Returns the security of the secured cluster. Its brokers reach each other in plaintext.
pub fn security() -> Result<Security> {
    let listeners = vec![("SASL", Protocol::SaslSsl), ("TLS", Protocol::Ssl)];
    Ok(Security { listeners, scram_users: vec![USER.into()], ..Security::new(Protocol::Plaintext)? })
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Login {
    Plaintext,
    Certificate,
    Scram,
    OAuth,
}

impl Login {
    pub const ALL: [Login; 4] = [Login::Plaintext, Login::Certificate, Login::Scram, Login::OAuth];

    pub fn address(self, node: &Node) -> Result<SocketAddr> {
        match self {
            Login::Plaintext => Ok(node.address()),
            Login::Certificate => node.listener("TLS"),
            Login::Scram | Login::OAuth => node.listener("SASL"),
        }
    }

    /// Creates the files of this login. Returns the clients' configs and the runner's environment.
    pub fn prepare(self, node: &Node) -> Result<(Configs, Configs)> {
        if self == Login::Plaintext {
            return Ok(Default::default());
        }
        let security = Security { protocol: Protocol::SaslSsl, ..node.installation()?.security.clone() };
        let path = |path: &Path| path.display().to_string();
        let authority = path(&security.authority.certificate());
        if self == Login::Scram {
            return Ok((security.librdkafka_configs("SCRAM-SHA-256", USER)?, Configs::new()));
        }
        if self == Login::OAuth {
            let client = configs([
                ("security.protocol", "SASL_SSL"),
                ("ssl.ca.location", &authority),
                ("sasl.mechanisms", "OAUTHBEARER"),
                ("sasl.oauthbearer.config", "principal=admin"),
            ]);
            return Ok((client, Configs::new()));
        }
        let identity = security.authority.issue(&Subject { is_rsa: true, ..Subject::client(USER) })?;
        let [certificate_der, authority_der] = ["client.der", "ca.der"].map(|name| node.home().join(name));
        fs::write(&certificate_der, &identity.certificate)?;
        fs::write(&authority_der, CertificateDer::from_pem_file(&authority)?)?;
        let client = configs([
            ("security.protocol", "SSL"),
            ("ssl.ca.location", &authority),
            ("ssl.certificate.location", &path(&identity.chain)),
            ("ssl.key.location", &path(&identity.key)),
            ("ssl.key.password", STORE_PASSWORD),
        ]);
        let environment = configs([
            ("SSL_client_auth", "requested"),
            ("SSL_password", STORE_PASSWORD),
            ("SSL_pkcs", &path(&identity.store(StoreType::Pkcs12)?)),
            ("SSL_priv_pem", &path(&identity.key)),
            ("SSL_pub_pem", &path(&identity.chain)),
            ("SSL_pub_der", &path(&certificate_der)),
            ("SSL_all_cas_pem", &authority),
            ("SSL_ca_der", &path(&authority_der)),
        ]);
        Ok((client, environment))
    }
}
