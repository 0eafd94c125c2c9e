//! Key stores and trust stores in each format, and the errors of unusable ones.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_tls::inspect_store;

use crate::peers::*;

const FULL_CHAIN: [&str; 3] = ["CN=localhost", "CN=Test Intermediate CA", "CN=Test Root CA"];

#[track_caller]
fn assert_logs_in(client_key: Configs<'_>) {
    let established = connect(&client(&[TRUST_CA, client_key]), &server(&[SERVER_KEY, TRUST_CA, REQUIRED]));
    assert_eq!(established.unwrap().principal().unwrap(), "CN=client,O=Ottla");
}

#[track_caller]
fn assert_sends_full_chain(server_key: &[Configs<'_>]) {
    assert_eq!(connect(&client(&[TRUST_CA]), &server(server_key)).unwrap().server_chain(), FULL_CHAIN);
}

#[track_caller]
fn assert_error(configs: &[Configs<'_>], expected: &str) {
    assert_contains(&try_client(&[&[TRUST_CA], configs].concat()).unwrap_err(), expected);
}

#[test]
fn store_format_is_detected_whatever_the_configured_type() {
    assert_sends_full_chain(&[SERVER_KEY, &[("ssl.keystore.type", "PKCS12")]]);
    for file in ["testdata/server.p12", "testdata/openssl.p12"] {
        assert_sends_full_chain(&[&[(KEY_STORE, file), STORE_PASSWORD, ("ssl.keystore.type", "JKS")]]);
    }
}

#[test]
fn key_stores_with_old_and_new_encryption_log_in() {
    for file in ["client.jks", "client.p12", "openssl-legacy.p12", "openssl-unencrypted.p12"] {
        assert_logs_in(&[(KEY_STORE, &format!("testdata/{file}")), STORE_PASSWORD]);
    }
    assert_logs_in(&[(KEY_STORE, "testdata/empty-password.p12")]);
    assert_logs_in(&[(KEY_STORE, "testdata/unicode-password.p12"), ("ssl.keystore.password", "pässwörd")]);
}

#[test]
fn pkcs12_in_ber_logs_in() {
    assert_logs_in(&[(KEY_STORE, "testdata/nss.p12"), STORE_PASSWORD]);
}

#[test]
fn entry_is_chosen_by_purpose_among_several() {
    let several: Configs<'_> = &[(KEY_STORE, "testdata/several.p12"), STORE_PASSWORD];
    let established =
        connect(&client(&[several, TRUST_CA]), &server(&[several, TRUST_CA, REQUIRED])).unwrap();
    assert_eq!(established.server_chain(), FULL_CHAIN);
    assert_eq!(established.principal().unwrap(), "CN=client,O=Ottla");
}

#[test]
fn pem_keys_in_each_encoding_log_in_from_files_and_from_one_line() {
    let encrypted =
        ["sec1-aes256", "pbes2-aes256", "pbes2-aes128-sha512", "pbes2-3des-sha1", "pbe-sha1-3des"];
    for kind in encrypted.into_iter().chain(["pbe-sha1-rc2", "pbe-md5-des", "sec1"]) {
        let (file, chain) =
            (format!("client-{kind}.key"), ("ssl.certificate.location", "testdata/client.pem"));
        let location = ("ssl.key.location", &*format!("testdata/{file}"));
        assert_logs_in(&[location, chain, KEY_PASSWORD]);
        assert_logs_in(&[("ssl.key.pem", &text(&file).replace('\n', " ")), chain, KEY_PASSWORD]);
        if kind != "sec1" {
            let wrong = format!("ssl.key.password: wrong password for the private key in testdata/{file}");
            assert_error(&[&[location, chain, ("ssl.key.password", "wrong")]], &wrong);
            assert_error(&[&[location, chain]], "ssl.key.password: is not set, but the private key in");
        }
    }
}

#[test]
fn inline_chain_is_sent_completely_whatever_became_of_its_line_breaks() {
    let chain = ["server.pem", "intermediate.pem", "ca.pem"].map(text).concat();
    for line_break in ["\n", "\r\n", " ", "", "\\n"] {
        assert_sends_full_chain(&[&[
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &text("server.key").replace('\n', line_break)),
            ("ssl.keystore.certificate.chain", &chain.replace('\n', line_break)),
        ]]);
    }
}

#[test]
fn pem_file_may_have_any_order_and_text_between_its_blocks() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for key in ["server.key", "server-pkcs1.key", "server-pkcs1-3des.key"] {
        let blocks = ["ca.pem", key, "intermediate.pem", "server.pem", "ca.pem"].map(text);
        fs::write(&file, format!("\u{feff}{}", blocks.join("Bag Attributes\n    friendlyName: a-b\n")))
            .unwrap();
        assert_sends_full_chain(&[&[(KEY_STORE, file.path().to_str().unwrap()), KEY_PASSWORD]]);
    }
}

#[test]
fn trust_stores_in_each_format_verify_the_server() {
    let password = ("ssl.truststore.password", "store-secret");
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("0a1b2c3d.0"), text("ca.pem")).unwrap();
    let der = tempfile::NamedTempFile::new().unwrap();
    let base64: String = text("ca.pem").lines().filter(|line| !line.starts_with('-')).collect();
    fs::write(&der, BASE64_STANDARD.decode(base64).unwrap()).unwrap();
    let one_line = [text("v1-ca.pem"), text("ca.pem"), text("client.pem")].concat().replace('\n', " ");
    let server = server(&[SERVER_KEY]);
    for trust in [
        &[(TRUST_STORE, "testdata/truststore.jks"), password][..],
        &[(TRUST_STORE, "testdata/truststore.jks")],
        &[(TRUST_STORE, "testdata/truststore.p12"), password],
        &[(TRUST_STORE, "testdata/openssl-truststore.p12"), password],
        &[(TRUST_STORE, der.path().to_str().unwrap())],
        &[("ssl.truststore.certificates", &one_line), ("ssl.truststore.type", "PEM")],
        &[("ssl.ca.pem", &one_line)],
        &[("ssl.ca.location", "testdata/ca.pem")],
        &[("ssl.ca.location", directory.path().to_str().unwrap())],
    ] {
        connect(&client(&[trust]), &server).unwrap();
    }
}

#[test]
fn key_store_used_as_trust_store_does_not_trust_the_cas_of_its_chain() {
    for file in ["testdata/client.jks", "testdata/client.p12"] {
        let client = client(&[&[(TRUST_STORE, file), ("ssl.truststore.password", "store-secret")]]);
        connect(&client, &server(&[SERVER_KEY]))
            .unwrap_err()
            .assert("not issued by a trusted CA", "UnknownCA");
    }
}

#[test]
fn wrong_or_missing_password_names_its_config_and_the_file() {
    for file in ["testdata/client.jks", "testdata/client.p12", "testdata/openssl-unencrypted.p12"] {
        let wrong = format!("wrong password for {file}");
        assert_error(
            &[&[(KEY_STORE, file), ("ssl.keystore.password", "x")]],
            &format!("ssl.keystore.password: {wrong}"),
        );
        assert_error(
            &[&[(KEY_STORE, file)]],
            &format!("ssl.keystore.password: is not set, but {file} needs"),
        );
        let trust = [(TRUST_STORE, file), ("ssl.truststore.password", "x")];
        assert_error(&[&trust], &format!("ssl.truststore.password: {wrong}"));
    }
    let the_key = "the private key \"server\" in testdata/server.jks";
    assert_error(
        &[SERVER_KEY, &[("ssl.key.password", "x")]],
        &format!("ssl.key.password: wrong password for {the_key}"),
    );
    assert_error(&[&SERVER_KEY[..2]], &format!("ssl.key.password: is not set, but {the_key} has a password"));
}

#[test]
fn encrypted_trust_store_without_password_fails_only_where_it_is_needed() {
    let locked: Configs<'_> = &[(TRUST_STORE, "testdata/truststore.p12")];
    let expected = "ssl.truststore.password: is not set, but testdata/truststore.p12 needs a password";
    assert_error(&[locked], expected);
    assert_contains(&try_server(&[SERVER_KEY, locked, REQUIRED]).unwrap_err(), expected);
    assert_sends_full_chain(&[SERVER_KEY, locked]);
}

#[test]
fn key_that_does_not_match_its_certificate_is_rejected() {
    assert_error(
        &[&[
            ("ssl.keystore.key", &text("client.key")),
            ("ssl.keystore.certificate.chain", &text("server.pem")),
        ]],
        "ssl.keystore.certificate.chain: the private key in ssl.keystore.key does not match the certificate \"CN=localhost\"",
    );
}

#[test]
fn unusable_store_is_named_with_the_cause() {
    for (file, expected) in [
        ("missing.jks", "ssl.keystore.location: testdata/missing.jks cannot be read: No such file"),
        ("", "testdata/ cannot be read: Is a directory"),
        ("names.tsv", "testdata/names.tsv is not in JKS, PKCS12 or PEM format"),
        ("ca.pem", "testdata/ca.pem contains no private key"),
        ("client.key", "testdata/client.key contains no certificate for the private key"),
        ("client-scrypt.key", "uses a key derivation other than PBKDF2, which is not supported"),
        ("dsa.p12", "has a DSA key, which is not supported"),
        ("rsa-1024.pem", "has a 1024-bit RSA key, which is not supported"),
    ] {
        assert_error(&[&[(KEY_STORE, &format!("testdata/{file}")), STORE_PASSWORD]], expected);
    }
    assert_error(
        &[&[(TRUST_STORE, "testdata/client.key")]],
        "testdata/client.key contains no trusted certificate",
    );
    let large = tempfile::NamedTempFile::new().unwrap();
    large.as_file().set_len((16 << 20) + 1).unwrap();
    assert_error(&[&[(TRUST_STORE, large.path().to_str().unwrap())]], "is larger than 16 MiB");
}

#[test]
fn truncated_store_is_reported_as_such_and_not_as_a_wrong_password() {
    for file in ["server.jks", "server.p12", "nss.p12", "ca.pem"] {
        let bytes = fs::read(format!("testdata/{file}")).unwrap();
        for length in (12..bytes.len() - 26).step_by(7) {
            let result = inspect_store(&bytes[..length], Some("store-secret"), "key-secret", u32::MAX);
            assert_eq!(result.unwrap_err(), "is truncated or corrupt", "{length} bytes of {file}");
        }
    }
}

#[test]
fn iterations_are_limited_over_the_whole_store() {
    // 2048 iterations each for the MAC, the certificates and the key.
    let bytes = fs::read("testdata/openssl.p12").unwrap();
    let inspect =
        |iterations_max| inspect_store(&bytes, Some("store-secret"), "store-secret", iterations_max);
    assert_eq!(inspect(6144).unwrap().keys, 1);
    assert_eq!(inspect(6143).unwrap_err(), "has more than 6143 iterations of password hashing");
}

#[test]
fn any_changed_byte_of_a_jks_store_is_detected() {
    let original = fs::read("testdata/self-signed.jks").unwrap();
    let inspect = |bytes: &[u8]| inspect_store(bytes, Some("store-secret"), "store-secret", 0);
    assert_eq!(inspect(&original).unwrap().keys, 1);
    for (index, mask) in (0..original.len()).flat_map(|index| [(index, 0x01), (index, 0x80), (index, 0xff)]) {
        let mut changed = original.clone();
        changed[index] ^= mask;
        assert!(inspect(&changed).is_err(), "byte {index}");
    }
}

#[test]
fn client_whose_java_key_store_has_no_key_presents_no_certificate() {
    for file in ["testdata/truststore.jks", "testdata/truststore.p12"] {
        let keyless: Configs<'_> = &[(KEY_STORE, file), STORE_PASSWORD];
        let client = client(&[TRUST_CA, keyless]);
        let requested = server(&[SERVER_KEY, TRUST_CA, &[("ssl.client.auth", "requested")]]);
        assert_eq!(connect(&client, &requested).unwrap().principal(), None);
        let rejected = connect(&client, &server(&[SERVER_KEY, TRUST_CA, REQUIRED])).unwrap_err();
        rejected.assert("requires a client certificate", "sent no certificate");
        assert_contains(&try_server(&[keyless]).unwrap_err(), "contains no private key");
    }
    assert_contains(
        &try_client(&[TRUST_CA, &[(KEY_STORE, "testdata/ca.pem")]]).unwrap_err(),
        "contains no private key",
    );
}
