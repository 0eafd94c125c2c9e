//! How outbound connections are secured.

use std::sync::Arc;

use ottla_login::ClientLogin;
use ottla_tls::ClientTls;

/// The TLS and SASL settings of an [`RpcNetwork`](crate::RpcNetwork). The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// The TLS settings. Their key store and trust store are checked for changes before each new connection.
    pub tls: Option<Arc<ClientTls>>,
    /// The SASL mechanism and its credentials.
    pub sasl: Option<ClientLogin>,
    /// The configs that error messages refer to.
    pub names: ConfigNames,
}

/// The names of the configs that choose a connection's security.
#[derive(Clone, Copy, Debug)]
pub struct ConfigNames {
    /// The config that chooses the security protocol.
    pub protocol: &'static str,
    /// The config that chooses the SASL mechanism.
    pub mechanism: &'static str,
}

impl ConfigNames {
    /// The configs of a client.
    pub const CLIENT: Self = Self { protocol: "security.protocol", mechanism: "sasl.mechanism" };
    /// The configs of a broker's connections to other brokers.
    pub const INTER_BROKER: Self = Self {
        protocol: "listener.security.protocol.map or security.inter.broker.protocol",
        mechanism: "sasl.mechanism.inter.broker.protocol",
    };
    /// The configs of a node's connections to controllers.
    pub const CONTROLLER: Self =
        Self { protocol: "listener.security.protocol.map", mechanism: "sasl.mechanism.controller.protocol" };
}

impl Default for ConfigNames {
    fn default() -> Self {
        Self::CLIENT
    }
}
