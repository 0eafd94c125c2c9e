//! Name constraints on directory names, mail addresses and URIs (RFC 5280, section 4.2.1.10).
//!
//! A constraint applies only to names of its own form. A name that cannot be compared with one is rejected.

use crate::ber::{self, Element, Malformed, Reader};
use crate::certificate::{AltName, Certificate, DNS_NAME, IP_ADDRESS, URI, quoted};
use crate::name;

pub const CONSTRAINTS: &str = "2.5.29.30";

/// The tags of two forms of names.
const MAIL_ADDRESS: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;
/// The tags of the two lists of subtrees.
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

/// The most pairs of a name and a constraint in one path.
const COMPARISONS_MAX: usize = 16_384;

/// The base names of a CA's subtrees.
struct Constraints<'a> {
    permitted: Vec<Element<'a>>,
    excluded: Vec<Element<'a>>,
}

/// Returns a CA's name constraints with only the DNS names and IP addresses, which webpki evaluates. Returns `None`
/// also if they are malformed, which [`check`] rejects.
pub fn host_constraints(ca: &Certificate<'_>) -> Option<Vec<u8>> {
    let Constraints { permitted, excluded } = Constraints::parse(ca.extension(CONSTRAINTS)?).ok()?;
    let encode = |tag, bases: &[Element<'_>]| {
        let hosts = bases.iter().filter(|base| matches!(base.tag, DNS_NAME | IP_ADDRESS));
        let subtrees: Vec<_> = hosts.flat_map(|base| ber::encode(ber::SEQUENCE, &[base.encoded])).collect();
        if subtrees.is_empty() { subtrees } else { ber::encode(tag, &[&subtrees]) }
    };
    Some(ber::encode(ber::SEQUENCE, &[&encode(PERMITTED, &permitted), &encode(EXCLUDED, &excluded)]))
}

/// Checks the names of each certificate against the constraints of the CAs that follow it in `path`.
pub fn check(path: &[Certificate<'_>]) -> Result<(), String> {
    let mut comparisons = 0;
    for (position, ca) in path.iter().enumerate().skip(1) {
        let Some(value) = ca.extension(CONSTRAINTS) else { continue };
        let reject =
            |problem: &str| format!("the name constraints of its CA {problem} (CA {})", quoted(ca.subject));
        let constraints = Constraints::parse(value)
            .map_err(|_| reject("are malformed or have a minimum or maximum, which is not supported"))?;
        // The certificate with which a CA changes its own key is exempt.
        for issued in path[..1].iter().chain(path[1..position].iter().filter(|it| !it.is_self_issued())) {
            for (form, name) in names(issued).map_err(|_| reject("apply to a malformed subject"))? {
                comparisons += constraints.permitted.len() + constraints.excluded.len();
                if comparisons > COMPARISONS_MAX {
                    return Err(reject(&format!("need more than {COMPARISONS_MAX} comparisons")));
                }
                let shown = || match form {
                    DIRECTORY_NAME => quoted(name),
                    _ => format!("the name \"{}\" of {}", name.escape_ascii(), quoted(issued.subject)),
                };
                match constraints.permit(form, name) {
                    Some(true) => {}
                    Some(false) => return Err(reject(&format!("exclude {}", shown()))),
                    None => {
                        return Err(reject(&format!("apply to {}, whose form is not supported", shown())));
                    }
                }
            }
        }
    }
    Ok(())
}

/// Returns the form and the content of each name that is not a host.
fn names<'a>(certificate: &Certificate<'a>) -> Result<Vec<(u8, &'a [u8])>, Malformed> {
    let mut names = Vec::new();
    if !Reader::of_sequence(certificate.subject)?.is_empty() {
        names.push((DIRECTORY_NAME, certificate.subject));
    }
    if certificate.alt_names.is_empty() {
        names.extend(name::mail_addresses(certificate.subject)?.map(|address| (MAIL_ADDRESS, address)));
    }
    names.extend(certificate.alt_names.iter().filter_map(|name| match *name {
        AltName::Other(form, name) => Some((form, name)),
        AltName::Dns(_) | AltName::Ip(_) => None,
    }));
    Ok(names)
}

impl<'a> Constraints<'a> {
    fn parse(value: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::of_sequence(value)?;
        let mut bases = |tag| {
            Reader(fields.optional(tag)?.map_or(&[], |list| list.content)).list(|subtrees| {
                let mut subtree = subtrees.enter(ber::SEQUENCE)?;
                let base = subtree.any()?;
                let is_name = matches!(base.tag, 0x81 | 0x82 | 0x86..=0x88 | 0xa0 | 0xa3..=0xa5);
                // Some CAs write out the default minimum of 0.
                if is_name && matches!(subtree.0, [] | [0x80, 1, 0]) { Ok(base) } else { Err(Malformed) }
            })
        };
        let constraints = Self { permitted: bases(PERMITTED)?, excluded: bases(EXCLUDED)? };
        fields.finish().map(|()| constraints)
    }

    /// Returns whether the name is permitted, or `None` if it cannot be compared with a constraint of its form.
    fn permit(&self, form: u8, name: &[u8]) -> Option<bool> {
        let compare = |bases: &[Element<'_>]| -> Option<Vec<bool>> {
            bases
                .iter()
                .filter(|base| base.tag == form)
                .map(|base| is_within(form, name, base.content))
                .collect()
        };
        let (permitted, excluded) = (compare(&self.permitted)?, compare(&self.excluded)?);
        Some((permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true))
    }
}

fn is_within(form: u8, name: &[u8], base: &[u8]) -> Option<bool> {
    if form == DIRECTORY_NAME {
        return name::is_within(name, base).ok();
    }
    let text = |bytes| str::from_utf8(bytes).ok().map(str::to_ascii_lowercase);
    let (name, base) = (text(name)?, text(base)?);
    match form {
        MAIL_ADDRESS => {
            let (user, host) = name.split_once('@')?;
            let (base_user, base_host) = base.split_once('@').unwrap_or(("", &base));
            Some(is_host_within(host, base_host)? && (base_user.is_empty() || base_user == user))
        }
        URI => {
            let authority = name.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
            let address = authority.split_once('@').map_or(authority, |(_, address)| address);
            let (host, port) = address.split_once(':').unwrap_or((address, ""));
            is_host_within(host, &base).filter(|_| port.bytes().all(|byte| byte.is_ascii_digit()))
        }
        _ => None,
    }
}

/// Compares a host with a base, which is one host, a domain with a leading dot, or empty for all hosts.
fn is_host_within(host: &str, base: &str) -> Option<bool> {
    let is_plain =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let (host, base) = (host.trim_end_matches('.'), base.trim_end_matches('.'));
    (!host.is_empty() && is_plain(host) && is_plain(base))
        .then(|| base.is_empty() || if base.starts_with('.') { host.ends_with(base) } else { host == base })
}
