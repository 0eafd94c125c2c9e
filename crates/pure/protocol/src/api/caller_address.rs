//! CallerAddress, API key 20006. It is [private to Ottla](crate::PrivateKey).

use bytes::Bytes;

use crate::Message;

/// Makes a broker authorize the later requests of this connection with the address of another client. A service that a
/// node hosts sends it for the caller on whose behalf it has connected.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20006, versions = "0", flexible = "0+")]
pub struct CallerAddressRequest {
    /// The broker that hosts the service.
    pub node_id: i32,
    /// The 4 or 16 bytes of the caller's address.
    pub address: Bytes,
    /// A MAC of the address, which only that broker can create and verify.
    pub proof: Bytes,
    /// Whether to only verify the proof. A broker sends this to the one that `node_id` names.
    pub validate_only: bool,
}

/// The response to [`CallerAddressRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20006, versions = "0", flexible = "0+")]
pub struct CallerAddressResponse {
    pub throttle_time_ms: i32,
    /// CLUSTER_AUTHORIZATION_FAILED for a wrong proof, or the error of the request to the hosting broker.
    pub error_code: i16,
}
