//! Who may use the registry and the proxy.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_admin::login::MECHANISMS;
use ottla_client::admin::{AclBinding, NewTopic, Operation, PatternType, PermissionType, ResourceType};

use super::*;

const BINARY: &str = "application/vnd.kafka.binary.v2+json";

pub fn as_user(api: &Api, credentials: &str) -> Api {
    api.with("authorization", &format!("Basic {}", STANDARD.encode(credentials)))
}

async fn allow(
    broker: &TestBroker,
    user: &str,
    operation: Operation,
    resource_type: ResourceType,
    name: &str,
) {
    let binding = AclBinding {
        resource_type,
        resource_name: name.into(),
        pattern_type: PatternType::Literal,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation,
        permission_type: PermissionType::Allow,
    };
    admin(broker).create_acls(&[binding]).await.unwrap().into_iter().for_each(Result::unwrap);
}

#[tokio::test]
async fn any_user_reads_and_a_change_needs_the_right_on_its_topic_or_the_cluster() {
    let broker =
        TestBroker::builder().tls().user("alice", "se:cret").user("bob", "b").authorizer().start().await;
    allow(&broker, "alice", Operation::Write, ResourceType::Topic, "orders").await;
    allow(&broker, "bob", Operation::Alter, ResourceType::Cluster, "kafka-cluster").await;
    allow(&broker, "bob", Operation::Read, ResourceType::Topic, "orders").await;
    let access =
        AccessConfig { identity: Identity::Login(MECHANISMS.into()), ..local(client_config(&broker)) };
    let api = start_with(access.clone());
    let (alice, bob) = (as_user(&api, "alice:se:cret"), as_user(&api, "bob:b"));
    for stranger in
        [api.clone(), as_user(&api, "alice:wrong"), as_user(&api, ":"), api.with("authorization", "Bearer x")]
    {
        stranger.fails(40101, "GET /subjects", "").await;
    }
    for subject in ["orders-value", "orders-key", "orders", ":.eu:orders-value"] {
        assert_eq!(alice.register(subject, schema("x")).await, 1);
    }
    assert_eq!(bob.register("orders-value", schema("x")).await, 1, "this changes nothing");
    alice.ok("PUT /config/orders-value", json!({ "compatibility": "FULL" })).await;
    alice.ok("PUT /config/orders-key", json!({ "alias": "payments-value" })).await;
    for (user, line, right) in [
        (&bob, "POST /subjects/orders-value/versions", "WRITE on the topic orders"),
        (&bob, "DELETE /subjects/orders-value", "WRITE on the topic orders"),
        (&alice, "POST /subjects/payments-value/versions", "WRITE on the topic payments"),
        (&alice, "POST /subjects/orders-key/versions", "WRITE on the topic payments"),
        (&alice, "PUT /mode", "ALTER on the cluster"),
        (&alice, "PUT /config/:.eu:", "ALTER on the cluster"),
    ] {
        assert!(user.fails(40301, line, schema("y")).await.contains(right), "{line}");
    }
    bob.ok("PUT /config", json!({ "compatibility": "NONE" })).await;

    admin(&broker).create_topic(&NewTopic { name: "orders".into(), ..NewTopic::default() }).await.unwrap();
    let (proxy, records) = (
        Api::new(ottla_registry::proxy(access)).with("content-type", BINARY),
        r#"{"records":[{"value":"YQ=="}]}"#,
    );
    let (alice, bob) = (as_user(&proxy, "alice:se:cret"), as_user(&proxy, "bob:b"));
    proxy.fails(40101, "GET /topics", "").await;
    assert_eq!(alice.get("/topics").await, json!(["orders"]));
    assert_eq!(alice.ok("POST /topics/orders", records).await["offsets"][0]["offset"], 0);
    alice.fails(40301, "GET /topics/orders/partitions/0/records", "").await;
    alice.fails(40301, "GET /topics/orders/partitions/0/records?offset=1&timeout=0", "").await;
    alice.fails(40301, "POST /topics/_schemas", records).await;
    bob.fails(40301, "POST /topics/orders", records).await;
    assert_eq!(bob.get("/topics/orders/partitions/0/records").await[0]["value"], "YQ==");
}

#[tokio::test]
async fn writer_of_one_subject_cannot_use_up_the_ids_by_an_import() {
    let broker = TestBroker::builder().user("alice", "a").authorizer().start().await;
    allow(&broker, "alice", Operation::Write, ResourceType::Topic, "orders").await;
    let access =
        AccessConfig { identity: Identity::Login(MECHANISMS.into()), ..local(client_config(&broker)) };
    let (alice, line) = (as_user(&start_with(access), "alice:a"), "POST /subjects/orders-value/versions");
    let with_id = |text: &str, id: i32| json!({ "schema": text, "id": id });
    alice.ok("PUT /mode/orders-value", json!({ "mode": "IMPORT" })).await;
    assert_eq!(alice.ok(line, with_id(r#""int""#, 500)).await["id"], 500);
    let last = with_id(r#""long""#, i32::MAX);
    assert!(alice.fails(40301, line, &last).await.contains("ALTER on the cluster"));
    assert_eq!(alice.register("orders-key", schema("x")).await, 501);
    let unused = alice.fails(40301, line, json!({ "schema": "\"long\"", "id": 7 })).await;
    assert!(
        unused.ends_with("ALTER on the cluster for this change: id 7 may have belonged to another schema"),
        "{unused}"
    );
    allow(&broker, "alice", Operation::Alter, ResourceType::Cluster, "kafka-cluster").await;
    assert_eq!(alice.ok(line, &last).await["id"], i32::MAX);
}

#[tokio::test]
async fn bearer_token_is_a_login_until_it_expires() {
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let builder = TestBroker::builder()
        .user("eve", "secret")
        .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER")
        .property("listener.name.controller.sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", jaas);
    let broker = builder.start().await;
    let api = start_with(AccessConfig {
        identity: Identity::Login(MECHANISMS.into()),
        ..local(client_config(&broker))
    });
    let [expired, valid] = [1, 4_000_000_000_u64].map(|expiry| {
        let [head, claims] = [json!({ "alg": "none" }), json!({ "sub": "olga", "exp": expiry })];
        let [head, claims] = [head, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        api.with("authorization", &format!("Bearer {head}.{claims}."))
    });
    expired.fails(40101, "GET /subjects", "").await;
    assert_eq!(valid.register("s", schema("x")).await, 1);
}

#[tokio::test]
async fn other_machines_can_only_read_the_registry_unless_anonymous_use_is_allowed() {
    let broker = TestBroker::start().await;
    let open = |allows_anonymous| AccessConfig {
        address: Ipv4Addr::UNSPECIFIED.into(),
        allows_anonymous,
        ..local(client_config(&broker))
    };
    assert_eq!(start_with(open(true)).with("host", "registry.test").register("s", schema("x")).await, 1);
    for api in [start_with(open(false)), start(&broker).with("x-forwarded-for", "192.0.2.1")] {
        assert_eq!((api.get("/subjects").await, api.register("s", schema("x")).await), (json!(["s"]), 1));
        assert!(
            api.fails(40301, "POST /subjects/s/versions", schema("y")).await.contains("anonymous.writes")
        );
        api.fails(40301, "DELETE /subjects/s", "").await;
    }
    assert!(
        Api::new(ottla_registry::proxy(open(false)))
            .fails(40301, "GET /topics", "")
            .await
            .contains("rest.proxy.anonymous")
    );
    Api::new(ottla_registry::proxy(open(true))).get("/topics").await;
}

#[tokio::test]
async fn other_sites_in_a_local_browser_reach_nothing() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.with("host", "rebound.test:8081").fails(421, "GET /subjects", "").await;
    api.with("origin", "http://other.test").fails(40301, "POST /subjects/s/versions", schema("x")).await;
}

#[tokio::test]
async fn known_user_still_reads_long_after_the_cluster_has_stopped() {
    let broker = TestBroker::builder().user("alice", "a").start().await;
    let client = client_config(&broker).with("default.api.timeout.ms", 1200).unwrap();
    let api = start_with(AccessConfig { identity: Identity::Login(MECHANISMS.into()), ..local(client) });
    let alice = as_user(&api, "alice:a");
    alice.register("s", schema("x")).await;
    drop(broker);
    alice.fails(50002, "GET /schemas/ids/2", "").await;
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(600)).await;
    tokio::time::resume();
    assert_eq!(alice.get("/schemas/ids/1").await, schema("x"));
    as_user(&api, "alice:other").fails(50301, "GET /schemas/ids/1", "").await;
}
