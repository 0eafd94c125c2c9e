//! The TLS config of outbound connections.

use std::sync::Arc;
use std::time::Instant;

use rustls::{ClientConfig, ClientConnection};

use crate::algorithms::CIPHER_SUITES;
use crate::credentials::Credentials;
use crate::error::{Reload, TlsError};
use crate::expiry::{self, Expiry};
use crate::failure::Side;
use crate::host::server_name;
use crate::reload::Reloadable;
use crate::settings::TlsSettings;
use crate::update::ListenerUse;

/// The current TLS config of a client. Loading, reloading and updating block on files.
#[derive(Debug)]
pub struct ClientTls(Reloadable<ClientConfig>);

impl ClientTls {
    /// Reads the stores, or the CAs of the operating system if no trust store is set.
    pub fn load(settings: TlsSettings) -> Result<Self, TlsError> {
        Reloadable::load(settings, None, Credentials::client_config).map(Self)
    }

    /// Reads the stores for a node's connections to other nodes.
    ///
    /// Updates and reloads are checked as those of the listener with these settings are, so a key store that the
    /// listener rejects does not change the node's principal either.
    pub fn load_for_node(settings: TlsSettings, usage: ListenerUse) -> Result<Self, TlsError> {
        Reloadable::load(settings, Some(usage), Credentials::client_config).map(Self)
    }

    /// Calls `run` with the config for one handshake, and then waits for any download of the peer's CRLs. After an
    /// error the caller must close the connection, even if `run` has succeeded.
    pub async fn handshake<T, E: From<rustls::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        run: impl FnOnce(Arc<ClientConfig>) -> F,
    ) -> Result<T, E> {
        self.0.handshake(Side::Client, run).await
    }

    /// Returns the earliest expiry in each configured store.
    pub fn expiries(&self) -> Vec<Expiry> {
        expiry::earliest(&self.0.credentials())
    }

    /// Returns the config for a blocking connection, whose handshake blocks while a CRL is downloaded.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.config()
    }

    /// Starts a blocking handshake with `host`.
    pub fn connect(&self, host: &str) -> Result<ClientConnection, TlsError> {
        ClientConnection::new(self.config(), server_name(host)?)
            .map_err(|error| TlsError::new(CIPHER_SUITES, format!("cannot start a handshake: {error}")))
    }

    /// Reads the stores again if one of their files has changed. Otherwise this costs one `stat` per file.
    pub fn reload_if_changed(&self) -> Reload {
        self.0.reload_if_changed(Instant::now())
    }

    /// Replaces the settings and reads the stores again. On an error nothing changes.
    pub fn update(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.0.update(settings)
    }
}
