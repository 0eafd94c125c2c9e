//! Tests whether a broker's port accepts connections.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use ottla_controller::ProbeOutcome;
use ottla_rpc::RpcNetwork;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to `address`, and closes the connection without sending anything.
pub async fn probe(network: &RpcNetwork, address: SocketAddr) -> ProbeOutcome {
    match tokio::time::timeout(PROBE_TIMEOUT, network.probe(address)).await {
        Ok(Ok(())) => ProbeOutcome::Accepted,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeOutcome::Refused,
        _ => ProbeOutcome::Unknown,
    }
}
