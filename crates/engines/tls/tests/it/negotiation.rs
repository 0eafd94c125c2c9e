//! The choice of protocol version, cipher suite and key exchange, and peers that have none in common.

use std::io;
use std::sync::Arc;

use ottla_tls::rustls::crypto::CryptoProvider;
use ottla_tls::rustls::crypto::aws_lc_rs::default_provider;
use ottla_tls::rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519};
use ottla_tls::rustls::pki_types::CertificateDer;
use ottla_tls::rustls::pki_types::pem::PemObject;
use ottla_tls::rustls::{
    AlertDescription, CipherSuite, ClientConfig, Error, HandshakeKind, RootCertStore, ServerConnection,
};
use ottla_tls::{Side, explain, explain_io};

use crate::peers::*;

const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

fn negotiate(at_client: Configs<'_>, at_server: Configs<'_>) -> Result<CipherSuite, Rejected> {
    let established = connect(&client(&[TRUST_CA, at_client]), &server(&[SERVER_KEY, at_server]))?;
    Ok(established.client.negotiated_cipher_suite().unwrap().suite())
}

fn receive_at_server(bytes: &[u8]) -> ottla_tls::Failure {
    receive(&mut ServerConnection::new(server(&[SERVER_KEY])).unwrap().into(), bytes, Side::Server).unwrap()
}

#[test]
fn server_chooses_the_fastest_suite_unless_it_has_a_list() {
    let slow_first =
        [(SUITES, "TLS_CHACHA20_POLY1305_SHA256, TLS_AES_256_GCM_SHA384, TLS_AES_128_GCM_SHA256")];
    assert_eq!(negotiate(&slow_first, &[]).unwrap(), CipherSuite::TLS13_AES_128_GCM_SHA256);
    assert_eq!(negotiate(&[], &slow_first).unwrap(), CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);
}

#[test]
fn either_side_can_be_limited_to_tls_1_2() {
    let expected = CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256;
    for limit in [
        (PROTOCOLS, "TLSv1.2,TLSv1.1,TLSv1"),
        (SUITES, "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
    ] {
        assert_eq!(negotiate(&[limit], &[]).unwrap(), expected);
        assert_eq!(negotiate(&[], &[limit]).unwrap(), expected);
    }
}

#[test]
fn ssl_protocol_limits_a_client_but_not_a_server() {
    let limit = [("ssl.protocol", "TLSv1.2")];
    assert_eq!(negotiate(&limit, &[]).unwrap(), CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256);
    assert_eq!(negotiate(&[], &limit).unwrap(), CipherSuite::TLS13_AES_128_GCM_SHA256);
    assert_contains(
        &try_client(&[TRUST_CA, &limit, &[(PROTOCOLS, "TLSv1.3")]]).unwrap_err(),
        "TLSv1.2 is excluded",
    );
    assert_contains(
        &try_client(&[TRUST_CA, &[("ssl.protocol", "TLSv1.1")]]).unwrap_err(),
        "is not supported",
    );
}

#[test]
fn both_sides_name_the_config_if_they_have_nothing_in_common() {
    let (old, new) = ([(PROTOCOLS, "TLSv1.2")], [(PROTOCOLS, "TLSv1.3")]);
    negotiate(&old, &new).unwrap_err().assert("no TLS version in common", "no TLS version in common");
    negotiate(&new, &old).unwrap_err().assert("no TLS version in common", "no TLS version in common");
    let rejected = negotiate(&[(SUITES, "TLS_AES_128_GCM_SHA256")], &[(SUITES, "TLS_AES_256_GCM_SHA384")]);
    rejected.unwrap_err().assert("check ssl.cipher.suites", "no cipher suite in common");
}

#[test]
fn server_uses_the_first_curve_of_the_client_without_another_round_trip() {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file("testdata/ca.pem").unwrap()).unwrap();
    let server = server(&[SERVER_KEY]);
    for kx_groups in [vec![X25519, SECP256R1, SECP384R1], vec![SECP384R1, X25519], vec![SECP256R1, SECP384R1]]
    {
        let first = kx_groups[0].name();
        let builder =
            ClientConfig::builder_with_provider(Arc::new(CryptoProvider { kx_groups, ..default_provider() }));
        let client =
            builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots.clone());
        let established = connect(&Arc::new(client.with_no_client_auth()), &server).unwrap();
        assert_eq!(established.server.negotiated_key_exchange_group().unwrap().name(), first);
        assert_eq!(established.server.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[test]
fn plaintext_request_is_reported_as_not_tls() {
    let failure = receive_at_server(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff");
    assert_contains(&failure, "the client does not speak TLS; check that the client's security.protocol");
}

#[test]
fn tls_1_1_hello_is_reported_as_an_unsupported_version() {
    let hello =
        [&b"\x16\x03\x01\x00\x2d\x01\x00\x00\x29\x03\x02"[..], &[7; 32], b"\x00\x00\x02\xc0\x13\x01\x00"]
            .concat();
    assert_contains(&receive_at_server(&hello), "no TLS version in common");
}

#[test]
fn transient_errors_are_not_authentication_failures() {
    for error in [Error::DecryptError, Error::AlertReceived(AlertDescription::InternalError)] {
        assert!(!explain(&error, Side::Client).is_authentication);
    }
    assert_eq!(explain_io(&io::ErrorKind::UnexpectedEof.into(), Side::Client), None);
    let wrapped =
        io::Error::new(io::ErrorKind::InvalidData, Error::AlertReceived(AlertDescription::UnknownCA));
    assert!(explain_io(&wrapped, Side::Client).unwrap().is_authentication);
}
