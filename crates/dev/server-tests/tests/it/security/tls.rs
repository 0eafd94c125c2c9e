//! TLS handshakes, and the principal of a certificate.

use super::*;

#[tokio::test]
async fn client_auth_decides_whether_a_certificate_is_needed_and_names_the_principal() {
    let (authority, other) = (Authority::new(), Authority::new());
    let trust = authority.trust();
    let clients = [trust.clone(), authority.identity("alice") + &trust, other.identity("mallory") + &trust];
    for (client_auth, expected) in [
        ("none", [Some("User:ANONYMOUS"); 3]),
        ("requested", [Some("User:ANONYMOUS"), Some("User:CN=alice"), None]),
        ("required", [None, Some("User:CN=alice"), None]),
    ] {
        let extra = format!("{}{trust}ssl.client.auth={client_auth}\n", authority.identity("node"));
        let secured = Secured::start("SSL", &extra).await;
        for (client, expected) in clients.iter().zip(expected) {
            assert_eq!(
                secured.principal_of(client).await.ok().as_deref(),
                expected,
                "{client_auth}: {client}"
            );
        }
        secured.node.running.stop().await;
    }
}

#[tokio::test]
async fn certificate_that_no_mapping_rule_matches_is_rejected_instead_of_anonymous() {
    let (log, authority) = (Log::capture(), Authority::new());
    let extra =
        "ssl.client.auth=requested\nlistener.name.secure.ssl.principal.mapping.rules=RULE:^CN=(a.*)$/$1/U\n";
    let secured = Secured::start("SSL", &(authority.identity("node") + &authority.trust() + extra)).await;
    let of = |name| authority.identity(name) + &authority.trust();
    assert_eq!(secured.principal_of(&of("alice")).await.unwrap(), "User:ALICE");
    assert!(secured.principal_of(&of("bob")).await.is_err());
    assert_eq!(log.count("CN=bob"), 1, "{}", log.text());
    secured.node.running.stop().await;
}

#[tokio::test]
async fn listener_without_a_trust_store_uses_the_one_of_kafka_opts() {
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../engines/tls/testdata");
    let options = format!(
        "-Djavax.net.ssl.trustStore={stores}/truststore.p12 -Djavax.net.ssl.trustStorePassword=store-secret"
    );
    let key_store =
        |file| format!("ssl.keystore.location={stores}/{file}\nssl.keystore.password=store-secret\n");
    let extra = key_store("server.jks") + "ssl.key.password=key-secret\nssl.client.auth=required\n";
    let secured = Secured::start_with(&options, "SSL", &extra).await;
    let client = key_store("client.p12")
        + &format!("ssl.truststore.type=PEM\nssl.truststore.location={stores}/ca.pem");
    assert_eq!(secured.principal_of(&client).await.unwrap(), "User:CN=client,O=Ottla");
    secured.node.running.stop().await;
}

#[tokio::test]
async fn sasl_ssl_listener_requires_a_certificate_only_with_its_prefix_and_uses_the_sasl_principal() {
    let authority = Authority::new();
    let without = authority.trust() + &login("PLAIN", "bob", "bob-secret");
    let with = authority.identity("alice") + &without;
    for (prefix, is_required) in [("", false), ("listener.name.secure.", true)] {
        let stores = authority.identity("node") + &authority.trust();
        let secured = Secured::start(
            "SASL_SSL",
            &format!("{stores}{}{prefix}ssl.client.auth=required\n", sasl_configs()),
        )
        .await;
        assert_eq!(secured.principal_of(&with).await.unwrap(), "User:bob");
        assert_eq!(secured.principal_of(&without).await.is_err(), is_required);
        secured.node.running.stop().await;
    }
}

#[tokio::test]
async fn wrong_protocol_and_bad_certificate_are_logged_once_and_a_health_check_is_not() {
    let (log, _clock, authority) = (Log::capture(), ManualClock::install(), Authority::new());
    let extra = authority.identity("node") + &authority.trust() + "ssl.client.auth=required\n";
    let secured = Secured::start("SSL", &extra).await;
    drop(secured.client().await);
    for _ in 0..2 {
        assert!(secured.principal_of("").await.is_err());
        assert!(secured.principal_of(&authority.trust()).await.unwrap_err().is_authentication());
    }
    log.expect("certificate").await;
    assert_eq!(log.count("plaintext request to a TLS listener"), 1, "{}", log.text());
    assert_eq!(log.count("authentication failed"), 2, "{}", log.text());
    secured.node.running.stop().await;

    let secured = Secured::start("SASL_PLAINTEXT", &sasl_configs()).await;
    assert!(secured.principal_of(&authority.trust()).await.is_err());
    assert_eq!(log.count("TLS handshake on a listener without TLS"), 1, "{}", log.text());
    secured.node.running.stop().await;
}
