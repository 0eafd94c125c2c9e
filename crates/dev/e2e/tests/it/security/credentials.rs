//! What a client logs in with, and the configs that say so in Kafka's names and in librdkafka's.

use std::fmt;

use anyhow::Result;
use ottla_e2e::security::identity_provider::{self, IdentityProvider};
use ottla_e2e::security::pki::{Identity, StoreType};
use ottla_e2e::security::{Configs, SCRAM_MODULE, configs, jaas_config, password_of};

use super::requests::Token;

#[derive(Clone)]
pub enum Credentials<'a> {
    /// No certificate and no SASL login.
    Anonymous,
    Certificate(&'a Identity),
    /// For PLAIN or a SCRAM mechanism.
    Password {
        mechanism: &'a str,
        user: &'a str,
        password: String,
    },
    Token {
        mechanism: &'a str,
        token: Token,
    },
    /// For the client-credentials grant. A library without it gets the token that the grant would return.
    OAuth {
        provider: &'a IdentityProvider,
        client: &'a str,
        secret: String,
    },
}

impl<'a> Credentials<'a> {
    /// Returns the correct credentials of a PLAIN or SCRAM user.
    pub fn of(mechanism: &'a str, user: &'a str) -> Credentials<'a> {
        Credentials::Password { mechanism, user, password: password_of(user) }
    }

    /// Returns the correct credentials of an OAuth client.
    pub fn oauth(provider: &'a IdentityProvider, client: &'a str) -> Credentials<'a> {
        Credentials::OAuth { provider, client, secret: password_of(client) }
    }

    /// Returns the configs for Java's and Ottla's clients.
    pub fn kafka_configs(&self) -> Result<Configs> {
        let sasl =
            |mechanism, jaas: String| configs([("sasl.mechanism", mechanism), ("sasl.jaas.config", &jaas)]);
        Ok(match self {
            Credentials::Anonymous => Configs::new(),
            Credentials::Certificate(identity) => identity.store_configs(StoreType::Pem)?,
            Credentials::Password { mechanism, user, password } => {
                sasl(*mechanism, jaas_config(mechanism, user, password))
            }
            Credentials::Token { mechanism, token: Token { id, hmac, .. } } => sasl(
                mechanism,
                format!("{SCRAM_MODULE} required username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\";"),
            ),
            Credentials::OAuth { provider, client, secret } => {
                let handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
                let mut result = sasl("OAUTHBEARER", format!("{} required;", identity_provider::MODULE));
                result.extend(configs([
                    ("sasl.login.callback.handler.class", handler),
                    ("sasl.oauthbearer.token.endpoint.url", &provider.token_url()),
                    ("sasl.oauthbearer.client.credentials.client.id", client),
                    ("sasl.oauthbearer.client.credentials.client.secret", secret),
                ]));
                result
            }
        })
    }

    /// Returns the configs for librdkafka.
    pub fn librdkafka_configs(&self) -> Configs {
        let sasl = |mechanism: &str, user: &str, password: &str| {
            configs([("sasl.mechanisms", mechanism), ("sasl.username", user), ("sasl.password", password)])
        };
        match self {
            Credentials::Anonymous => Configs::new(),
            Credentials::Certificate(identity) => configs([
                ("ssl.key.location", &identity.key.display().to_string()),
                ("ssl.certificate.location", &identity.chain.display().to_string()),
            ]),
            Credentials::Password { mechanism, user, password } => sasl(mechanism, user, password),
            Credentials::Token { mechanism, token } => {
                [sasl(mechanism, &token.id, &token.hmac), configs([("tokenauth", "true")])].concat()
            }
            Credentials::OAuth { provider, client, secret } => configs([
                ("sasl.mechanisms", "OAUTHBEARER"),
                ("sasl.oauthbearer.method", "oidc"),
                ("sasl.oauthbearer.token.endpoint.url", &provider.token_url()),
                ("sasl.oauthbearer.client.id", client),
                ("sasl.oauthbearer.client.secret", secret),
            ]),
        }
    }
}

impl fmt::Display for Credentials<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Anonymous => write!(formatter, "no credentials"),
            Credentials::Certificate(identity) => {
                write!(formatter, "the certificate {}", identity.chain.display())
            }
            Credentials::Password { mechanism, user, password } => {
                write!(formatter, "{mechanism} {user}:{password}")
            }
            Credentials::Token { mechanism, token } => write!(formatter, "{mechanism} {token:?}"),
            Credentials::OAuth { client, secret, .. } => write!(formatter, "OAUTHBEARER {client}:{secret}"),
        }
    }
}
