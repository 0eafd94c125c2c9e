//! The identities of a connection, and the ACL schemes that match them.

use core::net::IpAddr;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_zk_protocol::{Acl, Decode, DecodeError, Encode, Items};

/// The limit on the total length of a connection's digest ids. Each of its writes is logged with all of them.
const DIGEST_BYTES_MAX: usize = 4096;

/// The identities that ACLs are checked against.
#[derive(Clone, PartialEq, Eq)]
pub struct Identities {
    address: IpAddr,
    /// Whether the connection presented the super user's password, which passes every check.
    pub(crate) is_super: bool,
    /// The ids of the `digest` scheme: `user:base64(sha1(user:password))`.
    pub(crate) digests: Vec<String>,
}

impl Identities {
    pub(crate) fn new(address: IpAddr) -> Self {
        Self { address: address.to_canonical(), is_super: false, digests: Vec::new() }
    }

    /// Adds the identity of an `auth` request, or returns why the connection must be closed.
    pub(crate) fn authenticate(
        &mut self,
        scheme: &str,
        secret: &[u8],
        super_digest: Option<&str>,
    ) -> Result<(), &'static str> {
        match scheme {
            "ip" => return Ok(()),
            "digest" => {}
            _ => return Err("the client authenticated with a scheme other than digest and ip"),
        }
        let hash = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, secret));
        let id = format!("{}:{hash}", user(&String::from_utf8_lossy(secret)));
        if !self.digests.contains(&id) {
            if self.digests.iter().map(String::len).sum::<usize>() + id.len() > DIGEST_BYTES_MAX {
                return Err("the client added too many digest identities");
            }
            self.is_super |= super_digest.is_some_and(|expected| is_same_secret(expected, &id));
            self.digests.push(id);
        }
        Ok(())
    }

    /// Returns whether an ACL entry names one of the identities. Imported `sasl` and `x509` entries name none.
    pub(crate) fn matches(&self, entry: &Acl<'_>) -> bool {
        match entry.scheme {
            "digest" => self.digests.iter().any(|id| is_same_secret(id, entry.id)),
            "ip" => Subnet::parse(entry.id).is_some_and(|subnet| subnet.contains(self.address)),
            _ => false,
        }
    }

    /// Appends the response to `whoAmI`.
    pub(crate) fn describe(&self, out: &mut Vec<u8>) {
        let address = self.address.to_string();
        let users = self.digests.iter().map(|id| ("digest", user(id)));
        let all = [("ip", &*address)].into_iter().chain(users).chain(self.is_super.then_some(("super", "")));
        Items(all).encode(out);
    }
}

/// Returns the text before the first colon.
pub fn user(id: &str) -> &str {
    id.split_once(':').map_or(id, |(user, _)| user)
}

/// Compares in constant time.
pub fn is_same_secret(a: impl AsRef<[u8]>, b: impl AsRef<[u8]>) -> bool {
    verify_slices_are_equal(a.as_ref(), b.as_ref()).is_ok()
}

/// Returns whether a client may store `entry`.
pub fn is_valid(entry: &Acl<'_>) -> bool {
    match entry.scheme {
        "world" => entry.id == "anyone",
        "digest" => entry.id.trim_end_matches(':').matches(':').count() == 1,
        "ip" => Subnet::parse(entry.id).is_some(),
        _ => false,
    }
}

impl Encode for Identities {
    fn encode(&self, out: &mut Vec<u8>) {
        match self.address {
            IpAddr::V4(address) => address.octets()[..].encode(out),
            IpAddr::V6(address) => address.octets()[..].encode(out),
        }
        (self.is_super, Items(self.digests.iter().map(String::as_str))).encode(out);
    }
}

impl Decode<'_> for Identities {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (octets, is_super, digests): (&[u8], _, Vec<&str>) = Decode::decode(input)?;
        let address = <[u8; 4]>::try_from(octets)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
            .map_err(|_| DecodeError::Length(octets.len() as i32))?;
        Ok(Self { address, is_super, digests: digests.into_iter().map(str::to_owned).collect() })
    }
}

/// The id of an `ip` entry: an address, and optionally a slash and a prefix length.
struct Subnet {
    address: IpAddr,
    /// The number of low bits that may differ.
    host_bits: u32,
}

impl Subnet {
    fn parse(id: &str) -> Option<Self> {
        let (address, prefix) =
            id.split_once('/').map_or((id, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().ok()?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let host_bits = prefix.map_or(Some(0), |prefix| bits.checked_sub(prefix.parse().ok()?))?;
        Some(Self { address, host_bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let difference = match (self.address, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => u128::from(a.to_bits() ^ b.to_bits()),
            (IpAddr::V6(a), IpAddr::V6(b)) => a.to_bits() ^ b.to_bits(),
            _ => return false,
        };
        difference.unbounded_shr(self.host_bits) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_entry_matches_by_prefix_within_one_address_family() {
        for (id, peer, expected) in [
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.2", false),
            ("10.1.2.0/23", "10.1.3.9", true),
            ("10.1.2.0/24", "10.1.3.9", false),
            ("10.1.2.3", "::ffff:10.1.2.3", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "fd00::1", true),
            ("fd00::/16", "fd01::1", false),
            ("10.1.2.3/33", "10.1.2.3", false),
        ] {
            let entry = Acl { perms: 1, scheme: "ip", id };
            assert_eq!(Identities::new(peer.parse().unwrap()).matches(&entry), expected, "{id} and {peer}");
        }
    }
}
