//! The server's side of a login: the mechanisms of a listener, and the exchange with one client.

mod oauth;
mod scram;

use std::sync::Arc;
use std::{fmt, mem};

use ottla_auth::sasl::{Identity, Rejection, plain};
use ottla_auth::{CredentialStore, ScramMechanism};
use ottla_model::Millis;
use ottla_transport::Blocking;
use parking_lot::RwLock;

pub use self::oauth::TokenRules;
use crate::configs::{Configs, Lookup, Origin, elements, standard_class};
use crate::jaas::{Jaas, PLAIN_MODULE, check_login_classes};
use crate::mechanism::Mechanism;
use crate::{ConfigError, ServerStep, SystemProperties, kerberos};

/// The number of threads that a listener's logins may occupy.
const THREADS_MAX: usize = 4;

const HANDLER_CONFIG: &str = "sasl.server.callback.handler.class";

/// The SASL settings of a listener. Clones share caches, and the last one stops the refresh of the JWKS.
#[derive(Clone)]
pub struct ServerLogin(Arc<Listener>);

struct Listener {
    names: Vec<String>,
    /// In the order of `names`.
    verifiers: Vec<(Mechanism, Verifier)>,
    blocking: Blocking,
}

enum Verifier {
    Plain(RwLock<plain::Users>),
    Scram(scram::Verifier),
    OAuth(Box<oauth::Verifier>),
    Gssapi(kerberos::Acceptor),
}

/// Whether a login is the first of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Authentication,
    Reauthentication,
}

impl ServerLogin {
    /// Reads the settings of every enabled mechanism. This blocks while it reads the JAAS file, keytab and JWKS.
    ///
    /// `lookup(name)` returns the config `listener.name.<listener>.<name>`, or else `<name>`.
    pub fn new(listener: &str, lookup: Lookup<'_>, system: &SystemProperties) -> Result<Self, ConfigError> {
        Self::with_origin(listener, lookup, system, Origin::Operator)
    }

    /// Does the same as [`Self::new`], for a JAAS entry that may have come in a request.
    pub fn with_origin(
        listener: &str,
        lookup: Lookup<'_>,
        system: &SystemProperties,
        origin: Origin,
    ) -> Result<Self, ConfigError> {
        const ENABLED: &str = "sasl.enabled.mechanisms";
        let enabled = lookup(ENABLED).unwrap_or_else(|| Mechanism::Gssapi.name().to_owned());
        let (mut names, mut verifiers) = (Vec::<String>::new(), Vec::new());
        for name in elements(&enabled) {
            if !names.iter().any(|earlier| earlier == name) {
                let mechanism = Mechanism::parse(ENABLED, Some(name))?;
                system.check_mechanism(name).map_err(|error| ConfigError::new(ENABLED, error))?;
                let configs = Configs { lookup, system, mechanism, listener: Some(listener), origin };
                verifiers.push((mechanism, Verifier::new(&configs)?));
                names.push(name.to_owned());
            }
        }
        if names.is_empty() {
            return Err(ConfigError::new(ENABLED, "a SASL listener needs at least one mechanism"));
        }
        Ok(Self(Arc::new(Listener { names, verifiers, blocking: Blocking::new(THREADS_MAX) })))
    }

    /// Reads the users of PLAIN again, for later logins. On an error they stay as they are.
    pub fn reload_passwords(
        &self,
        listener: &str,
        lookup: Lookup<'_>,
        system: &SystemProperties,
    ) -> Result<(), ConfigError> {
        for (mechanism, verifier) in &self.0.verifiers {
            if let Verifier::Plain(users) = verifier {
                let configs = Configs {
                    lookup,
                    system,
                    mechanism: *mechanism,
                    listener: Some(listener),
                    origin: Origin::Operator,
                };
                *users.write() = plain_users(&configs, &Jaas::load(&configs)?);
            }
        }
        Ok(())
    }

    /// Returns whether the user or the delegation token of an earlier login no longer exists. A new password does not
    /// count, and OAuth and Kerberos have no record of their users.
    pub fn has_deleted(&self, mechanism: &str, identity: &Identity, store: &dyn CredentialStore) -> bool {
        let verifier = self.0.verifiers.iter().find(|(it, _)| it.name() == mechanism);
        match (verifier, &identity.token_id) {
            (_, Some(token_id)) => store.delegation_token(token_id).is_none(),
            (Some((_, Verifier::Plain(users))), None) => !users.read().contains(&identity.user),
            (Some((Mechanism::Scram(scram), _)), None) => {
                store.scram_credential(*scram, &identity.user).is_none()
            }
            _ => false,
        }
    }

    /// Returns the names of the enabled mechanisms.
    pub fn mechanisms(&self) -> &[String] {
        &self.0.names
    }

    /// Checks the JAAS entry for Strimzi's handler that a request sets, without using the network.
    pub fn check_dynamic_entry(
        listener: &str,
        lookup: Lookup<'_>,
        system: &SystemProperties,
    ) -> Result<(), ConfigError> {
        let (mechanism, listener) = (Mechanism::OAuthBearer, Some(listener));
        oauth::Verifier::check_strimzi(&Configs {
            lookup,
            system,
            mechanism,
            listener,
            origin: Origin::Request,
        })
    }

    /// Returns whether signed tokens can be verified now, or `None` if the listener takes none.
    pub fn has_usable_keys(&self) -> Option<bool> {
        self.0.verifiers.iter().find_map(|(_, verifier)| match verifier {
            Verifier::OAuth(verifier) => verifier.has_usable_keys(),
            _ => None,
        })
    }

    /// Returns the rules for tokens, if the listener takes any.
    pub fn token_rules(&self) -> Option<TokenRules> {
        self.0.verifiers.iter().find_map(|(_, verifier)| match verifier {
            Verifier::OAuth(verifier) => Some(verifier.rules()),
            _ => None,
        })
    }

    /// Starts a login, or returns `None` if the mechanism is not enabled.
    pub fn start(&self, mechanism: &str, phase: Phase) -> Option<ServerExchange> {
        let index = self.0.names.iter().position(|name| name == mechanism)?;
        Some(ServerExchange { listener: Arc::clone(&self.0), index, phase, state: State::Start })
    }
}

impl Verifier {
    fn new(configs: &Configs<'_>) -> Result<Self, ConfigError> {
        let handlers: &[_] = match configs.mechanism {
            Mechanism::Plain => &["plain.internals.PlainServerCallbackHandler"],
            Mechanism::Scram(_) => &["scram.internals.ScramServerCallbackHandler"],
            Mechanism::OAuthBearer => &oauth::HANDLERS,
            Mechanism::Gssapi => &["authenticator.SaslServerCallbackHandler"],
        };
        let handler_config = configs.prefixed_name(HANDLER_CONFIG);
        let handler = standard_class(&handler_config, configs.prefixed(HANDLER_CONFIG), handlers)?;
        check_login_classes(configs)?;
        let jaas = Jaas::load(configs)?;
        Ok(match configs.mechanism {
            Mechanism::Plain => Self::Plain(plain_users(configs, &jaas).into()),
            Mechanism::Scram(mechanism) => Self::scram(configs, mechanism),
            Mechanism::OAuthBearer if handler.is_none() && configs.unprefixed(HANDLER_CONFIG).is_some() => {
                return Err(ConfigError::new(
                    HANDLER_CONFIG,
                    format!(
                        "without its prefix this config is ignored and no token is verified; set {handler_config}"
                    ),
                ));
            }
            Mechanism::OAuthBearer => Self::OAuth(Box::new(oauth::Verifier::new(configs, &jaas, handler)?)),
            Mechanism::Gssapi => Self::Gssapi(kerberos::acceptor(configs, &jaas)?),
        })
    }

    fn scram(configs: &Configs<'_>, mechanism: ScramMechanism) -> Self {
        let secret_key = configs.unprefixed("delegation.token.secret.key").map(Into::into);
        Self::Scram(scram::Verifier::new(mechanism, secret_key))
    }
}

fn plain_users(configs: &Configs<'_>, jaas: &Jaas) -> plain::Users {
    let mut users = plain::Users::default();
    for module in jaas.modules.iter().filter(|module| module.class == PLAIN_MODULE) {
        module.options_with_prefix("user_").for_each(|(user, password)| users.add(user, password));
    }
    if users.is_empty() {
        let listener = configs.listener.unwrap_or_default();
        tracing::warn!(listener, "every PLAIN login will fail: no PlainLoginModule has a user_<name> option");
    }
    users
}

/// One login on the server.
pub struct ServerExchange {
    listener: Arc<Listener>,
    /// The position of the mechanism in the listener's lists.
    index: usize,
    phase: Phase,
    state: State,
}

enum State {
    Start,
    Scram(Box<scram::Pending>),
    /// The OAuth error has been sent. The login fails at the client's acknowledgement.
    Rejected(Rejection),
    Gssapi(kerberos::ServerContext),
    Finished,
}

impl ServerExchange {
    pub fn mechanism(&self) -> &'static str {
        self.listener.verifiers[self.index].0.name()
    }

    /// Returns why an OAuth token was rejected, while the client has not acknowledged the error. Some never do.
    pub fn pending_failure(&self) -> Option<&str> {
        match &self.state {
            State::Rejected(rejection) => Some(&rejection.cause),
            _ => None,
        }
    }

    /// Handles the client's next message. `now` is the wall-clock time. A step after the last one fails.
    pub async fn step(&mut self, message: &[u8], store: &dyn CredentialStore, now: Millis) -> ServerStep {
        self.advance(message, store, now).await.unwrap_or_else(|Rejection { message, cause }| {
            let message = message.unwrap_or_else(|| {
                let phase = if self.phase == Phase::Authentication { "authentication" } else { "re-authentication" };
                let name = self.mechanism();
                format!("Authentication failed during {phase} due to invalid credentials with SASL mechanism {name}")
            });
            ServerStep::Failure { message, cause }
        })
    }

    async fn advance(
        &mut self,
        message: &[u8],
        store: &dyn CredentialStore,
        now: Millis,
    ) -> Result<ServerStep, Rejection> {
        let Listener { verifiers, blocking, .. } = &*self.listener;
        let context = match (mem::replace(&mut self.state, State::Finished), &verifiers[self.index].1) {
            (State::Start, Verifier::Plain(users)) => {
                return Ok(ServerStep::Success {
                    bytes: Some(Vec::new()),
                    identity: users.read().authenticate(message)?,
                });
            }
            (State::Start, Verifier::Scram(verifier)) => {
                let (pending, challenge) = verifier.start(message, store, now, blocking).await?;
                self.state = State::Scram(Box::new(pending));
                return Ok(ServerStep::Challenge(challenge));
            }
            (State::Scram(pending), _) => return pending.finish(message),
            (State::Start, Verifier::OAuth(verifier)) => {
                return Ok(match verifier.authenticate(message, now).await? {
                    Ok(identity) => ServerStep::Success { bytes: Some(Vec::new()), identity },
                    Err(invalid) => {
                        let response = invalid.response();
                        self.state = State::Rejected(Rejection::new(invalid.cause).with_message(&response));
                        ServerStep::Challenge(response.into_bytes())
                    }
                });
            }
            (State::Rejected(rejection), _) => return Err(rejection),
            (State::Start, Verifier::Gssapi(acceptor)) => acceptor(),
            (State::Gssapi(context), _) => context,
            (State::Finished, _) => {
                return Err(Rejection::new("the client sent a message after the login ended"));
            }
        };
        let (context, step) =
            context.step(message, blocking).await.map_err(|e| Rejection::new(e.to_string()))?;
        if matches!(step, Ok(ServerStep::Challenge(_))) {
            self.state = State::Gssapi(context);
        }
        step
    }
}

impl fmt::Debug for ServerLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerLogin").field(&self.0.names).finish()
    }
}

impl fmt::Debug for ServerExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerExchange").field(&self.mechanism()).finish()
    }
}
