//! Parses the `ssl.*` configs, by Kafka's names and librdkafka's. Nothing here reads a file.
//!
//! Values are trimmed, as in Kafka. An empty value is the same as none, except for the endpoint identification
//! algorithm, where it turns the check off.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use ottla_auth::Secret;
use ureq::Proxy;

use crate::algorithms::{Algorithms, CIPHER_SUITES, ENABLED_PROTOCOLS, PROTOCOL};
use crate::error::TlsError;
use crate::proxy::proxy;
use crate::source::{Password, Source};

pub(crate) const KEY_STORE_LOCATION: &str = "ssl.keystore.location";
const KEY_STORE_TYPE: &str = "ssl.keystore.type";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const KEY_STORE_KEY: &str = "ssl.keystore.key";
const KEY_STORE_CHAIN: &str = "ssl.keystore.certificate.chain";
const KEY_PASSWORD: &str = "ssl.key.password";
pub(crate) const TRUST_STORE_LOCATION: &str = "ssl.truststore.location";
const TRUST_STORE_TYPE: &str = "ssl.truststore.type";
const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";
const TRUST_STORE_CERTIFICATES: &str = "ssl.truststore.certificates";
const CLIENT_AUTH: &str = "ssl.client.auth";
const ENDPOINT_IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
const ALLOW_DN_CHANGES: &str = "ssl.allow.dn.changes";
const ALLOW_SAN_CHANGES: &str = "ssl.allow.san.changes";

const CA_LOCATION: &str = "ssl.ca.location";
const CA_PEM: &str = "ssl.ca.pem";
const CERTIFICATE_LOCATION: &str = "ssl.certificate.location";
const CERTIFICATE_PEM: &str = "ssl.certificate.pem";
const KEY_LOCATION: &str = "ssl.key.location";
const KEY_PEM: &str = "ssl.key.pem";
const CRL_LOCATION: &str = "ssl.crl.location";
const VERIFICATION: &str = "enable.ssl.certificate.verification";

/// Configs that select Java code, with the values whose behaviour this crate has.
const JAVA_PLUGINS: [(&str, &[&str]); 5] = [
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.provider", &["SunJSSE"]),
    ("security.providers", &[]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
];

/// The configs that Kafka applies to a running listener.
pub const RECONFIGURABLE_CONFIGS: &[&str] = KAFKA_CONFIGS.split_at(10).0;

/// Kafka's configs that [`TlsSettings::parse`] honours. Randomness always comes from the operating system, whatever
/// `ssl.secure.random.implementation` names.
pub const KAFKA_CONFIGS: &[&str] = &[
    KEY_STORE_TYPE,
    KEY_STORE_LOCATION,
    KEY_STORE_PASSWORD,
    KEY_STORE_KEY,
    KEY_STORE_CHAIN,
    KEY_PASSWORD,
    TRUST_STORE_TYPE,
    TRUST_STORE_LOCATION,
    TRUST_STORE_PASSWORD,
    TRUST_STORE_CERTIFICATES,
    CLIENT_AUTH,
    ENDPOINT_IDENTIFICATION,
    ALLOW_DN_CHANGES,
    ALLOW_SAN_CHANGES,
    PROTOCOL,
    ENABLED_PROTOCOLS,
    CIPHER_SUITES,
    JAVA_PLUGINS[0].0,
    JAVA_PLUGINS[1].0,
    JAVA_PLUGINS[2].0,
    JAVA_PLUGINS[3].0,
    JAVA_PLUGINS[4].0,
    "ssl.secure.random.implementation",
];

/// librdkafka's configs that [`TlsSettings::parse`] looks up.
pub const LIBRDKAFKA_CONFIGS: &[&str] = &[
    CA_LOCATION,
    CA_PEM,
    CERTIFICATE_LOCATION,
    CERTIFICATE_PEM,
    KEY_LOCATION,
    KEY_PEM,
    CRL_LOCATION,
    VERIFICATION,
];

/// The validated TLS configs of a listener or a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub(crate) key_store: Option<KeyStore>,
    /// `None` trusts the CAs of the operating system.
    pub(crate) trust_store: Option<TrustStore>,
    /// `None` does not check revocation.
    pub(crate) revocation: Option<RevocationConfig>,
    origin: Option<Origin>,
    pub(crate) algorithms: Algorithms,
    pub(crate) client_auth: ClientAuth,
    pub(crate) verifies_server: bool,
    pub(crate) verifies_host: bool,
    pub(crate) allows_dn_changes: bool,
    pub(crate) allows_san_changes: bool,
}

/// The values of `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    /// A client may connect without a certificate, but not with an invalid one.
    Requested,
    Required,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyStore {
    pub source: Source,
    /// The certificates, if they are configured apart from the key.
    pub chain: Option<Source>,
    pub password: Password,
    pub key_password: Password,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrustStore {
    pub source: Source,
    pub password: Password,
}

/// The sources of CRLs. Without any, the status of every certificate is unknown, as in Java.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RevocationConfig {
    pub file: Option<Source>,
    /// Set if distribution points are used.
    pub downloads: Option<Proxies>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxies {
    pub http: Option<Proxy>,
    pub https: Option<Proxy>,
}

/// A function that parses the configs again. Two are equal if they are clones of each other.
#[derive(Clone)]
struct Origin(Arc<dyn Fn() -> Option<TlsSettings> + Send + Sync>);

impl PartialEq for Origin {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Origin {}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Origin")
    }
}

impl TlsSettings {
    /// Parses the configs. `lookup` returns the value for a name without listener prefix, or `None` if it is not set.
    pub fn parse(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Self, TlsError> {
        let configs = Configs(lookup);
        configs.reject_unsupported()?;
        let client_auth = [
            ("none", ClientAuth::None),
            ("requested", ClientAuth::Requested),
            ("required", ClientAuth::Required),
        ];
        let identification = [("https", true), ("ldaps", true), ("none", false)];
        let flag = |name| configs.choice(name, &[("true", true), ("false", false)]);
        let lists =
            configs.get(CRL_LOCATION).map(|path| Source::File { config: CRL_LOCATION, path: path.into() });
        if lists.is_some() && flag(VERIFICATION)? == Some(false) {
            return Err(TlsError::new(
                CRL_LOCATION,
                format!("cannot be set together with {VERIFICATION}=false"),
            ));
        }
        Ok(Self {
            revocation: lists.map(|file| RevocationConfig { file: Some(file), downloads: None }),
            origin: None,
            key_store: configs.key_store()?,
            trust_store: configs.trust_store()?,
            algorithms: Algorithms::parse(&|name| configs.get(name))?,
            client_auth: configs.choice(CLIENT_AUTH, &client_auth)?.unwrap_or(ClientAuth::None),
            verifies_server: flag(VERIFICATION)?.unwrap_or(true),
            verifies_host: configs
                .choice(ENDPOINT_IDENTIFICATION, &identification)?
                .unwrap_or_else(|| lookup(ENDPOINT_IDENTIFICATION).is_none()),
            allows_dn_changes: flag(ALLOW_DN_CHANGES)?.unwrap_or(false),
            allows_san_changes: flag(ALLOW_SAN_CHANGES)?.unwrap_or(false),
        })
    }

    /// Applies the system properties with which Java checks revocation. `property` returns the value for a name.
    pub fn with_system_properties<'a>(
        mut self,
        property: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, TlsError> {
        let flag = |option: &'static str| {
            let value = |_: &str| property(option.trim_start_matches("-D")).map(str::to_owned);
            Ok(Configs(&value).choice(option, &[("true", true), ("false", false)])? == Some(true))
        };
        if flag("-Dcom.sun.net.ssl.checkRevocation")? {
            let revocation = self.revocation.get_or_insert_default();
            if flag("-Dcom.sun.security.enableCRLDP")? {
                let (http, https) = (proxy("http", property)?, proxy("https", property)?);
                revocation.downloads = Some(Proxies { http, https });
            }
        }
        Ok(self)
    }

    /// Makes each check for changed files also take the stores of `parse`, unless that returns `None`. This is for
    /// configs whose values come from config providers.
    pub fn following(self, parse: impl Fn() -> Option<Self> + Send + Sync + 'static) -> Self {
        Self { origin: Some(Origin(Arc::new(parse))), ..self }
    }

    /// Returns these settings with the stores that they are [following](Self::following).
    pub(crate) fn refreshed(&self) -> Self {
        // A value that is empty for a moment must not replace the trust store with the CAs of the operating system.
        let has_same_configs =
            |it: &Self| it.sources().map(Source::config).eq(self.sources().map(Source::config));
        match self.origin.as_ref().and_then(|origin| origin.0()).filter(has_same_configs) {
            Some(parsed) => self.with_stores_of(Self { origin: self.origin.clone(), ..parsed }),
            None => self.clone(),
        }
    }

    /// Keeps the cipher suites that `is_allowed` accepts by Java's names of their protocol and of themselves. Returns
    /// false, and changes nothing, if none would remain.
    pub fn retain_cipher_suites(&mut self, is_allowed: &dyn Fn(&str, &str) -> bool) -> bool {
        self.algorithms.retain(is_allowed)
    }

    pub fn client_auth(&self) -> ClientAuth {
        self.client_auth
    }

    /// Returns these settings with the [`RECONFIGURABLE_CONFIGS`] of `update`.
    pub(crate) fn with_stores_of(&self, update: Self) -> Self {
        Self {
            key_store: update.key_store,
            trust_store: update.trust_store,
            origin: update.origin,
            ..self.clone()
        }
    }

    /// Returns these settings with the trust store of `other`.
    pub(crate) fn with_trust_store_of(&self, other: &Self) -> Self {
        Self { trust_store: other.trust_store.clone(), ..self.clone() }
    }

    /// Returns the files and values that the stores are read from.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Source> {
        let keys = self.key_store.iter().flat_map(|store| [&store.source].into_iter().chain(&store.chain));
        keys.chain(self.trust_store.iter().map(|store| &store.source))
    }
}

struct Configs<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Configs<'_> {
    fn get(&self, name: &str) -> Option<String> {
        let value = Secret::from((self.0)(name)?);
        Some(value.expose().trim_ascii().to_owned()).filter(|value| !value.is_empty())
    }

    fn password(&self, config: &'static str) -> Password {
        Password { config, value: self.get(config).map(Secret::from) }
    }

    /// Returns the meaning of the config's value, ignoring case.
    fn choice<T: Copy>(&self, config: &'static str, choices: &[(&str, T)]) -> Result<Option<T>, TlsError> {
        let Some(value) = self.get(config) else { return Ok(None) };
        match choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(&value)) {
            Some(&(_, meaning)) => Ok(Some(meaning)),
            None => {
                let names: Vec<_> = choices.iter().map(|&(name, _)| name).collect();
                Err(TlsError::new(
                    config,
                    format!("{value:?} is not supported; use one of {}", names.join(", ")),
                ))
            }
        }
    }

    fn reject_unsupported(&self) -> Result<(), TlsError> {
        for (config, built_in) in JAVA_PLUGINS {
            if let Some(value) = self.get(config)
                && !built_in.iter().any(|name| name.eq_ignore_ascii_case(&value))
            {
                let message = format!("{value:?} needs Java code, which Ottla cannot run; remove the config");
                return Err(TlsError::new(config, message));
            }
        }
        Ok(())
    }

    /// Returns the source that one of these alternative configs sets.
    fn source(&self, files: &[&'static str], inline: &[&'static str]) -> Result<Option<Source>, TlsError> {
        let mut set = files.iter().chain(inline).filter_map(|&config| Some((config, self.get(config)?)));
        let Some((config, value)) = set.next() else { return Ok(None) };
        if let Some((other, _)) = set.next() {
            return Err(TlsError::new(config, format!("cannot be set together with {other}")));
        }
        if inline.contains(&config) {
            Ok(Some(Source::Inline { config, pem: value.into() }))
        } else if value.contains("-BEGIN") {
            // An error about a missing file would print the key.
            Err(TlsError::new(config, format!("must be a path; PEM text belongs in {}", inline.join(" or "))))
        } else {
            Ok(Some(Source::File { config, path: value.into() }))
        }
    }

    /// Checks a store's type. The content decides among the supported ones, because keytool's files are often misnamed.
    fn check_type(&self, config: &'static str) -> Result<(), TlsError> {
        self.choice(config, &[("JKS", ()), ("PKCS12", ()), ("PEM", ())]).map(drop)
    }

    fn key_store(&self) -> Result<Option<KeyStore>, TlsError> {
        self.check_type(KEY_STORE_TYPE)?;
        let source = self.source(&[KEY_STORE_LOCATION, KEY_LOCATION], &[KEY_STORE_KEY, KEY_PEM])?;
        let chain = self.source(&[CERTIFICATE_LOCATION], &[KEY_STORE_CHAIN, CERTIFICATE_PEM])?;
        let password = self.password(KEY_STORE_PASSWORD);
        let Some(source) = source else {
            return match chain.as_ref().map(Source::config) {
                Some(KEY_STORE_CHAIN) => Err(missing(KEY_STORE_KEY, KEY_STORE_CHAIN)),
                Some(other) => Err(missing(KEY_LOCATION, other)),
                None if password.value.is_some() => Err(missing(KEY_STORE_LOCATION, KEY_STORE_PASSWORD)),
                None => Ok(None),
            };
        };
        match (source.config(), &chain) {
            (KEY_STORE_KEY, None) => Err(missing(KEY_STORE_CHAIN, KEY_STORE_KEY)),
            (key @ (KEY_LOCATION | KEY_PEM), None) => Err(missing(CERTIFICATE_LOCATION, key)),
            (KEY_STORE_LOCATION, Some(chain)) => Err(TlsError::new(
                KEY_STORE_LOCATION,
                format!("cannot be set together with {}", chain.config()),
            )),
            _ => Ok(Some(KeyStore { source, chain, password, key_password: self.password(KEY_PASSWORD) })),
        }
    }

    fn trust_store(&self) -> Result<Option<TrustStore>, TlsError> {
        self.check_type(TRUST_STORE_TYPE)?;
        let password = self.password(TRUST_STORE_PASSWORD);
        match self.source(&[TRUST_STORE_LOCATION, CA_LOCATION], &[TRUST_STORE_CERTIFICATES, CA_PEM])? {
            // librdkafka's word for the CAs of the operating system.
            Some(Source::File { config: CA_LOCATION, path }) if path == Path::new("probe") => Ok(None),
            Some(source) => Ok(Some(TrustStore { source, password })),
            None if password.value.is_some() => Err(missing(TRUST_STORE_LOCATION, TRUST_STORE_PASSWORD)),
            None => Ok(None),
        }
    }
}

fn missing(config: &'static str, present: &str) -> TlsError {
    TlsError::new(config, format!("must be set, because {present} is"))
}
