//! PLAIN, SCRAM and delegation tokens.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_auth::delegation_token_hmac;
use ottla_login::{ClientLogin, ClientStep, Identity, Phase, ServerLogin, ServerStep};
use ottla_model::Millis;

use crate::exchange::{PLAIN, SCRAM, Store, assert_error, client, exchange, log_in, now, server};

fn listener(more: &str) -> ServerLogin {
    let configs = format!(
        "sasl.enabled.mechanisms=PLAIN, SCRAM-SHA-256,SCRAM-SHA-512,PLAIN
         plain.sasl.jaas.config={PLAIN} user_ann=secret;
         scram-sha-256.sasl.jaas.config={SCRAM};
         scram-sha-512.sasl.jaas.config={SCRAM};
         {more}"
    );
    server(&configs, "").unwrap()
}

fn user(mechanism: &str, name: &str, password: &str) -> ClientLogin {
    client(&format!("sasl.mechanisms={mechanism}\nsasl.username={name}\nsasl.password={password}"), "")
        .unwrap()
}

fn token(id: &str, secret_key: &str) -> ClientLogin {
    let hmac = STANDARD.encode(delegation_token_hmac(&secret_key.into(), id));
    let jaas = format!("{SCRAM} username={id} password='{hmac}' tokenauth=TRUE;");
    client(&format!("sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}"), "").unwrap()
}

/// Polls a step once, outside a runtime: it panics if it needs another thread.
fn at_once<T>(step: impl Future<Output = T> + Send) -> T {
    match pin!(step).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the step waits"),
    }
}

#[tokio::test]
async fn each_mechanism_accepts_only_the_right_password() {
    let listener = listener("");
    assert_eq!(listener.mechanisms(), ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]);
    assert!(listener.start("OAUTHBEARER", Phase::Authentication).is_none());
    for mechanism in listener.mechanisms() {
        let identity = exchange(&user(mechanism, "ann", "secret"), &listener, &Store::default()).await;
        assert_eq!(identity, Ok(Identity::user("ann")));
        let message = match mechanism.as_str() {
            "PLAIN" => "Authentication failed: Invalid username or password".to_owned(),
            _ => format!("during authentication due to invalid credentials with SASL mechanism {mechanism}"),
        };
        let wrong_password = log_in(&user(mechanism, "ann", "hunter2"), &listener).await;
        assert_error(wrong_password, &format!("{message} | wrong password for user \"ann\""));
        assert_error(log_in(&user(mechanism, "bob", "hunter2"), &listener).await, &message);
    }
}

#[test]
fn failure_names_the_phase_and_ends_the_exchange() {
    let (listener, store) = (listener(""), Store::default());
    let mut scram = listener.start("SCRAM-SHA-256", Phase::Reauthentication).unwrap();
    let step = at_once(scram.step(b"junk", &store, now()));
    assert!(
        matches!(step, ServerStep::Failure { message, .. } if message.contains("during re-authentication"))
    );

    let mut plain = listener.start("PLAIN", Phase::Authentication).unwrap();
    for message in [b"\0ann\0guess1", b"\0ann\0secret"] {
        assert!(matches!(at_once(plain.step(message, &store, now())), ServerStep::Failure { .. }));
    }
}

#[tokio::test]
async fn client_fails_if_the_server_cannot_prove_the_credential() {
    let mut accepting = listener("").start("SCRAM-SHA-256", Phase::Authentication).unwrap();
    let mut connecting = user("SCRAM-SHA-256", "ann", "secret").start("");
    let Ok(ClientStep::Send(first)) = connecting.step(b"").await else { panic!() };
    let ServerStep::Challenge(challenge) = accepting.step(&first, &Store::default(), now()).await else {
        panic!()
    };
    connecting.step(&challenge).await.unwrap();
    assert_error(connecting.step(b"").await, "signature is wrong");
}

#[tokio::test]
async fn delegation_token_logs_in_as_its_owner_until_it_expires() {
    let (listener, store) = (listener("delegation.token.secret.key=key "), Store::default());
    let identity = exchange(&token("valid", "key"), &listener, &store).await;
    assert_eq!(
        identity,
        Ok(Identity { token_id: Some("valid".into()), expiry: Some(Millis::MAX), ..Identity::user("ann") })
    );
    assert_error(log_in(&token("valid", "other"), &listener).await, "wrong password for delegation token");
    assert_error(log_in(&token("expired", "key"), &listener).await, "token \"expired\" has expired");
    assert_error(log_in(&token("ann", "key"), &listener).await, "token \"ann\" does not exist");

    // The cached credential must not outlive the token.
    store.has_removed_tokens.store(true, Ordering::Relaxed);
    assert_error(exchange(&token("valid", "key"), &listener, &store).await, "does not exist");
}

#[tokio::test]
async fn delegation_token_is_rejected_without_a_secret_key() {
    let listener = listener("delegation.token.secret.key=");
    assert_error(log_in(&token("valid", ""), &listener).await, "delegation.token.secret.key is not set");
}

#[test]
fn second_token_login_runs_pbkdf2_on_neither_side() {
    let (listener, client) = (listener("delegation.token.secret.key=key"), token("valid", "key"));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert_eq!(runtime.block_on(log_in(&client, &listener)).unwrap(), "ann");
    assert_eq!(at_once(log_in(&client, &listener)).unwrap(), "ann");
}
