//! Which certificates are accepted, and what both sides report about the others.

use std::sync::Arc;

use ottla_tls::CertificateAuthority;
use ottla_tls::rustls::ClientConfig;
use rcgen::{
    CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyUsagePurpose,
    NameConstraints, date_time_ymd,
};

use crate::party::*;
use crate::peers::*;

const UNKNOWN_CA: &str = "certificate is not issued by a trusted CA";

#[test]
fn generated_certificates_serve_and_log_in() {
    let ca = CertificateAuthority::generate("Development CA").unwrap();
    let trust = [("ssl.ca.pem", ca.certificate_pem())];
    let [broker, alice] =
        [("broker", &["localhost", "127.0.0.1", "::1"][..]), ("alice", &[])].map(|(name, hosts)| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, ca.issue(name, hosts).unwrap().key_store_pem().expose()).unwrap();
            file
        });
    let server = server(&[&trust, REQUIRED, &[(KEY_STORE, broker.path().to_str().unwrap())]]);
    let client = client(&[&trust, &[(KEY_STORE, alice.path().to_str().unwrap())]]);
    for host in ["localhost", "LOCALHOST.", "127.0.0.1", "::1", "[::1]", "::1%lo"] {
        assert_eq!(connect_to(host, &client, &server).unwrap().principal().unwrap(), "CN=alice");
    }
}

#[test]
fn version_1_certificate_from_a_version_1_ca_serves_and_logs_in() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let both: Configs<'_> = &[
            (KEY_STORE, "testdata/v1.pem"),
            (TRUST_STORE, "testdata/v1-ca.pem"),
            ("ssl.enabled.protocols", protocol),
        ];
        let established = connect(&client(&[both]), &server(&[both, REQUIRED])).unwrap();
        assert_eq!(established.principal().unwrap(), "CN=localhost,O=Ottla");
    }
}

#[test]
fn version_1_certificate_with_a_changed_subject_is_rejected() {
    let mut der = chain(&text("v1.pem"))[0].to_vec();
    let organization = der.windows(5).position(|window| window == b"Ottla").unwrap();
    der[organization] = b'A';
    let server = unchecked_server(vec![der.into()], &text("v1.pem"));
    let rejected = connect(&client(&[&[(TRUST_STORE, "testdata/v1-ca.pem")]]), &server).unwrap_err();
    rejected.assert("has an invalid signature", "a signature is invalid");
}

#[test]
fn version_1_certificate_cannot_be_an_intermediate_ca() {
    let pem = ["by-v1.pem", "v1.pem", "v1-ca.pem"].map(text).concat();
    let server = unchecked_server(chain(&pem), &text("by-v1.pem"));
    let rejected = connect(&client(&[&[(TRUST_STORE, "testdata/v1-ca.pem")]]), &server).unwrap_err();
    rejected.assert(UNKNOWN_CA, "its CA is not in the client's trust store");
}

#[test]
fn peer_without_the_key_of_its_certificate_is_rejected() {
    let stolen = unchecked(chain(&text("v1.pem")), &text("client.key"));
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let trust: Configs<'_> = &[(TRUST_STORE, "testdata/v1-ca.pem"), ("ssl.enabled.protocols", protocol)];
        let server_without_key = unchecked_server(chain(&text("v1.pem")), &text("client.key"));
        connect(&client(&[trust]), &server_without_key)
            .unwrap_err()
            .assert("invalid signature", "DecryptError");
        let mut client = ClientConfig::clone(&client(&[TRUST_CA]));
        client.client_auth_cert_resolver = stolen.clone();
        let rejected = connect(&Arc::new(client), &server(&[SERVER_KEY, REQUIRED, trust])).unwrap_err();
        assert_contains(&rejected.server, "invalid signature");
    }
}

#[test]
fn self_signed_certificate_is_accepted_only_if_it_is_in_the_trust_store() {
    // keytool's is not a CA, and OpenSSL's is.
    for file in ["testdata/self-signed.jks", "testdata/ed25519.pem"] {
        let both: Configs<'_> = &[(KEY_STORE, file), STORE_PASSWORD, (TRUST_STORE, file)];
        let server = server(&[both, REQUIRED]);
        assert_eq!(connect(&client(&[both]), &server).unwrap().principal().unwrap(), "CN=localhost");
        connect(&client(&[both, TRUST_CA]), &server).unwrap_err().assert(UNKNOWN_CA, "UnknownCA");
        connect_to("other", &client(&[both]), &server)
            .unwrap_err()
            .assert("not valid for the host other", "names the host");
    }
}

#[test]
fn leaf_that_is_marked_as_a_ca_is_accepted_from_a_trusted_issuer() {
    let root = Party::root();
    let leaf = Party::new("localhost", Some(&root), |params| params.is_ca = CA);
    leaf.serve(&root).unwrap();
    leaf.log_in(&root).unwrap();
    leaf.serve(&Party::root())
        .unwrap_err()
        .assert("another CA of the same name", "another CA of the same name");
}

#[test]
fn certificate_that_is_not_a_ca_cannot_issue_others_even_if_it_is_trusted() {
    let root = Party::root();
    let without_cert_sign = |params: &mut CertificateParams| {
        params.is_ca = CA;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    };
    for alice in
        [Party::new("alice", Some(&root), |_| {}), Party::new("alice", Some(&root), without_cert_sign)]
    {
        let admin = Party::new("admin", Some(&alice), |_| {});
        alice.log_in(&alice).unwrap();
        admin
            .log_in(&root)
            .unwrap_err()
            .assert("rejected this client's", "an issuer in the chain of \"CN=admin\" is not a CA");
        assert!(admin.log_in(&alice).unwrap_err().server.is_authentication);
    }
}

#[test]
fn chain_is_accepted_out_of_order_and_with_its_root_but_not_with_a_gap() {
    let sent = |files: &[&str]| {
        let pem: String = files.iter().map(|file| text(file)).collect();
        connect(&client(&[TRUST_CA]), &unchecked_server(chain(&pem), &text("server.key")))
    };
    sent(&["server.pem", "ca.pem", "v1-ca.pem", "intermediate.pem"]).unwrap();
    sent(&["server.pem", "ca.pem"]).unwrap_err().assert(UNKNOWN_CA, "UnknownCA");
}

#[test]
fn common_name_counts_only_for_a_dns_name_and_without_dns_alt_names() {
    let root = Party::root();
    let serve = |name, names: &[&str], host| {
        let leaf = Party::new(name, Some(&root), alt_names(names));
        connect_to(host, &client(&[&root.trust()]), &server(&[&leaf.key()]))
    };
    serve("broker.example.com", &[], "broker.example.com").unwrap();
    serve("*.example.com", &["10.0.0.1"], "broker.example.com").unwrap();
    serve("other", &["*.kafka"], "broker.kafka").unwrap();
    for (name, names, host, expected) in [
        ("broker", &["other", "10.0.0.1"][..], "broker", "host broker: it names other, 10.0.0.1; add"),
        ("10.0.0.1", &[], "10.0.0.1", "host 10.0.0.1: it names CN=10.0.0.1; add"),
        ("line\nbreak", &[], "broker", "it names CN=line\\nbreak;"),
    ] {
        serve(name, names, host).unwrap_err().assert(expected, "check that it names the host");
    }
}

#[test]
fn name_constraints_apply_to_a_host_in_the_common_name() {
    let root = Party::new("root", None, |params| {
        params.is_ca = CA;
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let inside = Party::new("broker.example.com", Some(&root), |_| {});
    connect_to("broker.example.com", &client(&[&root.trust()]), &server(&[&inside.key()])).unwrap();
    let outside = Party::new("localhost", Some(&root), |_| {});
    outside.serve(&root).unwrap_err().assert("name constraints of its CA exclude", "rejected this server's");
}

#[test]
fn empty_identification_algorithm_turns_off_only_the_host_check() {
    let server = server(&[SERVER_KEY]);
    let other_ca: Configs<'_> = &[(TRUST_STORE, "testdata/v1-ca.pem")];
    for value in ["", "none"] {
        let any_host: Configs<'_> = &[("ssl.endpoint.identification.algorithm", value)];
        connect_to("other", &client(&[TRUST_CA, any_host]), &server).unwrap();
        connect_to("other", &client(&[other_ca, any_host]), &server)
            .unwrap_err()
            .assert(UNKNOWN_CA, "UnknownCA");
    }
    let https = client(&[TRUST_CA, &[("ssl.endpoint.identification.algorithm", "HTTPS")]]);
    connect_to("other", &https, &server)
        .unwrap_err()
        .assert("it names localhost, 127.0.0.1;", "BadCertificate");
    connect_to("other", &client(&[other_ca, &[("enable.ssl.certificate.verification", "false")]]), &server)
        .unwrap();
}

#[test]
fn certificate_outside_its_validity_is_rejected_with_the_date_even_if_it_is_trusted() {
    let root = Party::root();
    let expired = Party::new("localhost", Some(&root), |params| params.not_after = date_time_ymd(2001, 2, 3));
    let early = Party::new("localhost", Some(&root), |params| params.not_before = date_time_ymd(3001, 2, 3));
    for (leaf, expected) in
        [(expired, "expired at 2001-02-03T00:00:00Z"), (early, "not valid before 3001-02-03T00:00:00Z")]
    {
        for trusted in [&root, &leaf] {
            leaf.serve(trusted).unwrap_err().assert(expected, "it has expired or is not yet valid");
            leaf.log_in(trusted).unwrap_err().assert("it has expired or is not yet valid", expected);
        }
    }
}

#[test]
fn restrictions_in_extensions_are_enforced() {
    let root = Party::root();
    let for_servers = Party::new("localhost", Some(&root), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    for_servers.serve(&root).unwrap();
    for_servers
        .log_in(&root)
        .unwrap_err()
        .assert("may lack clientAuth", "extended key usage without clientAuth");
    let for_encryption = Party::new("localhost", Some(&root), |params| {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::KeyEncipherment];
    });
    for_encryption.serve(&root).unwrap_err().assert("lacks digitalSignature", "rejected this server's");
    let mut unknown = CustomExtension::from_oid_content(&[2, 999, 1], vec![5, 0]);
    unknown.set_criticality(true);
    let with_unknown =
        Party::new("localhost", Some(&root), |params| params.custom_extensions = vec![unknown]);
    with_unknown
        .serve(&root)
        .unwrap_err()
        .assert("critical extension 2.999.1, which is not supported", "rejected this server's");
}

#[test]
fn weak_algorithm_of_the_peer_is_named() {
    let weak_ca: Configs<'_> = &[(TRUST_STORE, "testdata/rsa-1024.pem")];
    let weak_key = "\"CN=localhost\" has a 1024-bit RSA key, which is not supported";
    for (trust, server, expected) in [
        (
            TRUST_CA,
            server(&[&[(KEY_STORE, "testdata/sha1.pem")]]),
            "is signed with SHA-1, which is not supported",
        ),
        (
            &[(TRUST_STORE, "testdata/pss-ca.pem")],
            server(&[&[(KEY_STORE, "testdata/pss-long-salt.pem")]]),
            "a salt as long as the hash, which is not supported",
        ),
        (weak_ca, server(&[&[(KEY_STORE, "testdata/by-rsa-1024.pem")]]), weak_key),
        (weak_ca, unchecked_server(chain(&text("rsa-1024.pem")), &text("server.key")), weak_key),
    ] {
        connect(&client(&[trust]), &server)
            .unwrap_err()
            .assert(expected, "rejected this server's certificate");
    }
}

#[test]
fn client_auth_decides_whether_a_certificate_is_needed_and_checked() {
    let anonymous = client(&[TRUST_CA]);
    let (known, unknown) =
        (client(&[TRUST_CA, CLIENT_KEY]), client(&[TRUST_CA, &[(KEY_STORE, "testdata/v1.pem")]]));
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let [none, requested, required] = ["none", "requested", "REQUIRED"].map(|mode| {
            server(&[SERVER_KEY, TRUST_CA, &[("ssl.client.auth", mode), ("ssl.enabled.protocols", protocol)]])
        });
        assert_eq!(connect(&known, &none).unwrap().principal(), None);
        assert_eq!(connect(&anonymous, &requested).unwrap().principal(), None);
        let rejected = connect(&anonymous, &required).unwrap_err();
        rejected.assert(
            "the server requires a client certificate",
            "sent no certificate, but ssl.client.auth is required",
        );
        for server in [requested, required] {
            assert_eq!(connect(&known, &server).unwrap().principal().unwrap(), "CN=client,O=Ottla");
            connect(&unknown, &server)
                .unwrap_err()
                .assert("its CA is not in the server's trust store", UNKNOWN_CA);
        }
    }
}
