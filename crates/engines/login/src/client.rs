//! The client's side of a login, for the client library and for a node's connections to other nodes.

mod oauth;
mod password;

use std::sync::Arc;
use std::{fmt, mem};

use ottla_auth::sasl::{oauthbearer, plain, scram};
use ottla_auth::{JavaPattern, ScramMechanism, quote};
use ottla_transport::Blocking;
use parking_lot::Mutex;

use crate::aws::{AwsLogin, AwsRoles, Hosts, ProcessIdentity, is_aws_login};
use crate::configs::{Configs, Lookup, Origin};
use crate::jaas::check_login_classes;
use crate::mechanism::Mechanism;
use crate::oauth::Tokens;
use crate::{ClientStep, ConfigError, LoginError, SystemProperties, TokenProvider, kerberos, random_bytes};
use password::Password;

/// The credentials of a client. Clones share the salted password, OAuth token or Kerberos ticket.
#[derive(Clone)]
pub struct ClientLogin(Arc<Shared>);

struct Shared {
    mechanism: Mechanism,
    credentials: Credentials,
    aws: Option<AwsLogin>,
    /// Replaces these credentials, after their password has changed.
    reloaded: Mutex<Option<Arc<Shared>>>,
    blocking: Blocking,
}

enum Credentials {
    Plain(Password),
    Scram(ScramMechanism, Password),
    OAuth(Tokens),
    Gssapi(kerberos::Initiator),
}

impl ClientLogin {
    /// Reads a client's configs, by Kafka's or librdkafka's names. This reads files, but does not use the network.
    ///
    /// With `tokens`, OAUTHBEARER takes its tokens from there instead of the configs, and is the default mechanism.
    pub fn for_client(
        lookup: Lookup<'_>,
        system: &SystemProperties,
        tokens: Option<Arc<dyn TokenProvider>>,
    ) -> Result<Self, ConfigError> {
        Self::outside_cluster(lookup, system, tokens, Origin::Operator, ProcessIdentity::of_client())
    }

    /// Reads the configs of a mirror. It may use the AWS identity of this process only for the `allowed_hosts`.
    pub fn for_mirror(
        lookup: Lookup<'_>,
        system: &SystemProperties,
        roles: AwsRoles,
        allowed_hosts: Option<JavaPattern>,
    ) -> Result<Self, ConfigError> {
        let process = ProcessIdentity { roles: Some(roles), hosts: Hosts::Allowed(allowed_hosts) };
        Self::outside_cluster(lookup, system, None, Origin::Request, process)
    }

    fn outside_cluster(
        lookup: Lookup<'_>,
        system: &SystemProperties,
        tokens: Option<Arc<dyn TokenProvider>>,
        origin: Origin,
        process: ProcessIdentity,
    ) -> Result<Self, ConfigError> {
        let configs = |mechanism| Configs { lookup, system, mechanism, listener: None, origin };
        let [name, alias] = ["sasl.mechanism", "sasl.mechanisms"].map(lookup);
        if name.is_some() && alias.is_some() && name != alias {
            return Err(ConfigError::new(
                "sasl.mechanisms",
                "differs from sasl.mechanism; set only one of them",
            ));
        }
        if is_aws_login(lookup) {
            let (aws, tokens) = AwsLogin::new(&configs(Mechanism::OAuthBearer), tokens, process)?;
            return Ok(Self::with(Mechanism::OAuthBearer, Credentials::OAuth(tokens), Some(aws)));
        }
        let name =
            name.or(alias).or_else(|| tokens.as_ref().map(|_| Mechanism::OAuthBearer.name().to_owned()));
        let mechanism = Mechanism::parse("sasl.mechanism", name.as_deref().map(str::trim))?;
        if tokens.is_some() && mechanism != Mechanism::OAuthBearer {
            return Err(ConfigError::new(
                "sasl.mechanism",
                "a token provider needs the mechanism OAUTHBEARER",
            ));
        }
        Self::new(&configs(mechanism), tokens)
    }

    /// Reads the credentials with which a node logs in to `listener` of other nodes.
    ///
    /// `lookup` is the same as for [`ServerLogin::new`](crate::ServerLogin::new).
    pub fn for_node(
        listener: &str,
        mechanism: &str,
        lookup: Lookup<'_>,
        system: &SystemProperties,
        origin: Origin,
    ) -> Result<Self, ConfigError> {
        let config = "sasl.mechanism.inter.broker.protocol or sasl.mechanism.controller.protocol";
        let mechanism = Mechanism::parse(config, Some(mechanism.trim()))?;
        Self::new(&Configs { lookup, system, mechanism, listener: Some(listener), origin }, None)
    }

    fn new(configs: &Configs<'_>, tokens: Option<Arc<dyn TokenProvider>>) -> Result<Self, ConfigError> {
        let handler = check_login_classes(configs)?;
        let credentials = match configs.mechanism {
            Mechanism::Plain => Credentials::Plain(Password::new(configs)?),
            Mechanism::Scram(mechanism) => Credentials::Scram(mechanism, Password::new(configs)?),
            Mechanism::OAuthBearer => Credentials::OAuth(oauth::tokens(configs, handler, tokens)?),
            Mechanism::Gssapi => Credentials::Gssapi(kerberos::initiator(configs)?),
        };
        Ok(Self::with(configs.mechanism, credentials, None))
    }

    fn with(mechanism: Mechanism, credentials: Credentials, aws: Option<AwsLogin>) -> Self {
        // One thread, so that concurrent logins find the ticket that the first one got.
        Self(Arc::new(Shared {
            mechanism,
            credentials,
            aws,
            reloaded: Mutex::default(),
            blocking: Blocking::new(1),
        }))
    }

    /// Returns the rules for connections if this is the IAM login of Amazon MSK.
    pub fn aws(&self) -> Option<&AwsLogin> {
        self.0.aws.as_ref()
    }

    /// Makes the next login use a new OAuth token.
    pub fn discard_token(&self) {
        if let Credentials::OAuth(tokens) = &self.0.credentials {
            tokens.mark_rejected();
        }
    }

    /// Reads a node's name and password again, for the later logins of all clones. Other credentials stay as they are.
    pub fn reload_password(
        &self,
        listener: &str,
        lookup: Lookup<'_>,
        system: &SystemProperties,
    ) -> Result<(), ConfigError> {
        let mechanism = self.0.mechanism;
        if matches!(mechanism, Mechanism::Plain | Mechanism::Scram(_)) {
            let new = Self::for_node(listener, mechanism.name(), lookup, system, Origin::Operator)?;
            *self.0.reloaded.lock() = Some(new.0);
        }
        Ok(())
    }

    pub fn mechanism(&self) -> &'static str {
        self.0.mechanism.name()
    }

    /// Returns whether this is a login with the password of `user`.
    pub fn is_password_of(&self, user: &str) -> bool {
        match &self.0.reloaded.lock().as_ref().unwrap_or(&self.0).credentials {
            Credentials::Plain(password) | Credentials::Scram(_, password) => password.name == user,
            Credentials::OAuth(_) | Credentials::Gssapi(_) => false,
        }
    }

    /// Starts a login. Kerberos derives the server's principal from `host`.
    pub fn start(&self, host: &str) -> ClientExchange {
        let shared = Arc::clone(self.0.reloaded.lock().as_ref().unwrap_or(&self.0));
        let state = match &shared.credentials {
            Credentials::Gssapi(initiator) => State::Gssapi(initiator(host)),
            _ if let Some(Err(error)) = self.aws().map(|aws| aws.check_host(host)) => State::Forbidden(error),
            _ => State::Start,
        };
        ClientExchange { shared, state }
    }
}

/// One login on the client.
pub struct ClientExchange {
    shared: Arc<Shared>,
    state: State,
}

enum State {
    Start,
    /// The host may not receive the credentials.
    Forbidden(LoginError),
    PlainSent,
    ScramFirstSent(scram::Client),
    ScramFinalSent(Box<scram::ServerSignature>),
    TokenSent,
    /// The server's OAuth error has been acknowledged. The server is expected to fail the login.
    TokenRejected(String),
    Gssapi(kerberos::ClientContext),
    Finished,
}

impl ClientExchange {
    /// Handles the server's message, which is empty for the first step. A step after the last one fails.
    ///
    /// The future needs a tokio runtime. It has no timeout of its own, and can be dropped at any time.
    pub async fn step(&mut self, challenge: &[u8]) -> Result<ClientStep, LoginError> {
        let Shared { credentials, blocking, .. } = &*self.shared;
        let (state, message) = match (mem::replace(&mut self.state, State::Finished), credentials) {
            (State::Forbidden(error), _) => return Err(error),

            (State::Start, Credentials::Plain(password)) => {
                (State::PlainSent, plain::message(&password.name, &password.password))
            }
            (State::PlainSent, _) => return Ok(ClientStep::Done),

            (State::Start, Credentials::Scram(mechanism, password)) => {
                let nonce = scram::nonce(random_bytes());
                let (client, message) =
                    scram::Client::start(*mechanism, &password.name, password.account, &nonce);
                (State::ScramFirstSent(client), message)
            }
            (State::ScramFirstSent(client), Credentials::Scram(mechanism, password)) => {
                let challenge = client.read_challenge(challenge)?;
                let salted = password.salted(*mechanism, &challenge, blocking).await?;
                let (signature, message) = challenge.respond(&salted);
                (State::ScramFinalSent(Box::new(signature)), message)
            }
            (State::ScramFinalSent(signature), _) => {
                signature.verify(challenge)?;
                return Ok(ClientStep::Done);
            }

            (State::Start, Credentials::OAuth(tokens)) => {
                (State::TokenSent, tokens.current().await?.message()?)
            }
            (State::TokenSent, _) if challenge.is_empty() => return Ok(ClientStep::Done),
            (State::TokenSent, Credentials::OAuth(tokens)) => {
                tokens.mark_rejected();
                let error = quote(&String::from_utf8_lossy(challenge));
                (State::TokenRejected(error), oauthbearer::ERROR_ACKNOWLEDGEMENT.to_vec())
            }
            (State::TokenRejected(error), _) => {
                return Err(LoginError::fatal(format!("the server rejected the OAuth token: {error}")));
            }

            (State::Gssapi(context), _) => {
                let (context, step) =
                    context.step(challenge, blocking).await.map_err(LoginError::retriable)?;
                let ClientStep::Send(message) = step? else { return Ok(ClientStep::Done) };
                (State::Gssapi(context), message)
            }
            _ => return Err(LoginError::fatal("the server sent a message after the login ended")),
        };
        self.state = state;
        Ok(ClientStep::Send(message))
    }
}

impl fmt::Debug for ClientLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientLogin").field(&self.mechanism()).finish()
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientExchange").field(&self.shared.mechanism.name()).finish()
    }
}
