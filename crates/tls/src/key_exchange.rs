//! The key exchange groups, with P-384 as a server's last resort.
//!
//! A rustls server prefers P-384 to X25519 and P-256, whatever the order of its groups. Java and OpenSSL offer P-384
//! but send no key share for it, so each of their handshakes would take another round trip and a much slower exchange.
//! Clients that are restricted to P-384 still need it. rustls passes the ClientHello to the certificate resolver just
//! before it chooses a group, within one call, so the resolver notes in a thread-local whether P-384 is needed.

use std::cell::Cell;

use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{ActiveKeyExchange, SupportedKxGroup};
use rustls::{Error, NamedGroup, ProtocolVersion};

thread_local! {
    static OFFERS_FASTER_GROUP: Cell<bool> = const { Cell::new(false) };
}

pub fn client_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1]
}

pub fn server_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519MLKEM768, X25519, SECP256R1, &LastResortP384]
}

/// Records the groups of the ClientHello that this thread is processing.
pub fn note_offered(groups: &[NamedGroup]) {
    OFFERS_FASTER_GROUP.set(groups.contains(&NamedGroup::X25519) || groups.contains(&NamedGroup::secp256r1));
}

#[derive(Debug)]
struct LastResortP384;

impl SupportedKxGroup for LastResortP384 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        SECP384R1.name()
    }

    fn usable_for_version(&self, _version: ProtocolVersion) -> bool {
        !OFFERS_FASTER_GROUP.get()
    }
}
