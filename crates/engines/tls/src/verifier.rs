//! Connects the trust store, the host name check and revocation to rustls, for either side of a handshake.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, Error};

use crate::certificate::{Certificate, Purpose};
use crate::host::{self, Match};
use crate::key_proof::{handshake_signature_methods, parse};
use crate::revocation::{Check, Revocation};
use crate::settings::ClientAuth;
use crate::trust::Trust;

/// A client's checks of a server's certificate. The server must always prove that it has the certificate's key.
#[derive(Debug)]
pub enum ServerVerifier {
    ChainAndHost(ChainVerifier),
    Chain(ChainVerifier),
}

/// A server's checks of a client's certificate.
#[derive(Debug)]
pub struct ClientVerifier {
    pub chain: ChainVerifier,
    pub client_auth: ClientAuth,
}

/// The checks of a chain that both sides make.
#[derive(Debug)]
pub struct ChainVerifier {
    pub trust: Arc<Trust>,
    pub revocation: Option<Arc<Revocation>>,
    pub mode: RevocationMode,
}

/// How a verifier checks revocation. rustls cannot suspend a handshake for the download of a CRL.
#[derive(Clone, Debug)]
pub enum RevocationMode {
    /// A download blocks the thread.
    Blocking,
    /// A check that needs a download is stored here. The owner of the one handshake must finish it.
    Deferred(Arc<Mutex<Option<Check>>>),
    /// For the test of a node's own stores in memory.
    Skipped,
}

impl ChainVerifier {
    fn check_revocation(&self, path: &[Certificate<'_>]) -> Result<(), CertificateError> {
        let Some(revocation) = &self.revocation else { return Ok(()) };
        match &self.mode {
            RevocationMode::Blocking => {
                revocation.check(path, &self.trust)?.map_or(Ok(()), Check::finish_blocking)
            }
            RevocationMode::Deferred(slot) => {
                revocation.check(path, &self.trust).map(|rest| *slot.lock() = rest)
            }
            RevocationMode::Skipped => Ok(()),
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = parse(der)?;
        match self {
            Self::ChainAndHost(chain) => {
                let matched = host::check(&leaf, server_name);
                let common_name_host =
                    if let Ok(Match::CommonName(host)) = matched { Some(host) } else { None };
                // The names of an untrusted certificate mean nothing, so a bad chain is reported first.
                let path =
                    chain.trust.verify((der, &leaf), others, Purpose::Server, common_name_host, now)?;
                matched?;
                chain.check_revocation(&path)?;
            }
            Self::Chain(chain) => {
                chain.check_revocation(&chain.trust.verify(
                    (der, &leaf),
                    others,
                    Purpose::Server,
                    None,
                    now,
                )?)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.chain.trust.hints
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let path = self.chain.trust.verify((der, &parse(der)?), others, Purpose::Client, None, now)?;
        self.chain.check_revocation(&path)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signature_methods!();
}
