//! The TLS and SASL configs of a client: the typed builder methods, and loading the stores and credentials they name.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use ottla_auth::{ScramMechanism, SecurityProtocol};
use ottla_login::{ClientLogin, SystemProperties, TokenProvider};
use ottla_protocol::api::caller_address::CallerAddressRequest;
use ottla_rpc::{ConfigNames, Security};
use ottla_tls::{ClientTls, Side, TrustSource};

use super::{ClientConfig, ConfigBuilder, ConfigError};

/// A part of a config that is not text, and that its clones share. Two are equal if they are clones of each other.
pub(super) struct Shared<T: ?Sized>(AssertUnwindSafe<Arc<T>>);

/// The application's source of OAuth tokens.
pub(super) type Tokens = Shared<dyn TokenProvider>;
/// TLS and SASL settings that are loaded already.
pub(super) type Loaded = Shared<Security>;
/// The trust store of the listener to which a service's client connects.
pub(super) type Trust = Shared<TrustSource>;
/// The caller for which a service's client acts, with its address if the brokers must know it.
pub(super) type Caller = Shared<Option<CallerAddressRequest>>;

impl<T: ?Sized> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

impl<T: ?Sized> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T: ?Sized> Eq for Shared<T> {}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenProvider")
    }
}

impl ClientConfig {
    /// Replaces the TLS and SASL configs with the settings that a node has loaded. For the services that it hosts.
    #[doc(hidden)]
    pub fn with_loaded_security(self, security: Security) -> Self {
        Self { loaded: Some(Shared(AssertUnwindSafe(Arc::new(security)))), ..self }
    }

    /// Replaces the trust store with that of a node's listener, if there is one. For the services that the node hosts.
    #[doc(hidden)]
    pub fn trusting(self, listener: Option<TrustSource>) -> Self {
        Self { trust: listener.map(|it| Shared(AssertUnwindSafe(Arc::new(it)))), ..self }
    }

    /// Returns the listener's trust store that was set with [`Self::trusting`], if any.
    #[doc(hidden)]
    pub fn trust_source(&self) -> Option<TrustSource> {
        self.trust.as_ref().map(|it| TrustSource::clone(&it.0))
    }

    /// Makes the client act for the caller of a service. Each connection presents `address`, and fails if the broker
    /// does not accept it. The client logs only at debug level, because the caller could otherwise fill the log.
    #[doc(hidden)]
    pub fn for_caller(self, address: Option<CallerAddressRequest>) -> Self {
        Self { caller: Some(Shared(AssertUnwindSafe(Arc::new(address)))), ..self }
    }

    pub(crate) fn is_for_caller(&self) -> bool {
        self.caller.is_some()
    }

    pub(crate) fn caller_address(&self) -> Option<CallerAddressRequest> {
        Option::clone(&self.caller.as_ref()?.0)
    }

    /// Sets the source of the tokens for `sasl.mechanism=OAUTHBEARER`, in place of a token endpoint. It is called on a
    /// background thread, and again before each token expires.
    pub fn set_token_provider(&mut self, provider: impl TokenProvider) -> &mut Self {
        self.tokens = Some(Shared(AssertUnwindSafe(Arc::new(provider))));
        self
    }

    /// Returns the value of `security.protocol`.
    pub fn security_protocol(&self) -> SecurityProtocol {
        SecurityProtocol::from_name(self.text("security.protocol"))
            .expect("the value was validated when it was set")
    }

    /// Reads the key store, the trust store and the JAAS file, as far as `security.protocol` needs them.
    pub(crate) fn load_security(&self) -> Result<Security, ConfigError> {
        if let Some(loaded) = &self.loaded {
            return Ok(Security::clone(&loaded.0));
        }
        let protocol = self.security_protocol();
        let lookup = |name: &str| self.values.get(name).map(|value| value.expose().to_owned());
        let failed = |error: &dyn fmt::Display| ConfigError::Security { reason: error.to_string() };
        ottla_login::check_aws_protocol(&lookup).map_err(|error| failed(&error))?;
        let tls = protocol.is_tls().then(|| {
            let mut settings = SystemProperties::from_env().tls_settings(Side::Client, &lookup)?;
            if let Some(listener) = self.trust_source() {
                settings = listener.apply(settings);
            }
            ClientTls::load(settings).map_err(|error| error.to_string())
        });
        let tls = tls.transpose().map_err(|error| failed(&error))?.map(Arc::new);
        let sasl = protocol.is_sasl().then(|| {
            let tokens = self.tokens.as_ref().map(|tokens| Arc::clone(&tokens.0));
            ClientLogin::for_client(&lookup, &SystemProperties::from_env(), tokens)
        });
        let sasl = sasl.transpose().map_err(|error| failed(&error))?;
        Ok(Security { tls, sasl, names: ConfigNames::CLIENT })
    }
}

/// The methods for certificates and credentials take effect only with a matching [`Self::security_protocol`].
impl ConfigBuilder {
    /// Sets whether connections use TLS and SASL. Default: neither.
    ///
    /// The config is `security.protocol`.
    pub fn security_protocol(self, protocol: SecurityProtocol) -> Self {
        self.set("security.protocol", protocol.name())
    }

    /// Trusts the certificate authorities in a PEM file. Default: those of the operating system.
    ///
    /// The config is `ssl.ca.location`.
    pub fn trust_pem_file(self, authorities: impl AsRef<Path>) -> Self {
        self.set("ssl.ca.location", authorities.as_ref().display())
    }

    /// Sets the PEM files with the client's certificate chain and private key, for mutual TLS.
    ///
    /// The configs are `ssl.certificate.location` and `ssl.key.location`.
    pub fn certificate_pem_files(self, chain: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.set("ssl.certificate.location", chain.as_ref().display())
            .set("ssl.key.location", key.as_ref().display())
    }

    /// Authenticates with the PLAIN mechanism, which sends the password as it is.
    ///
    /// The configs are `sasl.mechanism`, `sasl.username` and `sasl.password`.
    pub fn sasl_plain(self, user: &str, password: &str) -> Self {
        self.set("sasl.mechanism", "PLAIN")
            .set_verbatim("sasl.username", user)
            .set_verbatim("sasl.password", password)
    }

    /// Authenticates with a SCRAM mechanism. The configs are those of [`Self::sasl_plain`].
    pub fn sasl_scram(self, mechanism: ScramMechanism, user: &str, password: &str) -> Self {
        self.sasl_plain(user, password).set("sasl.mechanism", mechanism.name())
    }

    /// Authenticates with a delegation token, given by its id and its HMAC in base64.
    ///
    /// The configs are `sasl.mechanism` and `sasl.jaas.config`.
    pub fn delegation_token(self, mechanism: ScramMechanism, token_id: &str, hmac: &str) -> Self {
        let [token_id, hmac] = [token_id, hmac].map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let jaas = format!(r#"{module} required username="{token_id}" password="{hmac}" tokenauth="true";"#);
        self.set("sasl.mechanism", mechanism.name()).set("sasl.jaas.config", jaas)
    }

    /// Authenticates with OAUTHBEARER, using tokens from an endpoint's client credentials grant.
    ///
    /// The configs are `sasl.mechanism`, `sasl.oauthbearer.method`, `sasl.oauthbearer.token.endpoint.url`, and the
    /// client id and secret under `sasl.oauthbearer.client.credentials`.
    pub fn oauth_client_credentials(
        self,
        token_endpoint_url: &str,
        client_id: &str,
        client_secret: &str,
    ) -> Self {
        self.set("sasl.mechanism", "OAUTHBEARER")
            .set("sasl.oauthbearer.method", "oidc")
            .set("sasl.oauthbearer.token.endpoint.url", token_endpoint_url)
            .set("sasl.oauthbearer.client.credentials.client.id", client_id)
            .set("sasl.oauthbearer.client.credentials.client.secret", client_secret)
    }

    /// Authenticates with OAUTHBEARER, using tokens from the application; see [`ClientConfig::set_token_provider`].
    pub fn token_provider(mut self, provider: impl TokenProvider) -> Self {
        self.config.set_token_provider(provider);
        self.set("sasl.mechanism", "OAUTHBEARER")
    }

    /// Sets a text config without trimming its value.
    fn set_verbatim(mut self, name: &'static str, value: &str) -> Self {
        self.config.values.insert(name, value.into());
        self
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use super::*;
    use crate::config::{SETTINGS, is_secret, setting};

    #[test]
    fn every_config_that_tls_and_sasl_read_can_be_set() {
        let server_only = ["ssl.client.auth", "ssl.allow.dn.changes", "ssl.allow.san.changes"];
        let read =
            [ottla_tls::KAFKA_CONFIGS, ottla_tls::LIBRDKAFKA_CONFIGS, ottla_login::CLIENT_CONFIGS].concat();
        let missing: Vec<_> =
            read.iter().filter(|name| setting(name).is_some() == server_only.contains(name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        assert!(ottla_login::SECRET_CONFIGS.iter().all(|name| is_secret(name)));
    }

    #[test]
    fn debug_output_hides_secrets_and_shows_the_rest() {
        fn debug(value: impl fmt::Debug + UnwindSafe + RefUnwindSafe + Send + Sync) -> String {
            format!("{value:?}")
        }
        let secrets = SETTINGS.into_iter().flatten().filter(|row| is_secret(row.name));
        let builder =
            secrets.fold(ClientConfig::builder("a:1"), |builder, row| builder.set(row.name, "hunter2"));
        let text = debug(builder.sasl_plain("alice", "hunter2").token_provider(|| Err("hunter2".into())));
        assert!(!text.contains("hunter2") && text.contains("alice") && text.contains("a:1"), "{text}");
    }

    #[test]
    fn stores_and_credentials_are_loaded_only_if_the_protocol_uses_them() {
        let load = |protocol| {
            let builder =
                ClientConfig::builder("a:1").trust_pem_file("/no/such.pem").set("sasl.mechanism", "PLAIN");
            builder
                .security_protocol(protocol)
                .build()
                .unwrap()
                .load_security()
                .map_err(|error| error.to_string())
        };
        let plaintext = load(SecurityProtocol::Plaintext).unwrap();
        assert!(plaintext.tls.is_none() && plaintext.sasl.is_none());
        let error = load(SecurityProtocol::Ssl).unwrap_err();
        assert!(error.contains("ssl.ca.location") && error.contains("/no/such.pem"), "{error}");
        let error = load(SecurityProtocol::SaslPlaintext).unwrap_err();
        assert!(error.contains("sasl.jaas.config"), "{error}");
    }

    #[test]
    fn typed_password_keeps_its_whitespace() {
        let config =
            ClientConfig::builder("a:1").sasl_scram(ScramMechanism::Sha512, "u", " p ").build().unwrap();
        assert_eq!([config.text("sasl.mechanism"), config.text("sasl.password")], ["SCRAM-SHA-512", " p "]);
    }
}
