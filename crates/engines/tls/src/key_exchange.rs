//! The key exchange groups. A server uses P-384 only if the client prefers it.
//!
//! A rustls server prefers P-384 to X25519 and P-256, whatever the order of its groups. Java offers P-384 after those
//! and sends no key share for it, so each of its handshakes would take another round trip and a much slower exchange.
//! Other clients send a share only for P-384, or support nothing else. rustls passes the ClientHello to the certificate
//! resolver just before it chooses a group, within one call, so the resolver notes the preference in a thread-local.

use std::cell::Cell;

use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{ActiveKeyExchange, SupportedKxGroup};
use rustls::{Error, NamedGroup, ProtocolVersion};

thread_local! {
    static CLIENT_PREFERS_P384: Cell<bool> = const { Cell::new(true) };
}

pub fn client_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1]
}

pub fn server_groups() -> Vec<&'static dyn SupportedKxGroup> {
    vec![X25519MLKEM768, X25519, SECP256R1, &P384IfPreferred]
}

/// Records the groups of the ClientHello that this thread is processing.
pub fn note_offered(groups: &[NamedGroup]) {
    let curves = [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1];
    CLIENT_PREFERS_P384
        .set(groups.iter().find(|group| curves.contains(group)) == Some(&NamedGroup::secp384r1));
}

#[derive(Debug)]
struct P384IfPreferred;

impl SupportedKxGroup for P384IfPreferred {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        SECP384R1.name()
    }

    fn usable_for_version(&self, _version: ProtocolVersion) -> bool {
        CLIENT_PREFERS_P384.get()
    }
}
