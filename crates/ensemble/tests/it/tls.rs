//! TLS on the client port and between members.

use std::fs;
use std::path::Path;

use ottla_tls::rustls::StreamOwned;
use ottla_tls::{CertificateAuthority, ClientTls, TlsSettings};

use crate::client::{Client, Session, create, tcp};
use crate::servers::{Port, Servers};

/// Writes a key store for `host` and a trust store. Returns the configs that name them.
fn stores(authority: &CertificateAuthority, directory: &Path, prefix: &str, host: &str) -> String {
    let (keys, trusted) = (directory.join(format!("{host}.pem")), directory.join("ca.pem"));
    fs::write(&keys, authority.issue("server", &[host]).unwrap().key_store_pem().expose()).unwrap();
    fs::write(&trusted, authority.certificate_pem()).unwrap();
    format!(
        "{prefix}keyStore.location={}\n{prefix}trustStore.location={}\n",
        keys.display(),
        trusted.display()
    )
}

#[test]
fn secure_port_serves_only_clients_with_a_trusted_certificate() {
    let (authority, directory) =
        (CertificateAuthority::generate("ca").unwrap(), tempfile::tempdir().unwrap());
    let held = Port::hold();
    let (port, stores) = (held.number(), stores(&authority, directory.path(), "ssl.", "127.0.0.1"));
    let _servers = Servers::start(
        1,
        0,
        &format!("secureClientPortAddress=127.0.0.1\nsecureClientPort={port}\n{stores}"),
    );
    let connect = |has_key: bool| {
        let file = |name: &str| Some(directory.path().join(name).display().to_string());
        let settings = TlsSettings::parse(&|name| match name {
            "ssl.truststore.location" => file("ca.pem"),
            "ssl.keystore.location" if has_key => file("127.0.0.1.pem"),
            _ => None,
        });
        let tls = ClientTls::load(settings.unwrap()).unwrap().connect("127.0.0.1").unwrap();
        Client::handshake(StreamOwned::new(tls, tcp(port)), &Session::new(10_000))
    };
    assert_eq!(connect(true).unwrap().call(&[create("/a", 0)]), ["/a"]);
    assert!(connect(false).is_none());
}

#[test]
fn members_replicate_over_tls_and_reject_a_certificate_for_another_host() {
    let (authority, directory) =
        (CertificateAuthority::generate("ca").unwrap(), tempfile::tempdir().unwrap());
    let stores = |host| stores(&authority, directory.path(), "ssl.quorum.", host);
    let mut servers = Servers::configure(4, 1, &format!("sslQuorum=true\n{}", stores("127.0.0.1")));
    let observer = servers.data(4).join("zoo.cfg");
    fs::write(&observer, fs::read_to_string(&observer).unwrap() + &stores("elsewhere.invalid")).unwrap();
    servers.try_launch(4).unwrap();
    servers.launch(&[1, 2, 3]);
    let follower = servers.with_mode("follower");
    for path in ["/a", "/b", "/c"] {
        assert_eq!(Client::connect(servers.port(follower)).call(&[create(path, 0)]), [path]);
    }
    // A leader change takes long enough for the observer to have tried every voter.
    servers.stop(servers.with_mode("leader"));
    servers.with_mode("leader");
    assert_eq!(servers.mode(4), None);
    servers.stop(4);
    fs::write(&observer, fs::read_to_string(&observer).unwrap() + &stores("127.0.0.1")).unwrap();
    servers.launch(&[4]);
    assert_eq!(servers.with_mode("observer"), 4);
}
