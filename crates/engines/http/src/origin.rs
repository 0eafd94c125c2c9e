//! Where a request comes from, as far as its headers show: the defences against DNS rebinding, against other sites in
//! the same browser, and against taking a proxy on loopback for a local user.

use std::net::IpAddr;

use hyper::header::{self, HeaderMap};
use hyper::http::uri::Authority;

/// Parts of the names of headers that proxies add, such as `X-Forwarded-Proto` and `CF-Connecting-IP`.
const PROXY_HEADER_PARTS: [&str; 7] =
    ["forwarded", "real-ip", "client-ip", "connecting-ip", "x-original-", "x-envoy-", "x-scheme"];

/// Returns the value of a header, which is empty if the header is missing or not text.
pub fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the `Host` header if it is `localhost` or one of `hosts`. An IP address cannot be rebound, so it passes.
pub fn own_host(headers: &HeaderMap, hosts: &[String]) -> Option<Authority> {
    let authority: Authority = header_text(headers, "host").parse().ok()?;
    let host = authority.host();
    let is_own = ip_address(&authority).is_some()
        || host.eq_ignore_ascii_case("localhost")
        || hosts.iter().any(|known| known.eq_ignore_ascii_case(host));
    (is_own && !authority.as_str().contains('@')).then_some(authority)
}

/// Returns whether a request on loopback may come from another machine, through a proxy or a forwarded port.
pub fn is_forwarded(authority: &Authority, headers: &HeaderMap) -> bool {
    let is_loopback = authority.host().eq_ignore_ascii_case("localhost")
        || ip_address(authority).is_some_and(|address| address.to_canonical().is_loopback());
    !is_loopback
        || headers.contains_key(header::VIA)
        || headers.keys().any(|name| PROXY_HEADER_PARTS.iter().any(|part| name.as_str().contains(part)))
}

/// Returns whether a browser reports that a page of another origin has sent the request.
pub fn is_cross_origin(headers: &HeaderMap) -> bool {
    let text = |name| header_text(headers, name);
    match (text("sec-fetch-site"), headers.contains_key(header::ORIGIN)) {
        ("same-origin", _) | ("", false) => false,
        ("", true) => text("origin").split_once("://").map(|it| it.1) != Some(text("host")),
        _ => true,
    }
}

fn ip_address(authority: &Authority) -> Option<IpAddr> {
    authority.host().trim_matches(['[', ']']).parse().ok()
}
