//! The addresses for clients and for metrics.

use std::net::{IpAddr, ToSocketAddrs};

use ottla_model::NodeId;

use super::members::HostPort;
use super::text::{ConfigError, Configs};

const ALL_ADDRESSES: &str = "0.0.0.0";

/// Returns the listener of the configs `host` and `port`.
pub fn listener(configs: &Configs<'_>, host: &str, port: &str) -> Result<Option<HostPort>, ConfigError> {
    let host = address(configs, host);
    // As in ZooKeeper, port 0 turns the listener off.
    let port = configs.number(port, 0, 0..=u16::MAX.into())? as u16;
    Ok((port != 0).then_some(HostPort { host, port }))
}

/// Returns the plaintext listener of a server whose own `server.N` line has the client address `own`. An address takes
/// precedence over a wildcard, in whichever config it is.
pub fn of_member(configs: &Configs<'_>, id: NodeId, own: &HostPort) -> Result<HostPort, ConfigError> {
    let contradicts =
        |name| Err(configs.unapplied(name, format!("differs from the client address {own} in server.{id}")));
    if listener(configs, "clientPortAddress", "clientPort")?.is_some_and(|it| it.port != own.port) {
        return contradicts("clientPort");
    }
    let is_wildcard = |host: &str| host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let resolve = |host: &str| (host, 0).to_socket_addrs().map_or(Vec::new(), Iterator::collect);
    let is_own =
        |host: &str| host == own.host || resolve(host).iter().any(|it| resolve(&own.host).contains(it));
    match address(configs, "clientPortAddress") {
        host if host == ALL_ADDRESSES || is_wildcard(&host) && !is_wildcard(&own.host) => Ok(own.clone()),
        host if is_wildcard(&own.host) || is_own(&host) => Ok(HostPort { host, port: own.port }),
        _ => contradicts("clientPortAddress"),
    }
}

pub fn metrics(configs: &Configs<'_>) -> Result<Option<HostPort>, ConfigError> {
    if !configs
        .get("metricsProvider.className")
        .is_some_and(|name| name.ends_with(".PrometheusMetricsProvider"))
    {
        return Ok(None);
    }
    let port = configs.number("metricsProvider.httpPort", 7000, 1..=u16::MAX.into())? as u16;
    Ok(Some(HostPort { host: address(configs, "metricsProvider.httpHost"), port }))
}

fn address(configs: &Configs<'_>, name: &str) -> String {
    configs.get(name).unwrap_or(ALL_ADDRESSES).trim_matches(['[', ']']).to_owned()
}
