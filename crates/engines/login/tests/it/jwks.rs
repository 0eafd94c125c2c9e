//! A listener's OAUTHBEARER: the choice of validator, and the keys from a file or a URL.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use ottla_login::{ClientLogin, OAuthToken, Phase, ServerLogin, ServerStep, SystemProperties};
use tempfile::TempDir;

use crate::exchange::{OAUTH, Store, assert_error, client, exchange, log_in, now, server};
use crate::provider::{Key, Provider, STORES, allow, validating_configs, validating_listener};

pub async fn present(token: String, listener: &ServerLogin) -> Result<String, String> {
    let provider = move || Ok(OAuthToken::new(&token, SystemTime::now() + Duration::from_secs(3600)));
    let client = ClientLogin::for_client(&|_| None, &SystemProperties::default(), Some(Arc::new(provider)));
    log_in(&client.unwrap(), listener).await
}

fn unsigned(user: &str) -> ClientLogin {
    let jaas = format!("{OAUTH} unsecuredLoginStringClaim_sub={user} unsecuredLoginExtension_trace=x;");
    client(&format!("sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={jaas}"), "").unwrap()
}

#[tokio::test]
async fn listener_without_a_handler_class_accepts_only_unsigned_tokens() {
    let listener =
        server(&format!("sasl.enabled.mechanisms=OAUTHBEARER\noauthbearer.sasl.jaas.config={OAUTH};"), "");
    let listener = listener.unwrap();
    let identity = exchange(&unsigned("ann"), &listener, &Store::default()).await.unwrap();
    assert_eq!((&*identity.user, &identity.token_id), ("ann", &None));
    assert!((1..=3_600_000).contains(&(identity.expiry.unwrap() - now())), "{identity:?}");

    let librdkafka = "sasl.mechanisms=OAUTHBEARER\nenable.sasl.oauthbearer.unsecure.jwt=true
                      sasl.oauthbearer.config=principal=bob scope=a,b lifeSeconds=600 extension_trace=x";
    assert_eq!(log_in(&client(librdkafka, "").unwrap(), &listener).await.unwrap(), "bob");
    assert_error(present(Key::new("a").token("ann"), &listener).await, "the token is signed, but");
}

#[tokio::test]
async fn listener_with_the_validator_accepts_only_signed_tokens() {
    let key = Key::new("a");
    let provider = Provider::http(&[(200, &key.jwks())]);
    let old_name = "oauthbearer.sasl.server.callback.handler.class=\
                    org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler";
    for more in ["", old_name] {
        let listener = validating_listener(&provider.url, more).unwrap();
        assert_eq!(present(key.token("ann"), &listener).await.unwrap(), "ann");
        let expected = r#"{"status":"invalid_token"} | the token is not signed"#;
        assert_error(log_in(&unsigned("ann"), &listener).await, expected);
        assert_error(present(Key::new("a").token("ann"), &listener).await, "signature is wrong");
    }
    assert_eq!(provider.requests().len(), 2);
}

#[tokio::test]
async fn valid_token_after_the_error_message_does_not_rescue_the_login() {
    let key = Key::new("a");
    let listener = validating_listener(&Provider::http(&[(200, &key.jwks())]).url, "").unwrap();
    let mut login = listener.start("OAUTHBEARER", Phase::Authentication).unwrap();
    let message = |token: &str| format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes();
    let step = login.step(&message("junk"), &Store::default(), now()).await;
    assert_eq!(step, ServerStep::Challenge(br#"{"status":"invalid_token"}"#.to_vec()));
    assert_eq!(login.pending_failure(), Some("the token is not a JWT"));
    let step = login.step(&message(&key.token("ann")), &Store::default(), now()).await;
    assert!(matches!(step, ServerStep::Failure { .. }), "{step:?}");
}

#[test]
fn validator_that_cannot_be_honoured_stops_the_start() {
    let provider = Provider::http(&[(200, &Key::new("a").jwks())]);
    let handler = "sasl.server.callback.handler.class";
    for (more, expected) in [
        (
            format!("oauthbearer.{handler}=io.strimzi.Validator").as_str(),
            "the Java class io.strimzi.Validator",
        ),
        (
            &format!("oauthbearer.{handler}=\n{handler}=Any"),
            "set listener.name.external.oauthbearer.sasl.server",
        ),
        ("oauthbearer.sasl.oauthbearer.jwks.endpoint.url=", "jwks.endpoint.url: not set"),
        ("sasl.oauthbearer.expected.audience=,", "sasl.oauthbearer.allow.unverified.audience=true"),
        ("sasl.oauthbearer.expected.issuer=", "sasl.oauthbearer.allow.unverified.issuer=true"),
        ("sasl.oauthbearer.clock.skew.seconds=soon", "\"soon\" is not a number"),
        (
            "sasl.oauthbearer.jwt.validator.class=org.apache.kafka.common.security.oauthbearer.ClientJwtValidator",
            "jwt.validator.class: Ottla cannot run",
        ),
    ] {
        assert_error(validating_listener(&provider.url, more), expected);
    }
    for options in [String::new(), allow(&format!("{}/longer", provider.url))] {
        let expected = "is not allowed; add it to -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls";
        assert_error(server(&validating_configs(&provider.url), &options), expected);
    }
    assert_eq!(provider.requests(), [""; 0]);
    let waived = "sasl.oauthbearer.expected.issuer=\nsasl.oauthbearer.allow.unverified.issuer=true";
    validating_listener(&provider.url, waived).unwrap();
}

#[test]
fn keys_that_cannot_be_loaded_stop_the_start() {
    let large = " ".repeat((1 << 20) + 1);
    for (response, expected) in [
        ((404, "hunter2"), "/path responded with HTTP status 404"),
        ((200, "<html>"), "/path: invalid JSON"),
        ((200, r#"{"issuer": "idp"}"#), "not a JWKS"),
        ((200, &large), "larger than 1048576 bytes"),
    ] {
        let provider = Provider::http(&[response]);
        assert_error(validating_listener(&format!("{}?key=hunter2", provider.url), ""), expected);
    }
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://user:hunter2@{}/", silent.local_addr().unwrap());
    assert_error(validating_listener(&url, "sasl.login.read.timeout.ms=10"), "timeout");
    let directory = TempDir::new().unwrap();
    assert_error(
        validating_listener(&format!("file:{}/jwks", directory.path().display()), ""),
        "cannot read /",
    );
    assert_error(validating_listener("/etc/jwks.json", ""), "expected a URL");
}

#[test]
fn start_retries_a_provider_that_is_unavailable() {
    let provider = Provider::http(&[(503, ""), (429, ""), (200, &Key::new("a").jwks())]);
    let retries = "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=1
                   sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=60000";
    validating_listener(&provider.url, retries).unwrap();
    assert_eq!(provider.requests().len(), 3);
}

#[tokio::test]
async fn unknown_key_id_causes_a_rate_limited_fetch() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let provider = Provider::http(&[(200, &old.jwks()), (200, &new.jwks())]);
    let listener = validating_listener(&provider.url, "").unwrap();
    assert_eq!(present(new.token("ann"), &listener).await.unwrap(), "ann");
    for _ in 0..10 {
        assert_error(present(old.token("ann"), &listener).await, "no key with the id \"old\"");
    }
    // A stalled machine may allow one more.
    assert!(provider.requests().len() <= 3);
}

#[tokio::test]
async fn refresh_keeps_the_keys_after_a_failure_and_drops_a_removed_key() {
    let (old, new) = (Key::new("same"), Key::new("same"));
    let provider = Provider::http(&[(200, &old.jwks()), (500, "")]);
    let listener =
        validating_listener(&provider.url, "sasl.oauthbearer.jwks.endpoint.refresh.ms=100").unwrap();
    provider.wait_for_refresh();
    assert_eq!(present(old.token("ann"), &listener).await.unwrap(), "ann");
    provider.respond(&[(200, &new.jwks())]);
    provider.wait_for_refresh();
    assert_error(present(old.token("ann"), &listener).await, "signature is wrong");
    assert_eq!(present(new.token("ann"), &listener).await.unwrap(), "ann");
}

#[tokio::test]
async fn change_of_a_jwks_file_applies_to_the_next_login() {
    let (old, new, directory) = (Key::new("old"), Key::new("new"), TempDir::new().unwrap());
    let path = directory.path().join("jwks.json");
    fs::write(&path, format!("\u{feff}{}", old.jwks().replace('\n', "\r\n"))).unwrap();
    for prefix in ["file:", "file://localhost"] {
        validating_listener(&format!("{prefix}{}", path.display()), "").unwrap();
    }
    let listener = validating_listener(&format!("file://{}", path.display()), "").unwrap();
    fs::write(&path, "{\"ke").unwrap();
    assert_eq!(present(old.token("ann"), &listener).await.unwrap(), "ann");
    fs::write(&path, new.jwks()).unwrap();
    assert_error(present(old.token("ann"), &listener).await, "no key with the id");
    assert_eq!(present(new.token("ann"), &listener).await.unwrap(), "ann");
}

#[test]
fn https_needs_a_trusted_certificate_and_follows_no_redirect_to_http() {
    let jwks = Key::new("a").jwks();
    let provider = Provider::https(&[(200, &jwks)]);
    assert_error(validating_listener(&provider.url, ""), "certificate");
    assert_eq!(provider.requests(), [""; 0]);

    let store = format!("{STORES}/truststore.jks");
    let jaas = format!(
        "oauthbearer.sasl.jaas.config={OAUTH} ssl.truststore.location='{store}' ssl.truststore.password=store-secret;"
    );
    validating_listener(&provider.url, &jaas).unwrap();
    let options = format!("{} -Djavax.net.ssl.trustStore={store}", allow(&provider.url));
    server(&validating_configs(&provider.url), &options).unwrap();

    let plaintext = Provider::http(&[(200, &jwks)]);
    provider.respond(&[(302, &plaintext.url)]);
    assert_error(validating_listener(&provider.url, &jaas), "https only");
    assert_eq!(plaintext.requests(), [""; 0]);
}

#[test]
fn https_goes_through_the_proxy_of_the_system_properties_unless_the_host_is_exempt() {
    let provider = Provider::https(&[(200, &Key::new("a").jwks())]);
    let (proxy, target) = (TcpListener::bind("127.0.0.1:0").unwrap(), provider.address);
    let options = format!(
        "{} -Djavax.net.ssl.trustStore={STORES}/truststore.jks -Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={}",
        allow(&provider.url),
        proxy.local_addr().unwrap().port()
    );
    // Loopback is exempt by default. The proxy does not respond yet.
    server(&validating_configs(&provider.url), &options).unwrap();

    let tunnel = thread::spawn(move || {
        let (client, upstream) = (proxy.accept().unwrap().0, TcpStream::connect(target).unwrap());
        let request: Vec<_> =
            BufReader::new(&client).lines().map(Result::unwrap).take_while(|l| !l.is_empty()).collect();
        (&client).write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &client, &mut &upstream));
            scope.spawn(|| io::copy(&mut &upstream, &mut &client));
        });
        request
    });
    server(&validating_configs(&provider.url), &format!("{options} -Dhttp.nonProxyHosts=*.test")).unwrap();
    assert_eq!(tunnel.join().unwrap()[0], format!("CONNECT {target} HTTP/1.1"));
}

#[test]
fn keys_are_requested_under_their_own_media_type_too() {
    let provider = Provider::http(&[(200, r#"{"keys": []}"#)]);
    let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}", provider.url);
    server(&validating_configs(&provider.url), &allowed).unwrap();
    let request = provider.requests().remove(0);
    let accepted: Vec<_> = request.lines().filter_map(|line| line.strip_prefix("accept: ")).collect();
    assert_eq!(accepted, ["application/jwk-set+json, application/json, */*;q=0.1"]);
}

#[test]
fn groups_claim_needs_signed_tokens_and_a_name_that_can_match() {
    let claim = "sasl.oauthbearer.groups.claim.name";
    let unsigned =
        format!("sasl.enabled.mechanisms=OAUTHBEARER\noauthbearer.sasl.jaas.config={OAUTH};\n{claim}=groups");
    assert_error(server(&unsigned, ""), "needs signed tokens");
    for name in ["$.groups", "[a].[b]", "\"groups\"", "groups # of the provider"] {
        assert_error(validating_listener("file:/unread", &format!("{claim}={name}")), claim);
    }
}

#[test]
fn protection_in_the_jaas_entry_stops_the_start_unless_the_node_has_it_too() {
    let provider = Provider::http(&[(200, &Key::new("a").jwks())]);
    let claim = "sasl.oauthbearer.groups.claim.name";
    let entry = format!("oauthbearer.sasl.jaas.config={OAUTH} {claim}=\"groups\";");
    assert_error(validating_listener(&provider.url, &entry), "has no effect as an option of the JAAS entry");
    validating_listener(&provider.url, &format!("{entry}\n{claim}=groups")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn unknown_key_gets_a_verdict_while_the_provider_hangs() {
    let provider = Provider::http(&[(200, &Key::new("old").jwks())]);
    let listener = validating_listener(&provider.url, "").unwrap();
    let _hang = provider.hang();
    let began = tokio::time::Instant::now();
    assert_error(present(Key::new("new").token("ann"), &listener).await, "no key with the id");
    assert_eq!(began.elapsed().as_secs(), 2);
}
