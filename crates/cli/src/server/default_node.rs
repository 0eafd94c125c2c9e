//! Moves the node that runs without a configuration file to another port or address.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use ottla_server::config::ServerConfig;

/// The only controller is contacted by no other node, so any free port will do.
const CONTROLLER: &str = "CONTROLLER://127.0.0.1:0";

/// What a listener on 127.0.0.1 binds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Loopback {
    /// Only that address, because the user has chosen it.
    AsConfigured,
    /// Also `::1`, to which `localhost` may resolve.
    BothFamilies,
}

impl Loopback {
    /// Returns the choice for a node with this file, and with the overrides that the user has given.
    pub fn of(file: Option<&Path>, given: &[String]) -> Self {
        let sets_listeners = given.iter().any(|text| name(text) == "listeners");
        if file.is_some() || sets_listeners { Self::AsConfigured } else { Self::BothFamilies }
    }
}

/// Returns the name of the config that an override sets.
fn name(text: &str) -> &str {
    text.split_once('=').map_or("", |(name, _)| name).trim()
}

/// Returns the overrides with those for `--port`. Adds the controller's listener if the user names only the broker's.
pub fn overrides(port: Option<u16>, given: &[String]) -> Vec<String> {
    let is_custom =
        given.iter().any(|text| ["process.roles", "controller.listener.names"].contains(&name(text)));
    let with_controller = |text: &String| match name(text) == "listeners" && !is_custom {
        true if !text.to_uppercase().contains("CONTROLLER:") => format!("{text},{CONTROLLER}"),
        _ => text.clone(),
    };
    let of_port = port.map(|port| format!("listeners=PLAINTEXT://127.0.0.1:{port},{CONTROLLER}"));
    of_port.into_iter().chain(given.iter().map(with_controller)).collect()
}

/// A port that the node needs is taken.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {0}: the port is in use by another process")]
pub struct PortInUse(String);

/// Fails if a port is taken, so that a start that cannot succeed leaves no data directory behind. Other failures are
/// left for the node to report.
pub fn check_ports(config: &ServerConfig) -> Result<(), PortInUse> {
    for endpoint in config.broker_listeners().chain(config.controller_listeners()) {
        let host = if endpoint.host.is_empty() { "0.0.0.0" } else { &endpoint.host };
        if TcpListener::bind((host, endpoint.port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return Err(PortInUse(format!("{host}:{}", endpoint.port)));
        }
    }
    Ok(())
}
