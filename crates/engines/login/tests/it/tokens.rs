//! A client's OAuth tokens: from a token endpoint, a file or the program.

use std::fs;
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_login::{ClientLogin, ClientStep, OAuthToken, Origin, SystemProperties};
use serde_json::json;
use tempfile::TempDir;

use crate::exchange::{OAUTH, assert_error, client, log_in, lookup};
use crate::provider::{Key, Provider, STORES, allow, validating_listener};

const HANDLER: &str = "sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
const OPAQUE: (u16, &str) = (200, r#"{"access_token": "opaque", "expires_in": 3600}"#);

/// Returns a client with a token endpoint, and without retries or a pause between fetches.
fn oauth_client(url: &str, more: &str) -> ClientLogin {
    let configs = format!(
        "sasl.mechanism=OAUTHBEARER\n{HANDLER}\nsasl.oauthbearer.token.endpoint.url={url}
         sasl.jaas.config={OAUTH} clientId=app clientSecret=hunter2;\nsasl.login.retry.backoff.max.ms=0\n{more}"
    );
    client(&configs, "").unwrap()
}

/// Returns the first message of a login, with `|` for its separators.
async fn first_message(client: &ClientLogin) -> Result<String, String> {
    match client.start("").step(b"").await {
        Ok(ClientStep::Send(message)) => Ok(String::from_utf8(message).unwrap().replace('\x01', "|")),
        Ok(ClientStep::Done) => panic!("the client sent nothing"),
        Err(error) => Err(format!("retriable={}: {error}", error.is_retriable())),
    }
}

#[tokio::test]
async fn client_credentials_are_read_by_all_their_names() {
    let kafka = "sasl.oauthbearer.client.credentials.client.id=new\nsasl.oauthbearer.scope=a b
                 sasl.oauthbearer.client.credentials.client.secret=p:/";
    let librdkafka = "sasl.jaas.config=\nsasl.login.callback.handler.class=\nsasl.oauthbearer.method=OIDC
                      sasl.oauthbearer.client.id=c\nsasl.oauthbearer.client.secret=d\nsasl.oauthbearer.extensions=a=1, b=2";
    let jaas = format!("sasl.jaas.config={OAUTH} clientId=a clientSecret=b scope=s extension_pool='p-1';");
    for (more, credentials, scope, extensions) in [
        (jaas.as_str(), "a:b", "&scope=s", "pool=p-1|"),
        (kafka, "new:p:/", "&scope=a b", ""),
        (&format!("{kafka}\nsasl.oauthbearer.header.urlencode=true"), "new:p%3A%2F", "&scope=a+b", ""),
        (librdkafka, "c:d", "", "a=1|b=2|"),
    ] {
        let provider = Provider::http(&[OPAQUE]);
        let message = first_message(&oauth_client(&provider.url, more)).await.unwrap();
        assert_eq!(message, format!("n,,|auth=Bearer opaque|{extensions}|"));
        let request = provider.requests().concat();
        assert!(request.starts_with("POST /path "), "{request}");
        assert!(
            request.contains(&format!("authorization: Basic {}\r\n", STANDARD.encode(credentials))),
            "{request}"
        );
        assert!(request.ends_with(&format!("\r\ngrant_type=client_credentials{scope}")), "{request}");
    }
}

#[tokio::test]
async fn client_credentials_come_from_the_jaas_file_or_need_no_jaas() {
    let (provider, directory) = (Provider::http(&[OPAQUE]), TempDir::new().unwrap());
    let path = directory.path().join("jaas.conf");
    fs::write(&path, format!("KafkaClient {{ {OAUTH} clientId=a clientSecret=b extension_from=file; }};"))
        .unwrap();
    let configs = format!(
        "sasl.mechanism=OAUTHBEARER\n{HANDLER}\nsasl.oauthbearer.token.endpoint.url={}",
        provider.url
    );
    let from_file =
        client(&configs, &format!("-Djava.security.auth.login.config={}", path.display())).unwrap();
    assert_eq!(first_message(&from_file).await.unwrap(), "n,,|auth=Bearer opaque|from=file||");
    assert_error(client(&configs, ""), "client.credentials.client.id: not set, nor the JAAS option clientId");
}

#[tokio::test]
async fn token_is_shared_by_logins_until_the_server_rejects_it() {
    let key = Key::new("a");
    let listener = validating_listener(&Provider::http(&[(200, &key.jwks())]).url, "").unwrap();
    let [forged, valid] =
        [&Key::new("a"), &key].map(|key| json!({"access_token": key.token("app")}).to_string());
    let provider = Provider::https(&[(200, &forged), (200, &valid)]);
    let client = oauth_client(&provider.url, &format!("https.ca.location={STORES}/ca.pem"));
    assert_eq!(provider.requests().len(), 0);
    assert_error(log_in(&client, &listener).await, "signature is wrong");
    let (first, second) = tokio::join!(log_in(&client, &listener), log_in(&client, &listener));
    assert_eq!([first.unwrap(), second.unwrap(), log_in(&client, &listener).await.unwrap()], ["app"; 3]);
    assert_eq!(provider.requests().len(), 2);
}

#[tokio::test]
async fn endpoint_errors_name_the_cause_and_whether_to_retry() {
    let target = Provider::http(&[OPAQUE]);
    let denied = r#"{"error": "invalid_client", "error_description": "bad\nsecret", "echo": "hunter2"}"#;
    for (response, is_retriable, expected) in [
        ((401, denied), false, r#"status 401, error "invalid_client", error_description "bad\nsecret""#),
        ((503, "hunter2"), true, "status 503"),
        ((302, &target.url), false, "status 302"),
        ((200, "hunter2"), false, "is not JSON"),
        ((200, r#"{"token": "hunter2"}"#), false, "has no access_token"),
        ((200, r#"{"access_token": "hunter2"}"#), false, "neither exp nor expires_in"),
    ] {
        let provider = Provider::http(&[response]);
        let result = first_message(&oauth_client(&provider.url, "")).await;
        assert_error(result.clone(), expected);
        assert_error(result, &format!("retriable={is_retriable}"));
    }
    assert_eq!(target.requests(), [""; 0]);
}

#[tokio::test]
async fn temporary_errors_are_retried_and_others_are_not() {
    let retries = "sasl.login.retry.backoff.ms=1\nsasl.login.retry.backoff.max.ms=60000";
    let provider = Provider::http(&[(503, ""), (400, ""), OPAQUE]);
    assert_error(first_message(&oauth_client(&provider.url, retries)).await, "status 400");
    assert_eq!(provider.requests().len(), 2);
}

#[tokio::test]
async fn token_file_is_read_again_when_its_token_was_rejected() {
    let (key, directory) = (Key::new("a"), TempDir::new().unwrap());
    let listener = validating_listener(&Provider::http(&[(200, &key.jwks())]).url, "").unwrap();
    let path = directory.path().join("token");
    fs::write(&path, Key::new("a").token("old")).unwrap();
    let client = oauth_client(&format!("file://{}", path.display()), "");
    assert_error(log_in(&client, &listener).await, "signature is wrong");
    fs::write(&path, key.token("new") + "\r\n").unwrap();
    assert_eq!(log_in(&client, &listener).await.unwrap(), "new");
}

#[tokio::test]
async fn assertion_file_replaces_the_client_secret() {
    let (provider, directory) = (Provider::http(&[OPAQUE]), TempDir::new().unwrap());
    let path = directory.path().join("assertion");
    fs::write(&path, "a.b.c\n").unwrap();
    let file = format!("sasl.oauthbearer.assertion.file={}", path.display());
    let grant = "sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
    first_message(&oauth_client(&provider.url, &file)).await.unwrap();
    first_message(&oauth_client(&provider.url, &format!("{file}\n{grant}"))).await.unwrap();
    let requests = provider.requests();
    assert!(!requests.concat().contains("authorization"));
    let forms: Vec<_> = requests.iter().map(|request| request.lines().last().unwrap()).collect();
    let assertion = "grant_type=client_credentials&client_id=app&client_assertion_type=\
                     urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer&client_assertion=a.b.c";
    assert_eq!(
        forms,
        [assertion, "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=a.b.c"]
    );
}

#[tokio::test]
async fn allow_list_always_applies_to_a_node_and_to_a_client_if_it_is_set() {
    let provider = Provider::http(&[OPAQUE]);
    let url = format!("sasl.oauthbearer.token.endpoint.url={}", provider.url);
    let jaas = format!("sasl.jaas.config={OAUTH} clientId=a clientSecret=b;");
    let node = |options: &str| {
        let configs = lookup(&format!("oauthbearer.{HANDLER}\noauthbearer.{jaas}\n{url}"));
        ClientLogin::for_node(
            "INTERNAL",
            "OAUTHBEARER",
            &configs,
            &SystemProperties::parse(options),
            Origin::Operator,
        )
    };
    assert_error(node(""), "is not allowed");
    assert!(first_message(&node(&allow(&provider.url)).unwrap()).await.is_ok());
    let configs = format!("sasl.mechanism=OAUTHBEARER\n{HANDLER}\n{jaas}\n{url}");
    assert_error(client(&configs, &allow("file:/token")), "is not allowed");
}

#[tokio::test]
async fn provider_is_called_again_before_the_expiry_and_its_failure_keeps_the_token() {
    // The provider blocks until the test hands it a result, so each `send` waits for a call.
    let (results, received) = mpsc::sync_channel::<Result<OAuthToken, &str>>(0);
    let received = parking_lot::Mutex::new(received);
    let provider = move || Ok(received.lock().recv()??);
    // The buffer moves the refresh to a second after each fetch.
    let configs = lookup("sasl.login.refresh.min.period.seconds=0\nsasl.login.refresh.buffer.seconds=3599");
    let client =
        ClientLogin::for_client(&configs, &SystemProperties::default(), Some(Arc::new(provider))).unwrap();
    let feeder = std::thread::spawn(move || {
        let token = OAuthToken::new("first", SystemTime::now() + Duration::from_secs(3600));
        results.send(Ok(token.with_extension("pool", "p"))).unwrap();
        results.send(Err("the vault is sealed")).unwrap();
    });
    assert_eq!(first_message(&client).await.unwrap(), "n,,|auth=Bearer first|pool=p||");
    feeder.join().unwrap();
    assert_eq!(first_message(&client).await.unwrap(), "n,,|auth=Bearer first|pool=p||");
}
