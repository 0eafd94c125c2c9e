//! The Kafka logins of the HTTP services. The brokers verify a person's credentials, through a client of that person.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_auth::sasl::oauthbearer::unverified_expiry;
use ottla_auth::{ScramMechanism, Secret};
use ottla_client::config::{COMMON, OAuthToken};
use ottla_client::{ClientConfig, Error};
use ottla_protocol::api::caller_address::CallerAddressRequest;
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{debug, warn};

/// The mechanism whose credential is a token.
pub const OAUTHBEARER: &str = "OAUTHBEARER";
/// The SASL mechanisms with which a person can log in, the preferred one first.
pub const MECHANISMS: [&str; 4] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", OAUTHBEARER];
/// The most bytes of a user name or password.
const PASSWORD_BYTES_MAX: usize = 16 << 10;
/// The most bytes of a token, which has room for all the groups that a listener accepts.
pub const TOKEN_BYTES_MAX: usize = 120 << 10;
const API_TIMEOUT: &str = "default.api.timeout.ms";
/// The minimum interval between a service's warnings of one [`LoginFailure`].
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The principal as which a service sends its users' requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// Each person logs in with one of these [`MECHANISMS`]. The SASL configs of the service's client are not used.
    Login(Vec<&'static str>),
    /// All users share one client, which has the service's client config.
    Shared,
}

/// The listeners at which callers log in, if that is not the one of the service's client for all.
#[derive(Clone, Debug, Default)]
pub struct Routes(Option<Vec<Route>>);

/// A listener at which callers log in with one mechanism.
#[derive(Clone, Debug)]
pub struct Route {
    /// The SASL mechanism.
    pub mechanism: &'static str,
    /// The way to the listener, without credentials.
    pub client: ClientConfig,
    /// The issuer and the audiences of each listener whose tokens must not log in here. An empty one matches any.
    pub excluded: Vec<(Option<String>, Vec<String>)>,
}

impl Routes {
    /// Returns these routes. A mechanism may have several, which are tried in order.
    pub fn new(routes: Vec<Route>) -> Self {
        Self(Some(routes))
    }

    /// Returns the routes for a mechanism, in a service whose client has the config `service`.
    pub fn of(&self, mechanism: &'static str, service: &ClientConfig) -> Vec<Route> {
        match &self.0 {
            Some(routes) => routes.iter().filter(|it| it.mechanism == mechanism).cloned().collect(),
            None => vec![Route { mechanism, client: service.clone(), excluded: Vec::new() }],
        }
    }
}

type Present = dyn Fn(IpAddr) -> Option<CallerAddressRequest> + Send + Sync;

/// The means by which a service makes the brokers apply ACLs to its callers' addresses. Only a node's services have
/// any. With the default, the brokers see the address of the service.
#[derive(Clone, Default)]
pub struct CallerAddresses(Option<Arc<Present>>);

impl CallerAddresses {
    /// Returns those of a node. `present` returns `None` while no ACL names a host.
    pub fn new(present: impl Fn(IpAddr) -> Option<CallerAddressRequest> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(present)))
    }

    /// Returns where a request comes from, as far as it matters to the brokers now.
    pub fn origin(&self, address: IpAddr) -> Origin {
        Origin(self.0.as_ref().and_then(|present| present(address)).map(|request| (address, request)))
    }
}

impl fmt::Debug for CallerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "presented" } else { "not presented" })
    }
}

/// The address that a client presents for its caller, if any. A client serves only callers with its own address.
#[derive(Clone)]
pub struct Origin(Option<(IpAddr, CallerAddressRequest)>);

impl Origin {
    /// Returns the address, or `None` if all addresses can share a client.
    pub fn address(&self) -> Option<IpAddr> {
        self.0.as_ref().map(|(address, _)| *address)
    }

    /// Returns the config of a client for callers with this origin.
    pub fn client_config(&self, config: &ClientConfig) -> ClientConfig {
        config.clone().for_caller(self.0.clone().map(|(_, request)| request))
    }
}

/// What a person has entered.
pub struct Credentials {
    /// The user name, or the subject of the token. It is true only once the brokers have accepted the secret.
    user: String,
    secret: Secret,
    is_token: bool,
}

/// The reason why a login has failed. It has no detail: the cause may name brokers and files, which a person without a
/// login must not learn. The log has the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginFailure {
    /// The brokers do not accept the credentials.
    Rejected,
    /// The cluster does not respond now.
    Unavailable,
    /// The service and the brokers do not complete a TLS handshake.
    Handshake,
    /// The service cannot connect for another reason.
    Misconfigured,
}

impl LoginFailure {
    /// Returns the failure that an error of a person's client means.
    pub fn of(error: &Error) -> Self {
        match error {
            _ if error.is_tls_rejection() => Self::Handshake,
            _ if error.is_authentication() => Self::Rejected,
            _ if error.is_retriable() => Self::Unavailable,
            _ => Self::Misconfigured,
        }
    }
}

/// The reason why credentials are not sent to the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidCredentials {
    /// With a blank name and password, a client would fall back to the JAAS file of this process.
    Incomplete,
    /// A name or password has more than 16 KiB, or a token more than [`TOKEN_BYTES_MAX`].
    TooLong,
}

impl Credentials {
    /// Returns the credentials for PLAIN and SCRAM.
    pub fn password(user: &str, password: &str) -> Result<Self, InvalidCredentials> {
        check_part(user, PASSWORD_BYTES_MAX).and(check_part(password, PASSWORD_BYTES_MAX))?;
        if user.trim().is_empty() || user.contains(char::is_control) {
            return Err(InvalidCredentials::Incomplete);
        }
        Ok(Self { user: user.to_owned(), secret: Secret::from(password), is_token: false })
    }

    /// Returns the credentials for OAUTHBEARER.
    pub fn token(token: &str) -> Result<Self, InvalidCredentials> {
        check_part(token, TOKEN_BYTES_MAX)?;
        Ok(Self { user: token_subject(token), secret: Secret::from(token.trim()), is_token: true })
    }

    /// Returns the name for pages and logs.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns whether this is a token past its expiry. A broker admits one within the clock skew, but ends the session
    /// at once, so that every request would time out.
    pub fn has_expired(&self) -> bool {
        let expiry = self.is_token.then(|| unverified_expiry(self.secret.expose())).flatten();
        expiry.is_some_and(|expiry| expiry.0 <= crate::utc::Timestamp::now().0)
    }

    /// Returns whether these credentials may be tried at a route.
    pub fn may_use(&self, route: &Route) -> bool {
        let is_excluded = || {
            let claims = unverified_claims(self.secret.expose());
            let has = |name: &str, value: &String| {
                claims.get(name).is_some_and(|claim| {
                    claim
                        .as_array()
                        .map_or(std::slice::from_ref(claim), Vec::as_slice)
                        .iter()
                        .any(|it| it == value)
                })
            };
            route.excluded.iter().any(|(issuer, audiences)| {
                issuer.iter().all(|it| has("iss", it))
                    && (audiences.is_empty() || audiences.iter().any(|it| has("aud", it)))
            })
        };
        self.suits(route.mechanism) && (route.excluded.is_empty() || !is_excluded())
    }

    /// Returns whether `mechanism` takes credentials of this kind.
    pub fn suits(&self, mechanism: &str) -> bool {
        self.is_token == (mechanism == OAUTHBEARER)
    }

    /// Returns a service's client config with these credentials in the place of all its SASL configs. The client uses a
    /// token for at most `lifetime`; the brokers check its real expiry.
    pub fn client_config(
        &self,
        service: &ClientConfig,
        mechanism: &str,
        lifetime: Duration,
    ) -> Result<ClientConfig, Error> {
        if !service.security_protocol().is_sasl() {
            return Err(Error::invalid("a login needs security.protocol SASL_SSL or SASL_PLAINTEXT"));
        }
        let kept =
            COMMON.iter().map(|row| row.name).filter(|name| service.is_set(name) && !name.contains("sasl."));
        let builder =
            kept.fold(ClientConfig::builder(""), |builder, name| builder.set(name, service.text(name)));
        let builder = match ScramMechanism::from_name(mechanism) {
            Some(scram) => builder.sasl_scram(scram, &self.user, self.secret.expose()),
            None if mechanism == OAUTHBEARER => {
                let token = OAuthToken::new(self.secret.expose(), SystemTime::now() + lifetime);
                builder.token_provider(move || Ok(token.clone()))
            }
            None => builder.sasl_plain(&self.user, self.secret.expose()),
        };
        Ok(builder.build()?.trusting(service.trust_source()))
    }
}

/// The rate-limited warnings about the failed logins of one service.
pub struct FailureLog {
    service: &'static str,
    /// The time of the last warning of each [`LoginFailure`].
    warned: Mutex<[Option<Instant>; 4]>,
}

impl FailureLog {
    /// Returns the log of a service. Its name precedes "login".
    pub fn new(service: &'static str) -> Self {
        Self { service, warned: Mutex::default() }
    }

    /// Logs the error of a client with these credentials, and returns what their owner may learn of it. The line is at
    /// debug level if the same failure was logged recently.
    pub fn record(&self, credentials: &Credentials, address: IpAddr, error: &Error) -> LoginFailure {
        let failure = LoginFailure::of(error);
        let (service, user) = (self.service, ottla_auth::quote(&credentials.user));
        match self.is_due(failure) {
            true => warn!("the {service} login of {user} from {address} failed: {error}"),
            false => debug!("the {service} login of {user} from {address} failed: {error}"),
        }
        failure
    }

    fn is_due(&self, failure: LoginFailure) -> bool {
        let warned = &mut self.warned.lock()[failure as usize];
        let is_due = warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *warned = Some(Instant::now());
        }
        is_due
    }
}

/// Returns the config of a service's client, with defaults for a person who is waiting where the operator has set none.
pub fn with_defaults(config: &ClientConfig, client_id: &str) -> ClientConfig {
    let mut config = config.clone();
    let api_timeout =
        if config.is_set(API_TIMEOUT) { config.text(API_TIMEOUT).to_owned() } else { "10000".to_owned() };
    let defaults = [
        ("client.id", client_id),
        (API_TIMEOUT, &api_timeout),
        ("request.timeout.ms", &api_timeout),
        ("socket.connection.setup.timeout.ms", "5000"),
        // The client spaces metadata updates by this backoff, and a request may need several.
        ("retry.backoff.ms", "20"),
        ("metadata.recovery.rebootstrap.trigger.ms", "30000"),
    ];
    for (name, value) in defaults {
        if !config.is_set(name) {
            config.set(name, value).expect("invariant: the defaults are valid");
        }
    }
    config
}

fn check_part(part: &str, bytes_max: usize) -> Result<(), InvalidCredentials> {
    match part.len() {
        0 => Err(InvalidCredentials::Incomplete),
        bytes if bytes <= bytes_max => Ok(()),
        _ => Err(InvalidCredentials::TooLong),
    }
}

/// Returns the subject of a JWT, for display.
fn token_subject(token: &str) -> String {
    unverified_claims(token).get("sub").and_then(Value::as_str).unwrap_or("token holder").to_owned()
}

fn unverified_claims(token: &str) -> serde_json::Map<String, Value> {
    let claims = token
        .trim()
        .split('.')
        .nth(1)
        .and_then(|part| URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok());
    claims.and_then(|claims| serde_json::from_slice(&claims).ok()).unwrap_or_default()
}

/// A person whom one service of a node has admitted, and for whom it calls another.
#[derive(Clone)]
pub struct Visitor {
    /// The client that acts as this person.
    pub client: ottla_client::Client,
    /// `None` without a login.
    pub user: Option<String>,
    /// The address of their connection.
    pub address: IpAddr,
    /// Whether they are known to be on this machine.
    pub is_local: bool,
}
