//! The private keys of a key store with their chains, and the choice among them in a handshake.

use std::cmp::Reverse;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::{Certificate, Purpose, quoted};
use crate::error::TlsError;
use crate::failure::validity_problem;
use crate::settings::KeyStore;
use crate::source::Source;
use crate::store::{self, Iterations, StoreError, StoredKey};
use crate::{host, key_exchange, name};

/// The longest chain that is sent.
const CHAIN_MAX: usize = 16;

/// The rest of a sentence about a key store.
pub const NO_KEY: &str = "contains no private key";

type Candidate<'a> = (&'a CertificateDer<'static>, Certificate<'a>);

/// The usable entries of a key store. There is at least one, and each chain starts with the certificate of its key.
#[derive(Debug)]
pub struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    /// Returns whether the certificate of any entry is valid for `host`.
    pub(crate) fn names_host(&self, host: &str) -> bool {
        let mut certificates = self.0.iter().filter_map(|key| key.cert.first());
        certificates.any(|certificate| crate::host::is_valid_for_host(certificate, host))
    }

    /// Reads a key store. An unusable entry is skipped with a warning if another one is usable.
    ///
    /// Returns `None` for a JKS or PKCS12 store without keys, with which a Java client presents no certificate.
    pub(crate) fn load(config: &KeyStore) -> Result<Option<Self>, TlsError> {
        let mut iterations = Iterations::default();
        // An unset password is the empty one, so that the integrity of a key store is always checked.
        let password = Some(config.password.get().unwrap_or_default());
        let mut read = |source: &Source| {
            store::parse(&source.read()?, password, &mut iterations)
                .map_err(|error| source.explain(error, &config.password))
        };
        let mut store = read(&config.source)?;
        if let Some(chain) = &config.chain {
            store.shared = read(chain)?.shared;
        } else if store.is_java_store && store.keys.is_empty() {
            return Ok(None);
        }
        let (mut entries, mut errors) = (Vec::new(), Vec::new());
        for stored in &store.keys {
            match entry(config, stored, &store.shared, &mut iterations) {
                Ok(entry) => entries.push(Arc::new(entry)),
                Err(error) => errors.push(error),
            }
        }
        if entries.is_empty() {
            return Err(errors.into_iter().next().unwrap_or_else(|| config.source.error(NO_KEY)));
        }
        for error in errors {
            tracing::warn!("skipping a key store entry: {error}");
        }
        Ok(Some(Self(entries)))
    }

    /// Returns the certificate of each key.
    pub fn certificates(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.0.iter().filter_map(|entry| Certificate::parse(&entry.cert[0]).ok())
    }

    /// Returns the certificates of all chains.
    pub fn chains(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.0.iter().flat_map(|entry| &entry.cert).filter_map(|der| Certificate::parse(der).ok())
    }

    /// Describes each certificate of a key that is expired or not yet valid.
    pub fn validity_problems(&self, now: UnixTime) -> impl Iterator<Item = String> {
        self.certificates().filter_map(move |leaf| {
            let problem = validity_problem(&leaf.check_validity(now).err()?)?;
            Some(format!("the certificate {} {problem}", quoted(leaf.subject)))
        })
    }

    /// Returns the first of the entries that suit the peer best. If none suits, the peer reports why.
    fn choose(
        &self,
        purpose: Purpose,
        schemes: &[SignatureScheme],
        is_wanted: impl Fn(&[Certificate<'_>]) -> bool,
    ) -> Option<Arc<CertifiedKey>> {
        if let [only] = &self.0[..] {
            return Some(only.clone());
        }
        let now = UnixTime::now();
        let rank = |entry: &&Arc<CertifiedKey>| {
            let chain: Vec<_> = entry.cert.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
            let can_sign = entry.key.choose_scheme(schemes).is_some();
            Reverse((
                can_sign,
                chain[0].is_for(purpose),
                is_wanted(&chain),
                chain[0].check_validity(now).is_ok(),
            ))
        };
        self.0.iter().min_by_key(rank).cloned()
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        key_exchange::note_offered(hello.named_groups().unwrap_or_default());
        let host = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        self.choose(Purpose::Server, hello.signature_schemes(), |chain| {
            host.as_ref().is_some_and(|host| host::check(&chain[0], host).is_ok())
        })
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, hints: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(Purpose::Client, schemes, |chain| {
            chain.iter().any(|link| hints.contains(&link.issuer) || hints.contains(&link.subject))
        })
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Decrypts a key and finds its chain.
fn entry(
    config: &KeyStore,
    stored: &StoredKey,
    shared: &[CertificateDer<'static>],
    iterations: &mut Iterations,
) -> Result<CertifiedKey, TlsError> {
    let source = &config.source;
    let alias = stored.alias.as_ref().map(|alias| format!(" {alias:?}")).unwrap_or_default();
    let the_key = format!("the private key{alias} in {}", source.name());
    let password = config.key_password.get().or(config.password.get()).unwrap_or_default();
    let der = stored.key.decrypt(password, iterations).map_err(|error| {
        let message = match (error, config.key_password.get()) {
            (StoreError::WrongPassword, Some(_)) => format!("wrong password for {the_key}"),
            (StoreError::WrongPassword, None) => {
                format!("is not set, but {the_key} has a password of its own")
            }
            (other, _) => return source.error(other.to_string()),
        };
        TlsError::new(config.key_password.config, message)
    })?;

    let all = stored.chain.iter().chain(shared);
    let mut candidates: Vec<_> = all.filter_map(|der| Some((der, Certificate::parse(der).ok()?))).collect();
    let chain_source = config.chain.as_ref().unwrap_or(source);
    let Some((_, first)) = candidates.first() else {
        return Err(chain_source.error("contains no certificate for the private key"));
    };
    let Some(key) = PrivateKeyDer::try_from(&der[..]).ok().and_then(|der| any_supported_type(&der).ok())
    else {
        let reason =
            first.unsupported_key().unwrap_or_else(|| "it is not a valid RSA, EC or Ed25519 key".to_owned());
        return Err(TlsError::new(source.config(), format!("cannot use {the_key}: {reason}")));
    };
    let public_key = key.public_key();
    let is_own = |candidate: &Certificate<'_>| public_key.as_deref() == Some(candidate.public_key);
    let Some(leaf) = candidates.iter().position(|(_, candidate)| is_own(candidate)) else {
        let message = first.unsupported_key().unwrap_or_else(|| {
            format!(
                "{the_key} does not match the certificate {} in {}",
                quoted(first.subject),
                chain_source.name()
            )
        });
        return Err(TlsError::new(chain_source.config(), message));
    };

    let leaf = candidates.remove(leaf);
    Ok(CertifiedKey::new(chain(leaf, candidates), key))
}

/// Returns `leaf` followed by its issuers. Several have the same name if a CA is cross-signed or has a new key.
fn chain<'a>(leaf: Candidate<'a>, others: Vec<Candidate<'a>>) -> Vec<CertificateDer<'static>> {
    let link = |(der, it): Candidate<'a>| (der, name::canonical(it.subject), name::canonical(it.issuer));
    let others: Vec<_> = others.into_iter().map(link).collect();
    let leaf = link(leaf);
    let mut chain = vec![&leaf];
    while chain.len() < CHAIN_MAX
        && let Some(next) = chain.iter().rev().find_map(|(.., issuer)| {
            others
                .iter()
                .find(|(der, subject, _)| subject == issuer && chain.iter().all(|(sent, ..)| sent != der))
        })
    {
        chain.push(next);
    }
    chain.into_iter().map(|&(der, ..)| der.clone()).collect()
}
