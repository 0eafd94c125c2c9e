//! The stores of one set of settings, read into memory, and the rustls configs that are built from them.
//!
//! Each config has its own session cache, so no session is resumed after its trust store or key store was replaced.

use std::sync::{Arc, OnceLock};

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache};
use rustls::{ClientConfig, ServerConfig};

use crate::algorithms::{CIPHER_SUITES, provider};
use crate::error::TlsError;
use crate::key_exchange;
use crate::key_proof::AnyServer;
use crate::keys::{Keys, NO_KEY};
use crate::revocation::Revocation;
use crate::settings::{ClientAuth, KEY_STORE_LOCATION, TlsSettings};
use crate::trust::Trust;
use crate::verifier::{ChainVerifier, ClientVerifier, RevocationMode, ServerVerifier};

/// The most sessions that a listener keeps for resumption.
const SESSIONS_MAX: usize = 4096;

#[derive(Debug)]
pub struct Credentials {
    pub settings: TlsSettings,
    pub(crate) keys: Option<Arc<Keys>>,
    pub(crate) revocation: Option<Arc<Revocation>>,
    /// Without a trust store, the CAs of the operating system are read when they are first needed.
    trust: OnceLock<Result<Arc<Trust>, TlsError>>,
}

impl Credentials {
    /// Reads the stores. The CRLs of `previous` are kept if they have the same sources.
    pub fn load(settings: TlsSettings, previous: Option<&Self>) -> Result<Self, TlsError> {
        let keys = settings.key_store.as_ref().map(Keys::load).transpose()?.flatten().map(Arc::new);
        let trust = settings.trust_store.as_ref().map(Trust::load).transpose()?;
        let trust = trust.map_or_else(OnceLock::new, |trust| trust.map(Arc::new).into());
        let revocation = match previous.filter(|it| it.settings.revocation == settings.revocation) {
            Some(previous) => previous.revocation.clone(),
            None => settings.revocation.clone().map(Revocation::load).transpose()?.map(Arc::new),
        };
        Ok(Self { settings, keys, revocation, trust })
    }

    /// Warns about settings that are accepted, as in Kafka, but are probably mistakes.
    pub fn log_warnings(&self) {
        let settings = &self.settings;
        if !settings.algorithms.ignored.is_empty() {
            let ignored = settings.algorithms.ignored.join(", ");
            tracing::warn!(
                "ignoring unsupported values in ssl.enabled.protocols or ssl.cipher.suites: {ignored}"
            );
        }
        if let (Some(keys), Some(store)) = (&self.keys, &settings.key_store) {
            let source = store.chain.as_ref().unwrap_or(&store.source);
            for problem in keys.validity_problems(UnixTime::now()) {
                tracing::warn!("{}: {problem}; peers will reject it", source.name());
            }
        }
        if settings.revocation.as_ref().is_some_and(|it| it.file.is_none() && it.downloads.is_none()) {
            tracing::warn!(
                "-Dcom.sun.net.ssl.checkRevocation=true rejects the certificates of peers, because it has no CRLs; add \
                 -Dcom.sun.security.enableCRLDP=true or ssl.crl.location"
            );
        }
        if settings.client_auth != ClientAuth::None && settings.trust_store.is_none() {
            tracing::warn!(
                "ssl.client.auth is set without a trust store: any public CA can issue client certificates"
            );
        }
    }

    pub fn trust(&self) -> Result<Arc<Trust>, TlsError> {
        self.trust.get_or_init(|| Trust::system().map(Arc::new)).clone()
    }

    fn chain_verifier(&self, mode: RevocationMode) -> Result<ChainVerifier, TlsError> {
        Ok(ChainVerifier { trust: self.trust()?, revocation: self.revocation.clone(), mode })
    }

    /// Returns whether verifying a peer may need a download.
    pub fn downloads_lists(&self) -> bool {
        self.revocation.as_ref().is_some_and(|revocation| revocation.config.downloads.is_some())
    }

    fn provider(&self) -> CryptoProvider {
        CryptoProvider {
            cipher_suites: self.settings.algorithms.suites(),
            ..CryptoProvider::clone(&provider())
        }
    }

    pub fn server_config(&self, mode: RevocationMode) -> Result<ServerConfig, TlsError> {
        let keys = self.keys.clone().ok_or_else(|| match &self.settings.key_store {
            Some(store) => store.source.error(NO_KEY),
            None => TlsError::new(
                KEY_STORE_LOCATION,
                "must be set for a TLS listener, unless ssl.keystore.key is",
            ),
        })?;
        let provider = CryptoProvider { kx_groups: key_exchange::server_groups(), ..self.provider() };
        let builder = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&self.settings.algorithms.versions())
            .map_err(|error| TlsError::new(CIPHER_SUITES, error.to_string()))?;
        let mut config = match self.settings.client_auth {
            ClientAuth::None => {
                let mut config = builder.with_no_client_auth().with_cert_resolver(keys);
                config.session_storage = ServerSessionMemoryCache::new(SESSIONS_MAX);
                config.send_tls13_tickets = 1;
                config
            }
            client_auth => {
                let verifier = Arc::new(ClientVerifier { chain: self.chain_verifier(mode)?, client_auth });
                let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(keys);
                // Each resumption yields a new ticket, so a client could keep logging in with an expired certificate.
                config.session_storage = Arc::new(NoServerSessionStorage {});
                config.send_tls13_tickets = 0;
                config
            }
        };
        config.ignore_client_order = true;
        Ok(config)
    }

    pub fn client_config(&self, mode: RevocationMode) -> Result<ClientConfig, TlsError> {
        match (self.settings.verifies_server, self.settings.verifies_host) {
            (true, true) => self.client_config_with(ServerVerifier::ChainAndHost(self.chain_verifier(mode)?)),
            (true, false) => self.client_config_with(ServerVerifier::Chain(self.chain_verifier(mode)?)),
            (false, _) => self.client_config_with(AnyServer),
        }
    }

    /// Returns the config of a client that accepts a trusted certificate for any host, even a revoked one.
    pub fn client_config_for_any_host(&self) -> Result<ClientConfig, TlsError> {
        self.client_config_with(ServerVerifier::Chain(self.chain_verifier(RevocationMode::Skipped)?))
    }

    fn client_config_with(
        &self,
        verifier: impl ServerCertVerifier + 'static,
    ) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(self.provider()))
            .with_protocol_versions(&self.settings.algorithms.client_versions()?)
            .map_err(|error| TlsError::new(CIPHER_SUITES, error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.keys.clone() {
            Some(keys) => builder.with_client_cert_resolver(keys),
            None => builder.with_no_client_auth(),
        };
        if self.revocation.is_some() {
            // A resumed session skips the verifier.
            config.resumption = Resumption::disabled();
        }
        Ok(config)
    }
}
