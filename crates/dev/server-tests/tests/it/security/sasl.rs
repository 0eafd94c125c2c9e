//! The SASL state machine. Error codes, messages and the points at which a connection closes are Apache Kafka's.

use ottla_protocol::api::api_versions::ApiVersionsRequest;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::*;
use crate::metrics::{HTTP, scrape, value};
use crate::node::frame_of;

async fn start(extra: &str) -> Secured {
    Secured::start("SASL_PLAINTEXT", &(sasl_configs() + extra)).await
}

async fn write(client: &mut Client, bytes: &[u8]) {
    client.stream().write_all(bytes).await.unwrap();
}

fn raw(message: &[u8]) -> Vec<u8> {
    [&(message.len() as i32).to_be_bytes(), message].concat()
}

#[tokio::test]
async fn login_sets_the_principal_and_later_sasl_requests_are_out_of_place() {
    let secured = start("").await;
    let mut client = secured.client().await;
    let invalid = ApiVersionsRequest { client_software_name: "not valid".into(), ..Default::default() };
    assert_eq!(client.send(&invalid, 3).await.error_code, 42);
    write(&mut client, &raw(&[0, 18, 0, 99, 0, 0, 0, 7, 0xff, 0xff, 0])).await;
    assert_eq!(client.receive::<ApiVersionsRequest>(0).await.error_code, 35);
    let other_broker = ApiVersionsRequest {
        client_software_name: "name".into(),
        client_software_version: "1".into(),
        cluster_id: Some("other".into()),
        node_id: 9,
    };
    assert_eq!(client.send(&other_broker, 5).await.error_code, 0);

    let response = log_in(&mut client, "alice").await;
    assert_eq!(response, SaslAuthenticateResponse { error_message: Some("".into()), ..Default::default() });
    let again = client.send(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1).await;
    assert_eq!((again.error_code, again.mechanisms.len()), (34, 0));
    assert_eq!(authenticate(&mut client, "").await.error_code, 34);
    assert_eq!(client.send(&ApiVersionsRequest::default(), 0).await.error_code, 0);
    client.send(&MetadataRequest::default(), 12).await;
    assert_eq!(secured.last_principal(), ("User:alice".into(), false));

    assert_eq!(
        secured.principal_of(&login("SCRAM-SHA-256", "carol", "carol-secret")).await.unwrap(),
        "User:carol"
    );
    secured.node.running.stop().await;
}

#[tokio::test]
async fn version_0_handshake_is_followed_by_raw_frames() {
    let secured = start("").await;
    for (password, is_right) in [("bob-secret", true), ("wrong", false)] {
        let mut client = secured.client().await;
        // The request after the login is already in the socket while the node checks the password.
        let handshake = frame_of(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 0);
        let token = raw(format!("\0bob\0{password}").as_bytes());
        write(&mut client, &[handshake, token, frame_of(&MetadataRequest::default(), 12)].concat()).await;
        assert_eq!(client.receive::<SaslHandshakeRequest>(0).await.error_code, 0);
        if is_right {
            assert_eq!(client.stream().read_i32().await.unwrap(), 0);
            client.receive::<MetadataRequest>(12).await;
            assert_eq!(secured.last_principal().0, "User:bob");
        } else {
            assert!(is_closed(&mut client).await);
        }
    }
    assert_eq!(*secured.principals.0.lock().unwrap(), None);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn request_out_of_order_closes_the_connection_and_is_not_served() {
    let secured = start("").await;
    let (metadata, versions) = (frame_of(&MetadataRequest::default(), 12), ApiVersionsRequest::default());
    let early = frame_of(&SaslAuthenticateRequest { auth_bytes: "\0bob\0bob-secret".into() }, 2);
    for frame in [&metadata, &early, &raw(b"\0bob\0bob-secret"), &frame_of(&versions, 0)] {
        let mut client = secured.client().await;
        client.send(&versions, 0).await;
        write(&mut client, frame).await;
        assert!(is_closed(&mut client).await);
    }

    let mut client = secured.client().await;
    assert_eq!(handshake(&mut client, "PLAIN").await, 0);
    assert_eq!(client.send(&MetadataRequest::default(), 12).await.brokers, []);
    assert!(is_closed(&mut client).await);
    let mut client = secured.client().await;
    assert_eq!(handshake(&mut client, "PLAIN").await, 0);
    assert_eq!(client.send(&versions, 0).await.error_code, 34);
    assert!(is_closed(&mut client).await);
    assert_eq!(*secured.principals.0.lock().unwrap(), None);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn rejection_comes_after_the_delay_and_each_cause_is_logged_once() {
    let (log, _clock) = (Log::capture(), ManualClock::install());
    let secured = start("connection.failed.authentication.delay.ms=150\n").await;
    drop(secured.client().await);
    let mut probe = secured.client().await;
    probe.send(&ApiVersionsRequest::default(), 0).await;
    drop(probe);

    let mut client = secured.client().await;
    let response = client.send(&SaslHandshakeRequest { mechanism: "GSS\nAPI".into() }, 1).await;
    assert_eq!(
        (response.error_code, response.mechanisms),
        (33, vec!["PLAIN".into(), "SCRAM-SHA-256".into()])
    );
    assert!(is_closed(&mut client).await);

    let scram = "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-256";
    for (mechanism, message, expected) in [
        ("PLAIN", "\0alice\0guessed-secret", "Authentication failed: Invalid username or password"),
        ("PLAIN", "alice", "Invalid SASL/PLAIN response: expected 3 tokens, got 1"),
        ("SCRAM-SHA-256", "n,,n=unknown,r=nonce", scram),
    ] {
        let mut client = secured.client().await;
        assert_eq!(handshake(&mut client, mechanism).await, 0);
        let began = Instant::now();
        let response = authenticate(&mut client, message).await;
        assert_eq!((response.error_code, response.error_message.as_deref()), (58, Some(expected)));
        assert!(began.elapsed() >= Duration::from_millis(150) && is_closed(&mut client).await);
    }
    assert!(secured.principal_of("").await.is_err());

    let causes = [
        r#"mechanism "GSS\nAPI", but the listener has PLAIN,"#,
        "failed: PLAIN: ",
        "Metadata instead of Sasl",
    ];
    assert_eq!((causes.map(|cause| log.count(cause)), log.count("authentication failed")), ([1; 3], 3));
    assert!(!log.text().contains("-secret"), "{}", log.text());
    secured.node.running.stop().await;
}

#[tokio::test]
async fn frames_before_the_login_are_limited_and_those_after_it_are_not() {
    let log = Log::capture();
    let secured = start("listener.name.secure.sasl.server.max.receive.size=200000\n").await;
    let mut client = secured.client().await;
    write(&mut client, &200_001_i32.to_be_bytes()).await;
    assert!(is_closed(&mut client).await);
    assert_eq!(
        log.count("frame of 200001 bytes before its login, and sasl.server.max.receive.size is 200000"),
        1
    );

    let mut client = secured.client().await;
    assert_eq!(handshake(&mut client, "PLAIN").await, 0);
    assert_eq!(authenticate(&mut client, &"x".repeat(190_000)).await.error_code, 58);

    let mut client = secured.client().await;
    assert_eq!(log_in(&mut client, "alice").await.error_code, 0);
    assert_eq!(authenticate(&mut client, &"x".repeat(300_000)).await.error_code, 34);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn connection_that_does_not_log_in_is_closed() {
    let log = Log::capture();
    let secured = start("").await;
    let (mut silent, mut stalled) = (secured.client().await, secured.client().await);
    assert_eq!(handshake(&mut stalled, "PLAIN").await, 0);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    assert!(is_closed(&mut silent).await && is_closed(&mut stalled).await);
    assert_eq!((log.count("did not log in within 30000 ms"), log.count("authentication failed")), (1, 1));
    secured.node.running.stop().await;
}

#[tokio::test]
async fn stalled_login_gives_way_when_the_listener_is_full() {
    let secured = start("listener.name.secure.max.connections=2\n").await;
    let (mut member, mut stalled) = (secured.client().await, secured.client().await);
    assert_eq!(
        (log_in(&mut member, "alice").await.error_code, handshake(&mut stalled, "PLAIN").await),
        (0, 0)
    );
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(4)).await;
    tokio::time::resume();
    assert_eq!(log_in(&mut secured.client().await, "bob").await.error_code, 0);
    assert!(is_closed(&mut stalled).await);
    assert_eq!(member.send(&ApiVersionsRequest::default(), 0).await.error_code, 0);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn connection_without_a_complete_request_has_no_login_place_and_gives_way_at_once() {
    let secured = start(&format!("{HTTP}listener.name.secure.max.connections=3\n")).await;
    let mut crowd = Vec::new();
    for sent in [&[][..], &[0], &[0, 0, 0, 20, 0]] {
        let mut client = secured.client().await;
        write(&mut client, sent).await;
        crowd.push(client);
    }
    let mut members = Vec::new();
    for mut oldest in crowd {
        let mut member = secured.client().await;
        assert_eq!(log_in(&mut member, "alice").await.error_code, 0);
        assert!(is_closed(&mut oldest).await);
        let pending = r#"ottla_limit_used{limit="pending_logins",scope="SECURE",when_full="wait"}"#;
        assert_eq!(value(&scrape(&secured.node.running).await, pending), 0.0);
        members.push(member);
    }
    assert!(is_closed(&mut secured.client().await).await);
    secured.node.running.stop().await;
}

/// Only Linux has more than one loopback address by default.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn address_with_the_most_pending_logins_gives_way_to_another() {
    let secured = start("listener.name.secure.max.connections=4\n").await;
    let mut clients = Vec::new();
    for host in [2, 3, 3, 3, 4] {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut client = Client(socket.connect(secured.address()).await.unwrap());
        assert_eq!(client.send(&ApiVersionsRequest::default(), 0).await.error_code, 0);
        clients.push(client);
    }
    assert!(is_closed(&mut clients.remove(1)).await);
    for client in &mut clients {
        assert_eq!(log_in(client, "alice").await.error_code, 0);
    }
    secured.node.running.stop().await;
}

#[tokio::test]
async fn controller_listener_advertises_and_requires_sasl() {
    let extra = format!(
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.controller.plain.sasl.jaas.config={}\n",
        plain_users()
    );
    let node = TestNode::start(&extra).await;
    let mut client = node.client_of("CONTROLLER").await;
    let keys = client.send(&ApiVersionsRequest::default(), 0).await.api_keys;
    assert_eq!(keys.iter().filter(|it| [17, 36].contains(&it.api_key)).count(), 2);
    assert_eq!(log_in(&mut client, "bob").await.error_code, 0);
    assert_eq!(handshake(&mut client, "PLAIN").await, 34);
    let error = connect(address_of(&node, "CONTROLLER"), &login("PLAIN", "bob", "wrong")).await.unwrap_err();
    assert!(error.is_authentication(), "{error}");
    node.running.stop().await;
}
