//! The unit among which shared places are divided.

use std::net::IpAddr;
use std::sync::Arc;

/// A user who has logged in, or else an address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Party {
    /// A name whose credentials the brokers have accepted.
    User(Arc<str>),
    Address(IpAddr),
}

impl From<IpAddr> for Party {
    fn from(address: IpAddr) -> Self {
        Self::Address(address.to_canonical())
    }
}
