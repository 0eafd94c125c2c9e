//! Checks a host name against a certificate, by the rules of Java's `HTTPS` endpoint identification.
//!
//! An IP address must be among the alternative names. A DNS name must match an alternative DNS name or, if there is
//! none, the most specific common name. Wildcards stand for any part of the first label.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::ServerName;

use crate::certificate::{AltName, Certificate};
use crate::error::TlsError;
use crate::name;

/// The most names that an error lists.
const NAMES_SHOWN_MAX: usize = 20;

/// The field of a certificate that a host matched.
#[derive(Debug, PartialEq, Eq)]
pub enum Match<'a> {
    AltName,
    /// Has the host name without a trailing dot.
    CommonName(&'a str),
}

/// Returns whether a DER certificate names `host`. It does not verify the certificate.
pub fn is_valid_for_host(der: &[u8], host: &str) -> bool {
    let (Ok(certificate), Ok(host)) = (Certificate::parse(der), ServerName::try_from(host)) else {
        return false;
    };
    check(&certificate, &host).is_ok()
}

pub fn check<'a>(
    certificate: &Certificate<'_>,
    host: &'a ServerName<'_>,
) -> Result<Match<'a>, CertificateError> {
    let names = &certificate.alt_names;
    let has_dns_name = names.iter().any(|name| matches!(name, AltName::Dns(_)));
    let common_name = if has_dns_name { None } else { name::common_name(certificate.subject) };
    match host {
        ServerName::IpAddress(address) => {
            let address = IpAddr::from(*address).to_canonical();
            if names.iter().any(|name| matches!(name, AltName::Ip(ip) if ip.to_canonical() == address)) {
                return Ok(Match::AltName);
            }
        }
        ServerName::DnsName(host) => {
            let host = host.as_ref().trim_end_matches('.');
            if names.iter().any(|name| matches!(name, AltName::Dns(pattern) if matches(pattern, host))) {
                return Ok(Match::AltName);
            }
            if common_name.as_ref().is_some_and(|pattern| matches(pattern.as_bytes(), host)) {
                return Ok(Match::CommonName(host));
            }
        }
        _ => {}
    }
    let hosts = names.iter().filter(|name| !matches!(name, AltName::Other(..))).map(AltName::to_string);
    let common_name = common_name.map(|name| format!("CN={}", name.escape_debug()));
    let mut presented: Vec<_> = hosts.chain(common_name).collect();
    if presented.len() > NAMES_SHOWN_MAX {
        let omitted = presented.split_off(NAMES_SHOWN_MAX).len();
        presented.push(format!("and {omitted} more"));
    }
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented })
}

pub fn matches(pattern: &[u8], host: &str) -> bool {
    let Ok(pattern) = str::from_utf8(&pattern.to_ascii_lowercase()).map(str::to_owned) else { return false };
    let host = host.to_ascii_lowercase();
    let (Some((pattern, pattern_domain)), Some((label, domain))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern == host;
    };
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return (pattern, pattern_domain) == (label, domain);
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = label.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    let after_middle = middle.split('*').fold(between, |rest, part| Some(rest?.split_once(part)?.1));
    pattern_domain == domain && after_middle.is_some()
}

/// Converts a DNS name or an IP address to the name that a certificate must match. An IPv6 address may have brackets
/// and a zone.
pub fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let bare = bare
        .split_once('%')
        .filter(|(address, _)| address.contains(':'))
        .map_or(bare, |(address, _)| address);
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        TlsError::new(
            "security.protocol",
            format!("TLS needs a DNS name or an IP address, and {host:?} is neither"),
        )
    })
}
