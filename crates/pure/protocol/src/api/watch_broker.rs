//! WatchBroker, API key 20007. It is [private to Ottla](crate::PrivateKey).

use crate::Message;

/// Makes a controller watch this connection for the exit of a broker's process. The broker keeps the connection open,
/// and repeats the request on a new one immediately if it closes.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20007, versions = "0", flexible = "0+")]
pub struct WatchBrokerRequest {
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// A port on which the broker listens. The controller probes it at the source address of this connection.
    pub port: u16,
}

/// The response to [`WatchBrokerRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20007, versions = "0", flexible = "0+")]
pub struct WatchBrokerResponse {
    pub throttle_time_ms: i32,
    /// STALE_BROKER_EPOCH if the controller's metadata does not have this registration, or BROKER_NOT_AVAILABLE if the
    /// controller cannot connect to the port.
    pub error_code: i16,
}
