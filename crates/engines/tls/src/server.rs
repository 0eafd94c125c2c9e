//! The TLS config of a listener.

use std::sync::Arc;
use std::time::Instant;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::{CertificateInfo, Purpose};
use crate::credentials::Credentials;
use crate::error::{Reload, TlsError};
use crate::expiry::{self, Expiry};
use crate::failure::Side;
use crate::key_proof::parse;
use crate::reload::Reloadable;
use crate::revocation::PeerPath;
use crate::settings::TlsSettings;
use crate::update::ListenerUse;

/// The current TLS config of a listener. Loading, reloading and updating block on files.
#[derive(Debug)]
pub struct ServerTls(Arc<Reloadable<ServerConfig>>);

/// A handle to a listener's current trust store, which follows reloads. It gives no access to the listener's keys.
#[derive(Clone)]
pub struct TrustSource(Arc<Reloadable<ServerConfig>>);

impl TrustSource {
    /// Returns a client's settings with this trust store. When the listener reloads its trust store, the client
    /// follows.
    pub fn apply(&self, client: TlsSettings) -> TlsSettings {
        let listener = Arc::clone(&self.0);
        let current = move || client.with_trust_store_of(&listener.credentials().settings);
        current().following(move || Some(current()))
    }
}

impl ServerTls {
    /// Reads the stores. For the inter-broker listener, also checks that a handshake between two brokers with these
    /// settings succeeds. Otherwise a certificate that has expired is only a warning, as Kafka starts with it.
    pub fn load(settings: TlsSettings, usage: ListenerUse) -> Result<Self, TlsError> {
        Reloadable::load(settings, Some(usage), Credentials::server_config).map(Arc::new).map(Self)
    }

    /// Calls `run` with the config for one handshake, and then waits for any download of the peer's CRLs. After an
    /// error the caller must close the connection, even if `run` has succeeded.
    pub async fn handshake<T, E: From<rustls::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        run: impl FnOnce(Arc<ServerConfig>) -> F,
    ) -> Result<T, E> {
        self.0.handshake(Side::Server, run).await
    }

    /// Returns the trust store, for clients that must verify peers as this listener does.
    pub fn trust_source(&self) -> TrustSource {
        TrustSource(Arc::clone(&self.0))
    }

    /// Returns what [`Self::is_revoked`] needs of a peer's verified `chain`, or `None` if revocation is not checked.
    pub fn peer_path(&self, chain: &[CertificateDer<'_>]) -> Option<PeerPath> {
        let (credentials, (der, others)) = (self.0.credentials(), chain.split_first()?);
        let (trust, leaf) =
            (credentials.revocation.as_ref().and_then(|_| credentials.trust().ok())?, parse(der).ok()?);
        let path = trust.verify((der, &leaf), others, Purpose::Client, None, UnixTime::now()).ok()?;
        Some(PeerPath::new(&path, &trust))
    }

    /// Returns whether a known CRL revokes a certificate of a connected peer. It waits for no download.
    pub fn is_revoked(&self, path: &PeerPath) -> bool {
        self.0.credentials().revocation.as_ref().is_some_and(|it| it.revokes(path))
    }

    /// Returns the earliest expiry in each configured store.
    pub fn expiries(&self) -> Vec<Expiry> {
        expiry::earliest(&self.0.credentials())
    }

    /// Returns whether a client with the same settings would reject every certificate of the key store for `host`.
    pub fn lacks_host(&self, host: &str) -> bool {
        let credentials = self.0.credentials();
        credentials.settings.verifies_host
            && credentials.keys.as_ref().is_some_and(|keys| !keys.names_host(host))
    }

    /// Returns the config for a blocking connection, whose handshake blocks while a CRL is downloaded.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.config()
    }

    /// Reads the stores again if one of their files has changed, with the checks of [`update`](Self::update).
    pub fn reload_if_changed(&self) -> Reload {
        self.0.reload_if_changed(Instant::now())
    }

    /// Reads the stores that `settings` names and checks them as [`update`](Self::update) does, but changes nothing.
    pub fn validate_update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.0.validate_update(settings)
    }

    /// Replaces the stores with those that `settings` names, even if the paths are the same. As in Kafka, the other
    /// settings keep their values.
    ///
    /// Fails and changes nothing if a store cannot be read, if the subject changes or an alternative name is lost
    /// (unless `ssl.allow.dn.changes` or `ssl.allow.san.changes` permits it), or if brokers with the old and the new
    /// stores could not connect to each other on the inter-broker listener.
    pub fn update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.0.update(settings)
    }

    /// Returns the certificate of the first key.
    pub fn certificate(&self) -> CertificateInfo {
        let credentials = self.0.credentials();
        let first = credentials.keys.as_ref().and_then(|keys| keys.certificates().next());
        first.expect("a server config has a key").info()
    }
}
