//! Decides who a caller is, and what it may change.
//!
//! With SASL, HTTP Basic and Bearer credentials are Kafka logins. Without it, a caller on this machine is
//! `User:ANONYMOUS`, and any other may change nothing, unless the operator has allowed anonymous use.

mod logins;
mod producers;
mod sessions;
pub mod table;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use ottla_admin::login::{CallerAddresses, Identity, LoginFailure, Route, Routes, Visitor, with_defaults};
use ottla_auth::acl::Operation;
use ottla_client::{Client, ClientConfig};
use ottla_http::origin::{header_text, is_cross_origin, is_forwarded, own_host};
use ottla_http::{Method, Party};
use ottla_schemas::limits::SUBJECT_BYTES_MAX;
use ottla_schemas::store::{Code, StoreError, Subject};

use self::logins::{Login, Logins};
pub use self::logins::{VERIFIED_FOR, VERIFIED_IN_OUTAGE_FOR};
pub use self::producers::Lease;
pub use self::sessions::Session;
use self::sessions::Sessions;
use crate::call::Call;
use crate::describe::{cluster_operations, describe_topic, lacks_authorizer};
use crate::error::{ApiError, FORBIDDEN};

const ALLOW_ANONYMOUS: &str = "Set schema.registry.anonymous.writes=true, or pass --anonymous-writes to `ottla registry`, to allow all changes";

/// Who may use a service.
#[derive(Clone, Debug)]
pub struct AccessConfig {
    /// The way to the cluster for the callers. It must not have credentials of a node.
    pub client: ClientConfig,
    /// Whether callers log in.
    pub identity: Identity,
    /// Where they do.
    pub routes: Routes,
    /// The address on which the service is served.
    pub address: IpAddr,
    /// Whether all callers are trusted without a login.
    pub allows_anonymous: bool,
    /// The schemas that a caller on this machine may change without a login, unless `allows_anonymous` is set.
    pub local_rights: LocalRights,
    /// The means by which the brokers learn the callers' addresses.
    pub addresses: CallerAddresses,
}

/// The changes that a caller on this machine may make without a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalRights {
    /// All of them, because the cluster has neither logins nor ACLs, or because the operator has chosen that.
    All,
    /// Those that the ACLs grant to `User:ANONYMOUS`.
    OfAnonymous,
    /// None, because the cluster's clients need credentials that no caller can present.
    None,
}

impl AccessConfig {
    /// Returns whether only this machine reaches the service.
    pub fn is_local(&self) -> bool {
        self.address.to_canonical().is_loopback()
    }
}

pub struct Gate {
    config: AccessConfig,
    logins: Logins,
    sessions: Sessions,
}

/// The sender of a request that the gate has admitted.
pub struct Caller {
    trust: Trust,
    /// The address of its connection.
    pub address: IpAddr,
}

enum Trust {
    User(Login),
    /// A user who has logged in to the console, with their client.
    Visitor(String, Client),
    /// The operator has allowed anonymous use.
    Trusted,
    /// The caller is on this machine, and the service has no logins.
    Local,
    Untrusted,
}

impl Caller {
    /// A part of this process, which may only read.
    pub const READER: Self = Self { trust: Trust::Untrusted, address: IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

    /// Returns the caller's name for the log.
    pub fn name(&self) -> String {
        self.user().map_or("an anonymous caller".to_owned(), |user| ottla_auth::quote(user).to_string())
    }

    /// Returns the key of the caller's share of places: its user, or else its address.
    pub fn party(&self) -> Party {
        self.user().map_or(self.address.into(), |user| Party::User(user.into()))
    }

    fn user(&self) -> Option<&str> {
        if let Trust::Visitor(user, _) = &self.trust { Some(user) } else { self.login().map(Login::user) }
    }

    /// Returns whether the caller has no login, and is not trusted without one.
    pub fn is_untrusted(&self) -> bool {
        matches!(self.trust, Trust::Untrusted)
    }

    fn login(&self) -> Option<&Login> {
        if let Trust::User(login) = &self.trust { Some(login) } else { None }
    }
}

impl Gate {
    /// Returns the gate of a service, whose name is for the log.
    pub fn new(config: AccessConfig, service: &'static str) -> Self {
        let client = with_defaults(&config.client, "ottla-http");
        let mut routes = Vec::new();
        if let Identity::Login(mechanisms) = &config.identity {
            for &mechanism in mechanisms {
                let own = config.routes.of(mechanism, &config.client).into_iter();
                routes.extend(
                    own.map(|it| Arc::new(Route { client: with_defaults(&it.client, "ottla-http"), ..it })),
                );
            }
        }
        Self { logins: Logins::new(routes, service), sessions: Sessions::new(client), config }
    }

    /// Checks where a request comes from, and its credentials, unless they were accepted within `verified_for`.
    pub async fn admit(&self, call: &Call, verified_for: Duration) -> Result<Caller, ApiError> {
        let (headers, is_local) = (&call.headers, self.config.is_local());
        let host = own_host(headers, &[]);
        if is_local && host.is_none() {
            return Err(ApiError::new(
                421,
                "On loopback, the Host header must be localhost or an IP address",
            ));
        } else if call.method != Method::GET && is_cross_origin(headers) {
            return Err(ApiError::new(FORBIDDEN, "A page of another site has sent this request"));
        }
        let is_nearby = is_local && host.is_some_and(|host| !is_forwarded(&host, headers));
        let trust = match &self.config.identity {
            Identity::Login(_) => {
                let header = header_text(headers, "authorization");
                Trust::User(self.logins.verify(header, call.address, verified_for).await?)
            }
            Identity::Shared => self.trust_without_login(is_nearby),
        };
        Ok(Caller { trust, address: call.address })
    }

    /// Returns the caller for a visitor of the console. A visitor who has logged in keeps the console's client, and so
    /// acts through the console's listener.
    pub fn admit_visitor(&self, visitor: &Visitor) -> Caller {
        let trust = match (&visitor.user, &self.config.identity) {
            (Some(user), _) => Trust::Visitor(user.clone(), visitor.client.clone()),
            (None, Identity::Shared) => self.trust_without_login(visitor.is_local && self.config.is_local()),
            (None, Identity::Login(_)) => Trust::Untrusted,
        };
        Caller { trust, address: visitor.address }
    }

    fn trust_without_login(&self, is_nearby: bool) -> Trust {
        match (self.config.allows_anonymous, is_nearby) {
            (true, _) => Trust::Trusted,
            (false, true) => Trust::Local,
            (false, false) => Trust::Untrusted,
        }
    }

    /// Returns the client that acts as the caller, with its login and its address.
    pub fn session(&self, caller: &Caller) -> Result<Arc<Session>, ApiError> {
        let origin = self.config.addresses.origin(caller.address);
        let session = self.sessions.get(caller.login(), &origin, caller.party());
        session.map_err(|error| ApiError::of_client("connect to the cluster", &error))
    }

    /// Checks that the caller may change a subject, a context or the whole registry. The brokers' ACLs decide.
    pub async fn check_change(&self, caller: &Caller, scope: &Subject) -> Result<(), ApiError> {
        let read_only = |state: &str| {
            let message = format!("The registry is read-only{state}. {ALLOW_ANONYMOUS}");
            Err(ApiError::new(FORBIDDEN, message))
        };
        match (&caller.trust, self.config.local_rights) {
            (Trust::Trusted, _) | (Trust::Local, LocalRights::All) => return Ok(()),
            (Trust::Untrusted, _) => {
                return read_only(" for other machines, because the cluster has no logins");
            }
            (Trust::Local, LocalRights::None) => {
                return read_only(", because User:ANONYMOUS cannot connect to the cluster");
            }
            (Trust::Local, LocalRights::OfAnonymous) | (Trust::User(_) | Trust::Visitor(..), _) => {}
        }
        // A broker closes the connection of a request with a very long name.
        if scope.as_str().len() > SUBJECT_BYTES_MAX {
            let message = format!("The specified subject is longer than {SUBJECT_BYTES_MAX} bytes");
            return Err(StoreError::new(Code::InvalidSubject, message).into());
        }
        let session;
        let client = if let Trust::Visitor(_, client) = &caller.trust {
            client
        } else {
            session = self.session(caller)?;
            &session.client
        };
        let name = scope.name();
        let topic = name.strip_suffix("-key").or(name.strip_suffix("-value")).unwrap_or(name);
        let (operations, needed, right) = if name.is_empty() {
            (cluster_operations(client).await, Operation::Alter, "ALTER on the cluster".to_owned())
        } else {
            let operations =
                describe_topic(client, topic, true).await.map(|it| it.topic_authorized_operations);
            (operations, Operation::Write, format!("WRITE on the topic {topic:.300}"))
        };
        // A caller that may not describe the resource gets only the sign bit.
        let is_granted = operations.map(|operations| operations & (1 << needed.id()) != 0);
        let is_anonymous = matches!(caller.trust, Trust::Local);
        let message = match is_granted {
            Ok(true) => return Ok(()),
            // Old brokers do not report rights.
            _ if is_anonymous && lacks_authorizer(client).await => return Ok(()),
            Err(error) if !is_anonymous && LoginFailure::of(&error) == LoginFailure::Rejected => {
                return Err(logins::rejection());
            }
            Err(error) => return Err(ApiError::of_client("check the caller's rights", &error)),
            Ok(false) if is_anonymous => {
                format!("User:ANONYMOUS needs {right} for this change. {ALLOW_ANONYMOUS}")
            }
            Ok(false) => format!("User {} needs {right} for this change", caller.name()),
        };
        Err(ApiError::new(FORBIDDEN, message))
    }
}
