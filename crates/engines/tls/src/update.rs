//! Kafka's checks of a node's stores, which keep an update from cutting the node off from its clients or its cluster.

use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::certificate::{Certificate, quoted};
use crate::credentials::Credentials;
use crate::error::TlsError;
use crate::failure::{Failure, Side, explain};
use crate::keys::NO_KEY;
use crate::settings::{KEY_STORE_LOCATION, TRUST_STORE_LOCATION};
use crate::source::Source;
use crate::verifier::RevocationMode;

/// The kind of peers that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerUse {
    /// Any listener but the inter-broker one. As in Kafka, this includes controller listeners.
    Clients,
    /// Brokers that have the same trust store, which therefore has to accept the key store.
    InterBroker,
}

/// Checks the stores that a node starts with.
pub fn check_initial(credentials: &Credentials, usage: ListenerUse) -> Result<(), TlsError> {
    match usage {
        ListenerUse::Clients => Ok(()),
        ListenerUse::InterBroker => {
            handshake(credentials, credentials, credentials, "brokers with these stores")
        }
    }
}

/// Checks that `new` may replace `old` on a running node.
pub fn check_update(old: &Credentials, new: &Credentials, usage: ListenerUse) -> Result<(), TlsError> {
    match (&old.keys, &new.keys, &new.settings.key_store) {
        (Some(old_keys), Some(new_keys), Some(store)) => {
            let (before, after): (Vec<_>, Vec<_>) =
                (old_keys.certificates().collect(), new_keys.certificates().collect());
            check_names(&before, &after, old, store.chain.as_ref().unwrap_or(&store.source))?;
        }
        (None, Some(_), _) => {
            let message =
                "Cannot add SSL keystore to an existing listener for which no keystore was configured.";
            return Err(TlsError::new(KEY_STORE_LOCATION, message));
        }
        (Some(_), None, Some(store)) => return Err(store.source.error(NO_KEY)),
        (Some(_), ..) => {
            let message = "Cannot remove the SSL keystore from an existing listener for which a keystore was configured.";
            return Err(TlsError::new(KEY_STORE_LOCATION, message));
        }
        (None, None, _) => {}
    }
    if old.settings.trust_store.is_none() && new.settings.trust_store.is_some() {
        let message =
            "Cannot add SSL truststore to an existing listener for which no truststore was configured.";
        return Err(TlsError::new(TRUST_STORE_LOCATION, message));
    }
    if usage == ListenerUse::InterBroker {
        // A certificate that has expired connects to no broker, and must not prevent its own renewal.
        if check_initial(old, usage).is_err() {
            return check_initial(new, usage);
        }
        handshake(old, new, new, "a broker with the old stores and a listener with the new ones")?;
        handshake(new, old, new, "a broker with the new stores and a listener with the old ones")?;
    }
    Ok(())
}

/// Checks that the subjects stay the same and that no alternative name is lost.
fn check_names(
    before: &[Certificate<'_>],
    after: &[Certificate<'_>],
    old: &Credentials,
    source: &Source,
) -> Result<(), TlsError> {
    let mismatch = |what: &str, show: fn(&Certificate<'_>) -> String, flag: &str| {
        let list =
            |certificates: &[Certificate<'_>]| certificates.iter().map(show).collect::<Vec<_>>().join(", ");
        let (before, after, file) = (list(before), list(after), source.name());
        let message = format!(
            "Keystore {what} not match: existing={before}, new={after} in {file}; {flag}=true permits this"
        );
        Err(TlsError::new(source.config(), message))
    };
    let subjects = |certificates: &[Certificate<'_>]| {
        let mut subjects: Vec<_> =
            certificates.iter().map(|leaf| leaf.info().subject.to_lowercase()).collect();
        subjects.sort();
        subjects.dedup();
        subjects
    };
    if !old.settings.allows_dn_changes && subjects(before) != subjects(after) {
        return mismatch("DistinguishedName does", |leaf| quoted(leaf.subject), "ssl.allow.dn.changes");
    }
    let is_covered = |old: &Certificate<'_>| {
        after.iter().any(|new| old.alt_names.iter().all(|name| new.alt_names.contains(name)))
    };
    if !old.settings.allows_san_changes && !before.iter().all(is_covered) {
        let show = |leaf: &Certificate<'_>| format!("[{}]", leaf.info().alt_names.join(", "));
        return mismatch("SubjectAltNames do", show, "ssl.allow.san.changes");
    }
    Ok(())
}

/// Runs a handshake in memory, without checking the host name or revocation. An error names the key store of `blamed`.
fn handshake(
    client: &Credentials,
    server: &Credentials,
    blamed: &Credentials,
    parties: &str,
) -> Result<(), TlsError> {
    let server = Arc::new(server.server_config(RevocationMode::Skipped)?);
    let client = Arc::new(client.client_config_for_any_host()?);
    let run = || -> Result<(), Failure> {
        let client = ClientConnection::new(client, ServerName::from(Ipv4Addr::LOCALHOST));
        let mut client = Connection::from(client.map_err(|error| explain(&error, Side::Client))?);
        let mut server =
            Connection::from(ServerConnection::new(server).map_err(|error| explain(&error, Side::Server))?);
        while client.wants_write() || server.wants_write() {
            deliver(&mut client, &mut server).map_err(|error| explain(&error, Side::Server))?;
            deliver(&mut server, &mut client).map_err(|error| explain(&error, Side::Client))?;
        }
        Ok(())
    };
    run().map_err(|failure| {
        let source = blamed.settings.key_store.as_ref().map(|store| &store.source);
        let name = source.map(Source::name).unwrap_or_default();
        let message = format!("the inter-broker handshake with {name} fails between {parties}: {failure}");
        TlsError::new(source.map_or(KEY_STORE_LOCATION, Source::config), message)
    })
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let io_error = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(io_error)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && to.read_tls(&mut rest).map_err(io_error)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}
