//! The host of an ACL, as a range of IP addresses.
//!
//! Apache Kafka compares a single host with the text that Java prints for the client's address. `::1` and host names
//! therefore match no client, while `0:0:0:0:0:0:0:1` does. An IPv4-mapped client address counts as IPv4.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::vocabulary::WILDCARD;

/// A range of addresses. Ranges with the same [`Self::shape`] are adjacent in the sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hosts {
    family: Family,
    prefix_bits: u8,
    /// The prefix, in the highest bits.
    network: u128,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Family {
    Both,
    V4,
    V6,
}

impl Hosts {
    /// Returns the addresses that the host of an ACL matches, or `None` if it matches no address.
    pub fn parse(text: &str) -> Option<Self> {
        if text == WILDCARD {
            return Some(Self { family: Family::Both, prefix_bits: 0, network: 0 });
        }
        if text.contains('/') {
            return Self::parse_range(text).ok();
        }
        // Java appends the zone to a link-local address.
        let text = text.split_once('%').map_or(text, |(address, _)| address);
        match text.parse().ok()? {
            address @ IpAddr::V4(_) => Some(Self::range(address, 32)),
            IpAddr::V6(address) => {
                let as_java = address.segments().map(|segment| format!("{segment:x}")).join(":");
                (as_java == text).then(|| Self::range(address.into(), 128))
            }
        }
    }

    /// Parses a range in CIDR notation, whose host bits are ignored. The error is Apache Kafka's reason.
    pub fn parse_range(text: &str) -> Result<Self, String> {
        let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
        if text.contains(':') { parse_v6(text, address, prefix) } else { parse_v4(text, address, prefix) }
    }

    /// Returns the family and the size of the range.
    pub fn shape(self) -> impl Eq {
        (self.family, self.prefix_bits)
    }

    /// Returns the range of the same shape that contains `address`. It has another shape if the family differs.
    pub fn around(self, address: IpAddr) -> Self {
        match self.family {
            Family::Both => self,
            _ => Self::range(address.to_canonical(), self.prefix_bits),
        }
    }

    fn range(address: IpAddr, prefix_bits: u8) -> Self {
        let (family, bits) = match address {
            IpAddr::V4(address) => (Family::V4, u128::from(address.to_bits()) << 96),
            IpAddr::V6(address) => (Family::V6, address.to_bits()),
        };
        let host_bits = u128::MAX.checked_shr(prefix_bits.into()).unwrap_or(0);
        Self { family, prefix_bits, network: bits & !host_bits }
    }
}

/// Parses an IPv4 range. Unlike Rust's parser, Apache Kafka's accepts leading zeros.
fn parse_v4(text: &str, address: &str, prefix: &str) -> Result<Hosts, String> {
    let number = |digits: &str, digits_max: usize| {
        let is_number = digits.len() <= digits_max && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<u16>().ok().filter(|_| is_number)
    };
    let octets: Option<Vec<u16>> = address.split('.').map(|digits| number(digits, 3)).collect();
    let (Some(&[a, b, c, d]), Some(prefix)) = (octets.as_deref(), number(prefix, 2)) else {
        return Err(format!("Could not parse [{text}]"));
    };
    let up_to = |value: u16, max: u8| {
        let within = u8::try_from(value).ok().filter(|value| *value <= max);
        within.ok_or_else(|| format!("Value [{value}] not in range [0,{max}]"))
    };
    let address = Ipv4Addr::new(up_to(a, 255)?, up_to(b, 255)?, up_to(c, 255)?, up_to(d, 255)?);
    Ok(Hosts::range(address.into(), up_to(prefix, 32)?))
}

fn parse_v6(text: &str, address: &str, prefix: &str) -> Result<Hosts, String> {
    let prefix_bits = match prefix.parse::<i32>() {
        Ok(bits @ 0..=128) => bits as u8,
        Ok(_) => return Err(format!("Could not parse [{text}] - prefix length must be between 0 and 128")),
        Err(_) => return Err(format!("Could not parse [{text}] - invalid prefix length")),
    };
    let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
    let bare = bare.split_once('%').map_or(bare, |(address, _zone)| address);
    match bare.parse::<Ipv6Addr>() {
        Ok(parsed) if parsed.to_ipv4_mapped().is_none() => Ok(Hosts::range(parsed.into(), prefix_bits)),
        Ok(_) => Err(format!("Could not parse [{address}] - not an IPv6 address")),
        Err(_) => Err(format!("Could not parse [{address}]")),
    }
}
