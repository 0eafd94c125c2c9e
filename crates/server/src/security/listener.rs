//! What one listener with TLS or SASL requires of its peers.

use std::fmt::Display;

use ottla_auth::SslPrincipalMapper;
use ottla_login::{ConfigError, ServerLogin};
use ottla_metadata::broker_key;
use ottla_metadata::configs::BrokerKey;
use ottla_tls::{ListenerUse, ServerTls};

use super::sources::{Scope, Sources};
use crate::config::SecurityProtocol;
use crate::config::security::ListenerConfigs;

const MAPPING_RULES: &str = broker_key!("ssl.principal.mapping.rules").name();
const CRL_LOCATION: &str = broker_key!("ssl.crl.location").name();
const REAUTH_MS: BrokerKey<i64> = broker_key!("connections.max.reauth.ms");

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
    pub(super) fn load(scope: &Scope, configs: ListenerConfigs, usage: ListenerUse) -> Result<Self, String> {
        let protocol = scope.protocol;
        configs.check_principal_builder()?;
        let principals = match configs.get(MAPPING_RULES).filter(|_| protocol == SecurityProtocol::Ssl) {
            Some(rules) => {
                SslPrincipalMapper::parse(&rules).map_err(|error| format!("{MAPPING_RULES}: {error}"))?
            }
            None => SslPrincipalMapper::default(),
        };
        let tls =
            protocol.is_tls().then(|| ServerTls::load(scope.tls_settings(&configs)?, usage).map_err(text));
        let tls = tls.transpose()?;
        let lookup = |name: &str| scope.sources.login_config(&scope.listener, &configs, name);
        let sasl = protocol.is_sasl().then(|| {
            ServerLogin::with_origin(&scope.listener, &lookup, &scope.sources.system, scope.jaas_origin())
        });
        let sasl = sasl.transpose().map_err(|error| scope.login_error(error))?;
        let session_ms_max = |mechanism: &String| {
            let own = configs.get(&format!("{}.{REAUTH_MS}", mechanism.to_ascii_lowercase()));
            let ms = own.and_then(|text| REAUTH_MS.parse(&text)).or_else(|| configs.value(REAUTH_MS));
            Some((mechanism.clone(), ms.filter(|ms| *ms > 0)?))
        };
        let session_ms_max =
            sasl.iter().flat_map(ServerLogin::mechanisms).filter_map(session_ms_max).collect();
        // As in Kafka, -1 is unlimited. `socket.request.max.bytes` still applies.
        let frame_bytes = configs
            .value(broker_key!("sasl.server.max.receive.size"))
            .and_then(|bytes| usize::try_from(bytes).ok());
        let login_frame_bytes_max = frame_bytes.unwrap_or(usize::MAX);
        Ok(Self { protocol, configs, tls, principals, sasl, login_frame_bytes_max, session_ms_max })
    }

    /// Returns the mechanism's `connections.max.reauth.ms`, or `None` if its sessions have no maximum lifetime.
    pub fn session_ms_max(&self, mechanism: &str) -> Option<i64> {
        self.session_ms_max.iter().find(|(name, _)| name == mechanism).map(|(_, ms)| *ms)
    }

    /// Uses the last passwords of `sources` for later logins.
    pub(super) fn reload_passwords(&self, listener: &str, sources: &Sources) -> Result<(), ConfigError> {
        let Some(sasl) = &self.sasl else { return Ok(()) };
        sasl.reload_passwords(
            listener,
            &|name| sources.login_config(listener, &self.configs, name),
            &sources.system,
        )
    }

    /// Checks that the stores of `scope` can replace the current ones.
    pub(super) fn validate_stores(&self, scope: &Scope) -> Result<(), String> {
        let Some(tls) = &self.tls else { return Ok(()) };
        // Accepting it would leave the operator believing that its certificates are rejected.
        let lists = scope.configs()?.get(CRL_LOCATION);
        if lists.is_some() && lists != self.configs.get(CRL_LOCATION) {
            return Err(format!(
                "{CRL_LOCATION} cannot change on an open listener; set it in the properties file"
            ));
        }
        tls.validate_update(scope.tls_settings(&self.configs)?).map_err(text)
    }

    /// Checks the OAuth configs of `scope`, which are read only when the listener is opened again.
    pub(super) fn validate_login(&self, scope: &Scope) -> Result<(), String> {
        let (Some(_), Ok(configs)) = (&self.sasl, scope.configs()) else { return Ok(()) };
        // Accepting it would leave the operator believing that the groups' denials apply.
        if let Some(name) = configs.changed_groups_config(&self.configs) {
            return Err(format!("{name} cannot change on an open listener; set it in the properties file"));
        }
        if scope.jaas_origin() == ottla_login::Origin::Operator {
            return Ok(());
        }
        ServerLogin::check_dynamic_entry(&scope.listener, &|name| configs.get(name), &scope.sources.system)
            .map_err(|error| scope.login_error(error))
    }

    /// Uses the stores of `scope` for later connections, if they pass [`Self::validate_stores`].
    pub(super) fn update_stores(&self, scope: &Scope) -> Result<(), String> {
        let Some(tls) = &self.tls else { return Ok(()) };
        tls.update(scope.tls_settings(&self.configs)?).map_err(text)
    }
}

pub(super) fn text(error: impl Display) -> String {
    error.to_string()
}
