//! Reads an HTTP proxy from Java's system properties.

use ureq::{Proxy, ProxyProtocol};

use crate::error::TlsError;

/// Returns the proxy that Java's system properties name for a scheme, such as `https.proxyHost`, `https.proxyPort` and
/// `http.nonProxyHosts`. It must accept CONNECT requests.
pub fn proxy<'a>(
    scheme: &str,
    property: &dyn Fn(&str) -> Option<&'a str>,
) -> Result<Option<Proxy>, TlsError> {
    let (host_option, port_option, default_port) = match scheme {
        "https" => ("-Dhttps.proxyHost", "-Dhttps.proxyPort", "443"),
        _ => ("-Dhttp.proxyHost", "-Dhttp.proxyPort", "80"),
    };
    let get = |option: &str| property(option.trim_start_matches("-D"));
    let Some(host) = get(host_option).filter(|host| !host.is_empty()) else { return Ok(None) };
    let port = get(port_option).unwrap_or(default_port).parse();
    let port = port.map_err(|_| TlsError::new(port_option, "not a port number"))?;
    let exempt = property("http.nonProxyHosts").unwrap_or("localhost|127.*|[::1]").split('|');
    let proxy =
        exempt.fold(Proxy::builder(ProxyProtocol::Http).host(host).port(port), |p, host| p.no_proxy(host));
    proxy.build().map(Some).map_err(|_| TlsError::new(host_option, "not a host name"))
}
