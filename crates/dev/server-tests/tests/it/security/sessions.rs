//! Sessions with a lifetime, and re-authentication (KIP-368).

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_protocol::api::create_delegation_token::CreateDelegationTokenRequest;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::node::frame_of;

const LIFETIME: &str =
    "connections.max.reauth.ms=999999\nlistener.name.secure.plain.connections.max.reauth.ms=5000\n";

async fn start(extra: &str) -> (Secured, Arc<ManualClock>) {
    let clock = ManualClock::install();
    (Secured::start("SASL_PLAINTEXT", &(sasl_configs() + extra)).await, clock)
}

/// Sends a Metadata request, and returns whether a response begins. The connection is unusable afterwards.
async fn is_served(client: &mut Client) -> bool {
    client.stream().write_all(&frame_of(&MetadataRequest::default(), 12)).await.unwrap();
    !is_closed(client).await
}

async fn logged_in(secured: &Secured) -> Client {
    let mut client = secured.client().await;
    assert_eq!(log_in(&mut client, "alice").await.session_lifetime_ms, 5000);
    client
}

#[tokio::test]
async fn expired_session_is_served_nothing_unless_it_reauthenticates() {
    let (secured, clock) = start(LIFETIME).await;
    let (mut current, mut expired, mut renewed) =
        (logged_in(&secured).await, logged_in(&secured).await, logged_in(&secured).await);
    clock.advance(4999);
    assert!(is_served(&mut current).await);
    clock.advance(1);
    assert!(!is_served(&mut expired).await);

    assert_eq!(log_in(&mut renewed, "alice").await.session_lifetime_ms, 5000);
    clock.advance(999);
    assert_eq!(handshake(&mut renewed, "PLAIN").await, 34);
    clock.advance(1);
    assert_eq!(log_in(&mut renewed, "alice").await.error_code, 0);
    clock.advance(4999);
    renewed.send(&MetadataRequest::default(), 12).await;
    clock.advance(1);
    assert!(!is_served(&mut renewed).await);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn responses_to_earlier_requests_precede_the_reauthentication() {
    let (secured, _clock) = start(LIFETIME).await;
    let topic_id = crate::replication::create_topic(&secured.node, &[1], &[]).await;
    let mut client = logged_in(&secured).await;
    let produce = frame_of(&crate::requests::produce(topic_id, b"value", -1, 30_000), 13);
    let handshake = frame_of(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1);
    client.stream().write_all(&[&produce[..], &produce, &handshake].concat()).await.unwrap();
    for offset in 0..2 {
        let response = client.receive::<ottla_protocol::api::produce::ProduceRequest>(13).await;
        assert_eq!(crate::replication::error_of(&response).1, offset);
    }
    assert_eq!(client.receive::<SaslHandshakeRequest>(1).await.error_code, 0);
    assert_eq!(authenticate(&mut client, "\0alice\0alice-secret").await.error_code, 0);
    assert!(is_served(&mut client).await);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn reauthentication_needs_the_same_user_the_same_mechanism_and_the_password() {
    let (secured, _clock) = start(LIFETIME).await;
    for (message, expected) in [
        ("\0bob\0bob-secret", "Cannot change principals during re-authentication from User.alice: User.bob"),
        ("\0alice\0wrong", "Authentication failed: Invalid username or password"),
    ] {
        let mut client = logged_in(&secured).await;
        assert_eq!(handshake(&mut client, "PLAIN").await, 0);
        let response = authenticate(&mut client, message).await;
        assert_eq!((response.error_code, response.error_message.as_deref()), (58, Some(expected)));
        assert!(is_closed(&mut client).await);
    }
    let mut client = logged_in(&secured).await;
    assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await, 0);
    assert!(!is_served(&mut client).await);
    let mut client = logged_in(&secured).await;
    client.stream().write_all(&frame_of(&SaslHandshakeRequest { mechanism: "X".into() }, 1)).await.unwrap();
    assert!(is_closed(&mut client).await);
    secured.node.running.stop().await;
}

/// Returns the first OAUTHBEARER message with an unsigned token for `dave` that expires at `expiry`.
pub fn unsigned_token(expiry: Millis) -> String {
    let claims = format!(r#"{{"sub":"dave","iss":"i","aud":"a","iat":1,"exp":{}}}"#, expiry.0 / 1000);
    let [header, claims] = [r#"{"alg":"none"}"#, &claims].map(|part| URL_SAFE_NO_PAD.encode(part));
    format!("n,,\x01auth=Bearer {header}.{claims}.\x01\x01")
}

#[tokio::test]
async fn token_expiry_ends_the_session_without_a_configured_lifetime() {
    let oauth = format!(
        "sasl.enabled.mechanisms=OAUTHBEARER\n\
         listener.name.secure.oauthbearer.sasl.jaas.config={OAUTH_MODULE} unsecuredLoginStringClaim_sub=\"node\";\n"
    );
    let (secured, clock) = start(&oauth).await;
    let mut client = secured.client().await;
    assert_eq!(handshake(&mut client, "OAUTHBEARER").await, 0);
    let response = authenticate(&mut client, &unsigned_token(clock.now() + 7000)).await;
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 7000));
    client.send(&MetadataRequest::default(), 12).await;
    assert_eq!(secured.last_principal(), ("User:dave".into(), false));
    clock.advance(7000);
    assert!(!is_served(&mut client).await);

    // The cause is logged even if the client does not acknowledge the error message.
    let (log, mut client) = (Log::capture(), secured.client().await);
    assert_eq!(handshake(&mut client, "OAUTHBEARER").await, 0);
    assert!(!authenticate(&mut client, &unsigned_token(clock.now() + -60_000)).await.auth_bytes.is_empty());
    drop(client);
    log.expect("authentication failed: OAUTHBEARER: ").await;
    secured.node.running.stop().await;
}

#[tokio::test]
async fn delegation_token_acts_as_its_owner_until_it_expires_even_before_it_is_swept() {
    let (secured, clock) =
        start("delegation.token.secret.key=key\ndelegation.token.expiry.time.ms=200000\n").await;
    let mut owner = secured.client().await;
    log_in(&mut owner, "alice").await;
    let token =
        owner.send(&CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() }, 2).await;
    assert_eq!(token.error_code, 0);
    let (id, hmac) = (&token.token_id, STANDARD.encode(&token.hmac));
    let properties = format!(
        "sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={SCRAM_MODULE} username=\"{id}\" password=\"{hmac}\" \
         tokenauth=\"true\";"
    );
    let mut client = connect(secured.address(), &properties).await.unwrap();
    client.call(&MetadataRequest::default()).await.unwrap();
    assert_eq!(secured.last_principal(), ("User:alice".into(), true));

    clock.advance(200_001);
    assert!(secured.node.running.node.image().delegation_tokens.get(id).is_some());
    assert!(client.call(&MetadataRequest::default()).await.is_err());
    assert!(secured.principal_of(&properties).await.is_err());
    assert_eq!(*secured.principals.0.lock().unwrap(), None);
    secured.node.running.stop().await;
}
