//! Configs that are accepted or rejected before any file is read.

use std::cell::RefCell;

use ottla_tls::{KAFKA_CONFIGS, LIBRDKAFKA_CONFIGS, RECONFIGURABLE_CONFIGS, TlsSettings};

use crate::peers::*;

#[test]
fn kafkas_defaults_and_empty_values_are_the_same_as_no_config() {
    let defaults = parse(&[&[
        ("ssl.keystore.type", "JKS"),
        ("ssl.truststore.type", "pkcs12"),
        ("ssl.enabled.protocols", "TLSv1.2, TLSv1.3"),
        ("ssl.cipher.suites", ""),
        ("ssl.client.auth", "none "),
        ("ssl.endpoint.identification.algorithm", "https"),
        ("ssl.keymanager.algorithm", "SunX509"),
        ("ssl.trustmanager.algorithm", "PKIX"),
        ("ssl.secure.random.implementation", "SHA1PRNG"),
        ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
        ("ssl.truststore.password", ""),
        ("ssl.ca.location", "probe"),
    ]]);
    assert_eq!(defaults.unwrap(), parse(&[]).unwrap());
}

#[test]
fn config_that_cannot_be_honoured_is_rejected_by_name() {
    for (config, value, expected) in [
        ("ssl.engine.factory.class", "com.example.Factory", "needs Java code"),
        ("ssl.provider", "BCJSSE", "needs Java code"),
        ("security.providers", "com.example.Creator", "needs Java code"),
        ("ssl.trustmanager.algorithm", "Spiffe", "needs Java code"),
        ("ssl.keystore.type", "PKCS11", "use one of JKS, PKCS12, PEM"),
        ("ssl.client.auth", "true", "use one of none, requested, required"),
        ("ssl.endpoint.identification.algorithm", "off", "\"off\" is not supported"),
        ("enable.ssl.certificate.verification", "no", "use one of true, false"),
        ("ssl.protocol", "DTLS", "only TLSv1.2 and TLSv1.3"),
        ("ssl.enabled.protocols", "TLSv1.1,TLSv1", "only TLSv1.2 and TLSv1.3"),
        ("ssl.enabled.protocols", "TLSv1.2,TLS1.3", "\"TLS1.3\" is not supported"),
        (
            "ssl.cipher.suites",
            "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
            "CBC, DHE and static RSA suites are not",
        ),
    ] {
        let error = parse(&[&[(config, value)]]).unwrap_err();
        assert_eq!(error.config, config);
        assert_contains(&error, expected);
    }
}

#[test]
fn incomplete_or_conflicting_stores_are_rejected() {
    for (configs, expected) in [
        (
            &["ssl.keystore.key"][..],
            "ssl.keystore.certificate.chain: must be set, because ssl.keystore.key is",
        ),
        (&["ssl.keystore.certificate.chain"], "ssl.keystore.key: must be set"),
        (&["ssl.key.pem"], "ssl.certificate.location: must be set"),
        (&["ssl.certificate.pem"], "ssl.key.location: must be set"),
        (&["ssl.keystore.password"], "ssl.keystore.location: must be set"),
        (&["ssl.truststore.password"], "ssl.truststore.location: must be set"),
        (&[KEY_STORE, "ssl.keystore.key"], "cannot be set together with ssl.keystore.key"),
        (&[KEY_STORE, "ssl.certificate.pem"], "cannot be set together with ssl.certificate.pem"),
        (&[TRUST_STORE, "ssl.ca.location"], "cannot be set together with ssl.ca.location"),
    ] {
        let configs: Vec<_> = configs.iter().map(|&config| (config, "x")).collect();
        assert_contains(&parse(&[&configs]).unwrap_err(), expected);
    }
    assert_contains(
        &try_server(&[TRUST_CA]).unwrap_err(),
        "ssl.keystore.location: must be set for a TLS listener",
    );
}

#[test]
fn secrets_appear_neither_in_debug_output_nor_in_errors() {
    let (key, chain) = (text("client-pbes2-aes256.key"), text("client.pem"));
    let inline =
        try_server(&[&[("ssl.key.pem", &key), ("ssl.certificate.pem", &chain), KEY_PASSWORD]]).unwrap();
    let misplaced = parse(&[&[("ssl.key.location", &key)]]).unwrap_err();
    let shown = format!("{inline:?} {:?} {misplaced}", try_server(&[SERVER_KEY]).unwrap());
    for secret in ["store-secret", "key-secret", key.lines().nth(1).unwrap()] {
        assert!(!shown.contains(secret), "{secret}");
    }
}

#[test]
fn published_lists_have_every_config_that_is_looked_up() {
    let looked_up = RefCell::new(Vec::new());
    let record = |name: &str| {
        looked_up.borrow_mut().push(name.to_owned());
        None
    };
    TlsSettings::parse(&record).unwrap();
    for name in looked_up.take() {
        assert!(KAFKA_CONFIGS.contains(&&*name) || LIBRDKAFKA_CONFIGS.contains(&&*name), "{name}");
    }
    let is_about_a_store = |name: &&str| name.contains("store.") || *name == "ssl.key.password";
    assert_eq!(
        RECONFIGURABLE_CONFIGS,
        KAFKA_CONFIGS.iter().copied().filter(is_about_a_store).collect::<Vec<_>>()
    );
}
