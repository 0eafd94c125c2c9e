//! GSSAPI (RFC 4752) through the system's Kerberos library, if the cargo feature `gssapi` is enabled.

#[cfg(feature = "gssapi")]
mod environment;
#[cfg(feature = "gssapi")]
mod library;

use ottla_auth::sasl::Rejection;
use ottla_transport::Blocking;
use parking_lot::Mutex;
use tokio::task::JoinError;

use crate::{ClientStep, LoginError, ServerStep};

#[cfg(feature = "gssapi")]
pub use environment::restart_if_kerberos_requires;
#[cfg(feature = "gssapi")]
pub use library::{acceptor, initiator};
#[cfg(not(feature = "gssapi"))]
pub use without_feature::{acceptor, initiator, restart_if_kerberos_requires};

/// Starts a server's login.
pub type Acceptor = Box<dyn Fn() -> ServerContext + Send + Sync>;
/// Starts a client's login to a host.
pub type Initiator = Box<dyn Fn(&str) -> ClientContext + Send + Sync>;

pub type ServerContext = Context<Result<ServerStep, Rejection>>;
pub type ClientContext = Context<Result<ClientStep, LoginError>>;

/// A function that handles the peer's next message. It may read files and contact the KDC.
type Step<T> = Box<dyn FnMut(&[u8]) -> T + Send>;

/// One side of a login. The mutex only makes it `Sync`.
pub struct Context<T>(Mutex<Step<T>>);

impl<T: Send + 'static> Context<T> {
    /// Runs the next step on another thread.
    pub async fn step(mut self, message: &[u8], blocking: &Blocking) -> Result<(Self, T), JoinError> {
        let message = message.to_vec();
        let run = move || {
            let step = self.0.get_mut()(&message);
            (self, step)
        };
        blocking.run(run).await
    }
}

#[cfg(not(feature = "gssapi"))]
mod without_feature {
    use super::{Acceptor, Initiator};
    use crate::ConfigError;
    use crate::configs::Configs;
    use crate::jaas::Jaas;

    /// Does nothing, because this build has no GSSAPI.
    pub fn restart_if_kerberos_requires(_error: &str) {}

    pub fn acceptor(_: &Configs<'_>, _: &Jaas) -> Result<Acceptor, ConfigError> {
        unreachable!("`Mechanism::parse` rejects GSSAPI")
    }

    pub fn initiator(_: &Configs<'_>) -> Result<Initiator, ConfigError> {
        unreachable!("`Mechanism::parse` rejects GSSAPI")
    }
}
