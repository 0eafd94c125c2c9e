//! The authentication gate of a listener with TLS or SASL. A connection passes it before its first request is served.
//!
//! Until then the connection holds no pooled buffer and no part of a memory budget, and it has limited time. It gives
//! way to other connections at any limit, and begins its login only once its first message has arrived. The TLS
//! handshake comes first, and the principal is then that of the certificate or of the SASL exchange. rustls cannot
//! suspend a handshake, so `ServerTls::handshake` waits afterwards for any CRL that another thread is downloading. No
//! request is read before that.
//!
//! The connection loop receives a session only if the login expires; without one, the gate costs a request one
//! comparison. A SaslHandshake in a session returns here to re-authenticate (KIP-368), once all earlier responses are
//! sent.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_login::Identity;
use ottla_model::Monotonic;
use ottla_protocol::{ApiKey, RequestKey};
use ottla_runtime::{clock, loops};
use ottla_transport::{Admission, Admitted, Connection, FairSemaphore, FirstMessage, Holder, WhenFull};
use tokio::time::{sleep, timeout};

use super::limits::Scope;
use super::login_failure::{Cause, Failure, FailureLog};
use super::revocation::{Registration, Revocations};
use super::sasl::{Authenticated, LARGE_LOGINS_MAX, LOGIN_PROTECTION, Login, Request};
use super::stopping::Stopping;
use crate::api::{self, ListenerContext, Principal};
use crate::config::security::FAILURE_DELAY;
use crate::counters::{Counter, Software, Usage};
use crate::security::ListenerSecurity;

/// The most connections of a listener that have not logged in.
const UNAUTHENTICATED_MAX: usize = 8192;
/// The most of them that are logging in at the same time. Only those have buffers.
const PENDING_MAX: usize = 512;
/// The time that a new connection has for its TLS handshake and its SASL login together.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that a rejected client has to accept the response.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between the re-authentications of a connection.
const REAUTHENTICATION_INTERVAL_MS: i64 = 1000;
/// The interval for checking whether a key store or trust store has changed on disk.
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The gate of one listener.
pub struct Gate {
    listener: Arc<ListenerContext>,
    security: Arc<ListenerSecurity>,
    stopping: Arc<Stopping>,
    revocations: Arc<Revocations>,
    /// `connections.max.idle.ms`
    idle_max: Duration,
    failure_delay: Duration,
    unauthenticated: Arc<Admission<()>>,
    pending: FairSemaphore,
    large_logins: FairSemaphore,
    log: FailureLog,
    successes: Counter,
}

/// The logins of a gate, for metrics.
pub struct LoginUsage {
    /// The number of logins and re-authentications that succeeded, and that failed for each cause.
    pub results: Vec<(&'static str, u64)>,
    pub unauthenticated: Usage,
    pub pending: Usage,
    pub large: Usage,
}

/// The identity of a connection's peer.
pub struct Credentials {
    pub principal: Arc<Principal>,
    /// Set if the identity expires.
    pub session: Option<Box<SaslSession>>,
    /// Set if the client has named its software before a SASL login.
    pub software: Option<Box<Software>>,
    /// Set if the credentials can be deleted or revoked.
    pub registration: Option<Registration>,
}

/// A SASL session that has a lifetime.
pub struct SaslSession {
    gate: Arc<Gate>,
    login: Authenticated,
    /// The monotonic time at which the last re-authentication began.
    renewed: Option<Monotonic>,
}

/// What a [`SaslSession`] demands for a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Serve,
    Reauthenticate,
    Close,
}

impl Credentials {
    pub fn anonymous() -> Self {
        Self::of(api::anonymous())
    }

    fn of(principal: Arc<Principal>) -> Self {
        Self { principal, session: None, software: None, registration: None }
    }
}

fn principal(Identity { user, groups, token_id, .. }: Identity) -> Arc<Principal> {
    Arc::new(Principal {
        r#type: "User".into(),
        name: user.into(),
        token_authenticated: token_id.is_some(),
        groups,
    })
}

impl Gate {
    /// Creates the gate, and reloads the listener's stores when their files change until `stopping` begins.
    pub fn start(
        listener: &Arc<ListenerContext>,
        security: Arc<ListenerSecurity>,
        stopping: &Arc<Stopping>,
        idle_max: Duration,
    ) -> Arc<Self> {
        if security.tls.is_some() {
            tokio::spawn(watch_stores(Arc::clone(&security), Arc::clone(stopping)));
        }
        let delay_ms = listener.node.broker().context.config.layers().get(FAILURE_DELAY);
        Arc::new(Self {
            listener: Arc::clone(listener),
            revocations: Revocations::start(listener, &security, stopping),
            security,
            stopping: Arc::clone(stopping),
            idle_max,
            failure_delay: Duration::from_millis(delay_ms.max(0) as u64),
            unauthenticated: Arc::default(),
            pending: FairSemaphore::new(PENDING_MAX),
            large_logins: FairSemaphore::new(LARGE_LOGINS_MAX),
            log: FailureLog::default(),
            successes: Counter::default(),
        })
    }

    pub fn usage(&self) -> LoginUsage {
        LoginUsage {
            results: [("success", self.successes.get())].into_iter().chain(self.log.counts()).collect(),
            unauthenticated: (self.unauthenticated.count(&()), UNAUTHENTICATED_MAX),
            pending: self.pending.usage(),
            large: self.large_logins.usage(),
        }
    }

    /// Runs the TLS handshake and the SASL login of a new connection. Returns `None` if it must be closed.
    pub async fn admit(
        self: Arc<Self>,
        connection: &mut Connection,
        peer: SocketAddr,
        holder: &Holder,
        place: &Admitted<Scope>,
    ) -> Option<Credentials> {
        let limits = [((), UNAUTHENTICATED_MAX, WhenFull::Evict)];
        let Ok(unauthenticated) = self.unauthenticated.admit(holder, &limits) else {
            let detail =
                format!("{UNAUTHENTICATED_MAX} other connections of the listener have not logged in yet");
            self.log.record(&self.listener.name, peer, &Failure::new(Cause::Limit, detail));
            return None;
        };
        unauthenticated.set_evictable(Duration::ZERO);
        let mut login = self.login(connection, peer, holder);
        let limit = LOGIN_TIMEOUT.min(self.idle_max);
        let first = match self.security.tls {
            Some(_) => FirstMessage::TlsRecord,
            None => FirstMessage::Frame { bytes_max: login.frame_bytes_max() },
        };
        let admit = async {
            // Held during the failure delay too, which limits the rate of guessed passwords.
            let mut permit = None;
            let identify = async {
                login.connection.await_first(first, Duration::MAX).await;
                place.set_evictable(LOGIN_PROTECTION);
                unauthenticated.set_evictable(LOGIN_PROTECTION);
                permit.insert(self.pending.acquire(holder).await).set_evictable(LOGIN_PROTECTION);
                // Boxed, so that a connection that only waits stays small.
                Box::pin(self.identify(&mut login)).await
            };
            match timeout(limit, identify).await {
                Ok(Ok(credentials)) => {
                    self.successes.add(1);
                    return Some(credentials);
                }
                Ok(Err(failure)) => self.reject(&mut login, failure).await,
                Err(_) => self.log_timeout(&login, limit),
            }
            None
        };
        self.unless_closed(peer, holder, pin!(admit)).await
    }

    /// Runs a login until it ends, the connection is evicted, or the listener stops.
    async fn unless_closed(
        &self,
        peer: SocketAddr,
        holder: &Holder,
        login: impl Future<Output = Option<Credentials>>,
    ) -> Option<Credentials> {
        let ended = tokio::select! {
            biased;
            () = self.stopping.begun() => return None,
            ended = holder.unless_evicted(login) => ended,
        };
        if ended.is_none() {
            let detail = "closed a connection that had not logged in, to make room for a new one; its address has the \
                          most such connections";
            self.log.record(&self.listener.name, peer, &Failure::new(Cause::Limit, detail));
        }
        ended?
    }

    fn login<'a>(
        &'a self,
        connection: &'a mut Connection,
        peer: SocketAddr,
        holder: &'a Holder,
    ) -> Login<'a> {
        let (listener, security, large_logins) = (&*self.listener, &*self.security, &self.large_logins);
        Login {
            connection,
            peer,
            holder,
            listener,
            security,
            large_logins,
            large_permit: None,
            has_begun: false,
            software: None,
        }
    }

    async fn identify(self: &Arc<Self>, login: &mut Login<'_>) -> Result<Credentials, Failure> {
        if let Some(tls) = &self.security.tls {
            tls.handshake(|config| login.connection.accept_tls(config)).await?;
        }
        let chain = login.connection.peer_certificates();
        let path = self.security.tls.as_ref().zip(chain).and_then(|(tls, chain)| tls.peer_path(chain));
        if let Some(sasl) = &self.security.sasl {
            let authenticated = login.authenticate(sasl).await?;
            let registration = self.revocations.register(login.peer, Some(&authenticated), path);
            let software = login.software.take().map(Box::new);
            return Ok(Credentials { software, registration, ..self.credentials(authenticated, None) });
        }
        let Some(certificate) = login.connection.peer_certificates().and_then(<[_]>::first) else {
            return Ok(Credentials::anonymous());
        };
        let subject = ottla_tls::subject_name(certificate)
            .ok_or_else(|| Failure::new(Cause::Tls, "cannot read the subject of the client's certificate"))?;
        let name = self.security.principals.map(&subject).map_err(|error| Failure::new(Cause::Tls, error))?;
        let registration = self.revocations.register(login.peer, None, path);
        Ok(Credentials { registration, ..Credentials::of(principal(Identity::user(name))) })
    }

    fn credentials(self: &Arc<Self>, login: Authenticated, renewed: Option<Monotonic>) -> Credentials {
        let principal = principal(login.identity.clone());
        let session = login.expires.map(|_| Box::new(SaslSession { gate: Arc::clone(self), login, renewed }));
        Credentials { session, ..Credentials::of(principal) }
    }

    /// Logs a failure, and sends its response after the failure delay.
    async fn reject(&self, login: &mut Login<'_>, failure: Failure) {
        self.log.record(&self.listener.name, login.peer, &failure);
        let Some(response) = failure.delayed else { return };
        sleep(self.failure_delay).await;
        response.append_to(login.connection.outgoing());
        // The connection is closed either way.
        let _ = timeout(REJECTION_TIMEOUT, login.connection.flush()).await;
    }

    fn log_timeout(&self, login: &Login<'_>, limit: Duration) {
        let cause = if login.has_begun { Cause::Limit } else { Cause::Probe };
        let failure =
            Failure::new(cause, format_args!("the client did not log in within {} ms", limit.as_millis()));
        self.log.record(&self.listener.name, login.peer, &failure);
    }
}

impl SaslSession {
    /// Decides on a request of the API `key`, and logs if the session has expired.
    pub fn check(&self, key: RequestKey, peer: SocketAddr) -> Verdict {
        let now = clock::steady();
        if key == ApiKey::SaslHandshake
            && self.renewed.is_none_or(|at| now - at >= REAUTHENTICATION_INTERVAL_MS)
        {
            return Verdict::Reauthenticate;
        }
        if self.login.expires.is_none_or(|expires| now < expires) {
            return Verdict::Serve;
        }
        let user = &self.login.identity.user;
        let detail =
            format!("the session of user {user:?} has expired, and the client did not re-authenticate");
        self.gate.log.record(&self.gate.listener.name, peer, &Failure::new(Cause::Expired, detail));
        Verdict::Close
    }

    /// Runs the re-authentication that `handshake` begins. The connection must have no unsent responses.
    ///
    /// # Errors
    /// Fails if the connection must be closed. The cause has been logged.
    pub async fn renew(
        &self,
        connection: &mut Connection,
        peer: SocketAddr,
        handshake: Request,
        registration: Option<Registration>,
    ) -> io::Result<Credentials> {
        let (gate, began) = (&self.gate, clock::steady());
        let sasl = gate.security.sasl.as_ref().expect("invariant: only a SASL login has a session");
        let holder = Holder::new(peer.ip());
        let mut login = gate.login(connection, peer, &holder);
        let renew = async {
            // A Java client continues only when its application polls, so the idle timeout is the limit.
            match timeout(gate.idle_max, login.reauthenticate(sasl, handshake, &self.login)).await {
                Ok(Ok(authenticated)) => {
                    gate.successes.add(1);
                    registration.iter().for_each(|it| it.renew(&authenticated));
                    return Some(Credentials {
                        registration,
                        ..gate.credentials(authenticated, Some(began))
                    });
                }
                Ok(Err(failure)) => gate.reject(&mut login, failure).await,
                Err(_) => gate.log_timeout(&login, gate.idle_max),
            }
            None
        };
        let renewed = gate.unless_closed(peer, &holder, pin!(renew)).await;
        renewed.ok_or_else(|| io::Error::new(io::ErrorKind::PermissionDenied, "the re-authentication failed"))
    }
}

/// Reloads a listener's stores when their files change. The outcome of a reload is logged by the TLS layer.
async fn watch_stores(security: Arc<ListenerSecurity>, stopping: Arc<Stopping>) {
    while timeout(STORE_CHECK_INTERVAL, stopping.begun()).await.is_err() {
        let security = Arc::clone(&security);
        // A file system that hangs must not block a network thread.
        let _ =
            loops::run_long(move || security.tls.as_ref().map(ottla_tls::ServerTls::reload_if_changed)).await;
    }
}
