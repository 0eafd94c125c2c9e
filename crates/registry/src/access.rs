//! Decides who a caller is, and what it may change.
//!
//! With SASL, HTTP Basic and Bearer credentials are Kafka logins. Without it, a caller is trusted only if it is on this
//! machine, or if the operator has allowed anonymous use.

mod logins;

use std::net::IpAddr;
use std::sync::Arc;

use ottla_admin::login::Identity;
use ottla_auth::acl::Operation;
use ottla_client::ClientConfig;
use ottla_http::Method;
use ottla_http::origin::{header_text, is_cross_origin, is_forwarded, own_host};
use ottla_schemas::store::Subject;

pub use self::logins::Session;
use self::logins::{Login, Logins};
use crate::call::Call;
use crate::describe::{cluster_operations, describe_topic};
use crate::error::{ApiError, FORBIDDEN};

/// Who may use a service.
#[derive(Clone, Debug)]
pub struct AccessConfig {
    /// The way to the cluster for the callers. It must not have credentials of a node.
    pub client: ClientConfig,
    /// Whether callers log in.
    pub identity: Identity,
    /// The address on which the service is served.
    pub address: IpAddr,
    /// Whether callers on other machines are trusted without a login.
    pub allows_anonymous: bool,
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
}

pub enum Caller {
    User(Login),
    /// The cluster has no logins, and the caller is on this machine or anonymous use is allowed.
    Trusted,
    Untrusted,
}

impl Caller {
    /// Returns the caller's name for the log.
    pub fn name(&self) -> String {
        match self {
            Self::User(login) => ottla_auth::quote(login.user()).to_string(),
            _ => "an anonymous caller".to_owned(),
        }
    }
}

impl Gate {
    pub fn new(config: AccessConfig) -> Self {
        Self { logins: Logins::new(&config.client), config }
    }

    /// Checks where a request comes from, and its credentials.
    pub async fn admit(&self, call: &Call) -> Result<Caller, ApiError> {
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
        if let Identity::Login(mechanisms) = &self.config.identity {
            return self
                .logins
                .verify(header_text(headers, "authorization"), mechanisms)
                .await
                .map(Caller::User);
        }
        let is_nearby = is_local && host.is_some_and(|host| !is_forwarded(&host, headers));
        Ok(if is_nearby || self.config.allows_anonymous { Caller::Trusted } else { Caller::Untrusted })
    }

    /// Returns the client that acts as the caller.
    pub fn session(&self, caller: &Caller) -> Result<Arc<Session>, ApiError> {
        let login = if let Caller::User(login) = caller { Some(login) } else { None };
        self.logins.session(login).map_err(|error| ApiError::of_client("connect to the cluster", &error))
    }

    /// Checks that the caller may change a subject, a context or the whole registry. The brokers' ACLs decide.
    pub async fn check_change(&self, caller: &Caller, scope: &Subject) -> Result<(), ApiError> {
        match caller {
            Caller::Trusted => return Ok(()),
            Caller::Untrusted => {
                let message = "The registry is read-only for other machines, because the cluster has no logins. \
                               Set schema.registry.anonymous.writes=true to allow changes";
                return Err(ApiError::new(FORBIDDEN, message));
            }
            Caller::User(_) => {}
        }
        let (session, name) = (self.session(caller)?, scope.name());
        let topic = name.strip_suffix("-key").or(name.strip_suffix("-value")).unwrap_or(name);
        let (operations, needed, right) = if name.is_empty() {
            (cluster_operations(&session.client).await, Operation::Alter, "ALTER on the cluster".to_owned())
        } else {
            let operations =
                describe_topic(&session.client, topic, true).await.map(|it| it.topic_authorized_operations);
            (operations, Operation::Write, format!("WRITE on the topic {topic:.300}"))
        };
        let operations =
            operations.map_err(|error| ApiError::of_client("check the caller's rights", &error))?;
        // A caller that may not describe the resource gets only the sign bit.
        if operations & (1 << needed.id()) == 0 {
            return Err(ApiError::new(
                FORBIDDEN,
                format!("User {} needs {right} for this change", caller.name()),
            ));
        }
        Ok(())
    }
}
