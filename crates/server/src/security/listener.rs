//! What one listener with TLS or SASL requires of its peers.

use std::fmt::Display;

use ottla_auth::SslPrincipalMapper;
use ottla_login::{ServerLogin, SystemProperties};
use ottla_metadata::configs::Layers;
use ottla_tls::{ListenerUse, ServerTls, TlsSettings};

use crate::config::security::ListenerConfigs;
use crate::config::{Endpoint, SecurityProtocol};

const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const REAUTH_MS: &str = "connections.max.reauth.ms";

/// The loaded TLS and SASL settings of a listener.
pub struct ListenerSecurity {
    pub protocol: SecurityProtocol,
    /// The configs with which the listener was opened.
    pub(super) configs: ListenerConfigs,
    pub tls: Option<ServerTls>,
    /// Maps certificates to principals on an SSL listener.
    pub principals: SslPrincipalMapper,
    pub sasl: Option<ServerLogin>,
    /// `sasl.server.max.receive.size`
    pub login_frame_bytes_max: usize,
    /// The mechanisms whose sessions have a maximum lifetime, with that lifetime.
    session_ms_max: Vec<(String, i64)>,
}

impl ListenerSecurity {
    /// Reads the listener's key stores, JAAS entries and signing keys. Blocks.
    pub(super) fn load(
        endpoint: &Endpoint,
        configs: ListenerConfigs,
        usage: ListenerUse,
        system: &SystemProperties,
    ) -> Result<Self, String> {
        let protocol = endpoint.protocol;
        configs.check_principal_builder()?;
        let principals = match configs.get(MAPPING_RULES).filter(|_| protocol == SecurityProtocol::Ssl) {
            Some(rules) => {
                SslPrincipalMapper::parse(&rules).map_err(|error| format!("{MAPPING_RULES}: {error}"))?
            }
            None => SslPrincipalMapper::default(),
        };
        let tls = protocol.is_tls().then(|| ServerTls::load(tls_settings(&configs)?, usage).map_err(text));
        let tls = tls.transpose()?;
        let sasl = protocol
            .is_sasl()
            .then(|| ServerLogin::new(&endpoint.listener, &|name| configs.get(name), system));
        let sasl = sasl.transpose().map_err(text)?;
        let number = |name: &str| configs.value(name)?.as_i64();
        let session_ms_max = |mechanism: &String| {
            let own = number(&format!("{}.{REAUTH_MS}", mechanism.to_ascii_lowercase()));
            Some((mechanism.clone(), own.or_else(|| number(REAUTH_MS)).filter(|ms| *ms > 0)?))
        };
        let session_ms_max =
            sasl.iter().flat_map(ServerLogin::mechanisms).filter_map(session_ms_max).collect();
        // As in Kafka, -1 is unlimited. `socket.request.max.bytes` still applies.
        let frame_bytes =
            number("sasl.server.max.receive.size").and_then(|bytes| usize::try_from(bytes).ok());
        let login_frame_bytes_max = frame_bytes.unwrap_or(usize::MAX);
        Ok(Self { protocol, configs, tls, principals, sasl, login_frame_bytes_max, session_ms_max })
    }

    /// Returns the mechanism's `connections.max.reauth.ms`, or `None` if its sessions have no maximum lifetime.
    pub fn session_ms_max(&self, mechanism: &str) -> Option<i64> {
        self.session_ms_max.iter().find(|(name, _)| name == mechanism).map(|(_, ms)| *ms)
    }

    /// Checks that the stores of `configs` can replace the current ones.
    pub(super) fn validate_stores(&self, configs: &ListenerConfigs) -> Result<(), String> {
        let Some(tls) = &self.tls else { return Ok(()) };
        tls.validate_update(tls_settings(&self.configs.with_stores_of(configs))?).map_err(text)
    }

    /// Uses the stores of `configs` for later connections, if they pass [`Self::validate_stores`].
    pub(super) fn update_stores(&self, configs: &ListenerConfigs) -> Result<(), String> {
        let Some(tls) = &self.tls else { return Ok(()) };
        tls.update(tls_settings(&self.configs.with_stores_of(configs))?).map_err(text)
    }
}

/// Returns the configs of a listener. Without a trust store they name the JVM's, if `KAFKA_OPTS` sets one, because the
/// operating system would trust more authorities than Apache Kafka does.
pub(super) fn configs_of(
    layers: &Layers,
    listener: &str,
    protocol: SecurityProtocol,
    system: &SystemProperties,
) -> Result<ListenerConfigs, String> {
    let mut configs = ListenerConfigs::new(layers, listener, protocol)?;
    let is_unset = |name: &&str| configs.get(name).is_none_or(|value| value.is_empty());
    if ["ssl.truststore.location", "ssl.truststore.certificates"].iter().all(is_unset)
        && let Some(location) = system.get("javax.net.ssl.trustStore")
    {
        configs.set("ssl.truststore.location", location);
        configs.set("ssl.truststore.type", system.get("javax.net.ssl.trustStoreType").unwrap_or("JKS"));
        if let Some(password) = system.get("javax.net.ssl.trustStorePassword") {
            configs.set("ssl.truststore.password", password);
        }
    }
    Ok(configs)
}

pub(super) fn tls_settings(configs: &ListenerConfigs) -> Result<TlsSettings, String> {
    TlsSettings::parse(&|name| configs.get(name)).map_err(text)
}

pub(super) fn text(error: impl Display) -> String {
    error.to_string()
}
