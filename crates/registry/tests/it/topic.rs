//! Several instances on one topic, and the topics that they find.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::admin::{ConfigChange, ConfigResourceType, NewTopic, OffsetSpec, Resource};
use ottla_client::{Producer, Record};
use ottla_model::{ErrorCode, TopicPartition};
use ottla_poll::until_async;
use ottla_protocol::ApiKey;
use ottla_testing::{Fault, TestCluster};
use ottla_timers::Timer;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::*;

async fn create(broker: &TestBroker, partitions: i32, policy: &str) {
    let configs = vec![("cleanup.policy".to_owned(), policy.to_owned())];
    let topic =
        NewTopic { name: "_schemas".into(), partitions: Some(partitions), configs, ..NewTopic::default() };
    admin(broker).create_topic(&topic).await.unwrap();
}

async fn end_offset(broker: &TestBroker) -> i64 {
    let found = admin(broker).list_offsets(&[TopicPartition::new("_schemas", 0)], OffsetSpec::Latest).await;
    found.into_values().next().unwrap().unwrap().unwrap().offset.0
}

fn resource() -> Resource {
    Resource { kind: ConfigResourceType::Topic, name: "_schemas".into() }
}

#[tokio::test]
async fn topic_is_created_compacted_by_the_first_request_that_changes_something() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.fails(40403, "GET /schemas/ids/1", "").await;
    api.fails(42201, "POST /subjects/s/versions", json!({ "schema": "{" })).await;
    api.ok("DELETE /config", "").await;
    assert_eq!(
        Api::new(ottla_registry::proxy(local(client_config(&broker)))).get("/topics").await,
        json!([])
    );
    api.register("s", schema("x")).await;
    let configs = admin(&broker).describe_configs(&resource()).await.unwrap();
    assert!(configs.iter().any(|it| it.name == "cleanup.policy" && it.value.as_deref() == Some("compact")));
    assert_eq!((start(&broker).register("s", schema("x")).await, end_offset(&broker).await), (1, 2));
}

#[tokio::test]
async fn topic_that_could_lose_or_reorder_schemas_is_not_served() {
    let broker = TestBroker::start().await;
    create(&broker, 2, "compact").await;
    let api = start(&broker);
    assert!(api.fails(50301, "GET /subjects", "").await.contains("2 partitions"));
    admin(&broker).delete_topic("_schemas").await.unwrap();
    create(&broker, 1, "compact,delete").await;
    assert!(
        api.fails(50301, "POST /subjects/s/versions", schema("x"))
            .await
            .contains("cleanup.policy=compact,delete")
    );
    let change = [("cleanup.policy".to_owned(), ConfigChange::Set("compact".into()))];
    admin(&broker).alter_configs(&resource(), &change).await.unwrap();
    assert_eq!(api.register("s", schema("x")).await, 1);
}

#[tokio::test]
async fn topic_of_another_application_is_not_written() {
    let _timer = Timer::RegistryTakeover.set_ms(0);
    let broker = TestBroker::start().await;
    create(&broker, 1, "compact").await;
    let (producer, api) = (Producer::new(&client_config(&broker)).unwrap(), start(&broker));
    let send = async |key: &str| producer.send(Record::to("_schemas").key(key).value("{}")).await?.await;
    for key in ["customer-1", r#"{"id":2}"#] {
        send(key).await.unwrap();
    }
    assert!(api.fails(50001, "POST /subjects/s/versions", schema("x")).await.contains("another application"));
    assert_eq!(end_offset(&broker).await, 2);
    send(r#"{"keytype":"NOOP","magic":0}"#).await.unwrap();
    assert_eq!(api.register("s", schema("x")).await, 1);
}

#[tokio::test]
async fn nothing_is_served_or_decided_before_the_topic_is_loaded() {
    let broker = TestBroker::start().await;
    create(&broker, 1, "compact").await;
    let producer = Producer::new(&client_config(&broker)).unwrap();
    for id in 1..=300 {
        let key =
            json!({ "keytype": "SCHEMA", "subject": format!("s{id}"), "version": 1, "magic": 1 }).to_string();
        let value = json!({ "id": id, "schema": schema(&format!("f{id}"))["schema"] }).to_string();
        drop(producer.send(Record::to("_schemas").key(&key).value(&value)).await.unwrap());
    }
    producer.send(Record::to("_schemas").key("not JSON").value("x")).await.unwrap().await.unwrap();
    broker.inject(Fault::on(ApiKey::Fetch).error(ErrorCode::TopicAuthorizationFailed));
    let api = start(&broker);
    api.fails(50301, "GET /schemas/ids/300", "").await;
    api.fails(50301, "POST /subjects/new/versions", schema("new")).await;
    broker.heal();
    assert_eq!((api.register("new", schema("new")).await, api.register("old", schema("f7")).await), (301, 7));
}

#[tokio::test]
async fn concurrent_requests_through_three_instances_all_succeed_with_distinct_ids() {
    let cluster = TestCluster::start().await;
    let instances = [0; 3].map(|_| start_with(local(ClientConfig::new(&cluster.bootstrap_servers()))));
    let mut requests = JoinSet::new();
    for n in 0..60 {
        let (api, next) = (instances[n % 3].clone(), instances[(n + 1) % 3].clone());
        requests.spawn(async move {
            let (own, shared) = (schema(&format!("own{n}")), schema(&format!("shared{}", n / 6)));
            let ids = [api.register("one", own.clone()).await, api.register(&format!("s{n}"), shared).await];
            assert_eq!(next.get(&format!("/schemas/ids/{}", ids[0])).await, own);
            ids
        });
    }
    assert_eq!(BTreeSet::from_iter(requests.join_all().await.concat()), (1..=70).collect());
    for api in instances {
        assert_eq!(api.get("/subjects/one/versions").await, Value::from_iter(1..=60));
    }
}

#[tokio::test]
async fn writer_that_is_overtaken_before_its_batch_arrives_decides_again() {
    let broker = TestBroker::start().await;
    let slow = start_with(local(client_config(&broker).with("client.id", "slow").unwrap()));
    let fast = start(&broker);
    slow.register("first", schema("first")).await;
    let delayed = broker
        .inject(Fault::on(ApiKey::Produce).client_id("slow").times(1).delay(Duration::from_millis(1500)));
    let overtake = async {
        while delayed.hits() == 0 {
            fast.get("/subjects").await;
        }
        fast.register("fast", schema("fast")).await
    };
    let (slow_id, fast_id) = tokio::join!(slow.register("slow", schema("slow")), overtake);
    assert_eq!(BTreeSet::from([slow_id, fast_id]), BTreeSet::from([2, 3]));
    assert_eq!(start(&broker).get(&format!("/schemas/ids/{fast_id}")).await, schema("fast"));
}

#[tokio::test]
async fn change_whose_response_is_lost_is_applied_once_and_reported_as_done() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register("s", schema("x")).await;
    api.register("s", schema("y")).await;
    let lost = broker.inject(Fault::on(ApiKey::Produce).times(1).lose_answer());
    assert_eq!(api.ok("DELETE /subjects/s/versions/latest", "").await, 2);
    let dropped = broker.inject(Fault::on(ApiKey::Produce).times(1).drop_connection());
    assert_eq!(api.register("s", schema("z")).await, 3);
    assert_eq!((lost.hits(), dropped.hits(), api.get("/subjects/s/versions").await), (1, 1, json!([1, 3])));
}

#[tokio::test]
async fn writer_waits_out_the_write_timeout_after_a_barrier_of_another_producer_id() {
    let _timer = Timer::RegistryTakeover.set_ms(2000);
    let broker = TestBroker::start().await;
    create(&broker, 1, "compact").await;
    let (producer, began) = (Producer::new(&client_config(&broker)).unwrap(), Instant::now());
    producer
        .send(Record::to("_schemas").key(ottla_schemas::store::BARRIER_KEY))
        .await
        .unwrap()
        .await
        .unwrap();
    let api = start(&broker);
    // The other writer's batch arrives after the new barrier, which does not fence it.
    let late = async {
        until_async(async || end_offset(&broker).await >= 2).await;
        let key = r#"{"keytype":"SCHEMA","subject":"old","version":1,"magic":1}"#;
        let value = json!({ "id": 1, "schema": schema("old")["schema"] }).to_string();
        producer.send(Record::to("_schemas").key(key).value(&value)).await.unwrap().await.unwrap();
    };
    assert_eq!(tokio::join!(api.register("new", schema("new")), late).0, 2);
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn known_schemas_are_served_without_the_cluster_but_none_is_reported_missing() {
    let broker = TestBroker::start().await;
    let api = start_with(local(client_config(&broker).with("default.api.timeout.ms", 1500).unwrap()));
    api.register("s", schema("x")).await;
    broker.inject(Fault::on(ApiKey::ListOffsets).error(ErrorCode::LeaderNotAvailable));
    assert_eq!(api.get("/subjects/s/versions/latest").await["id"], 1);
    assert_eq!((api.get("/schemas/ids/1").await, api.register("s", schema("x")).await), (schema("x"), 1));
    api.fails(50002, "GET /schemas/ids/2", "").await;
}

#[tokio::test]
async fn instance_follows_a_topic_that_is_deleted_and_created_again() {
    let broker = TestBroker::start().await;
    let config = client_config(&broker).with("default.api.timeout.ms", 2000).unwrap();
    let api = start_with(local(config));
    api.register("old", schema("old")).await;
    admin(&broker).delete_topic("_schemas").await.unwrap();
    let other = start(&broker);
    for subject in ["a", "b", "c"] {
        other.register(subject, schema(subject)).await;
    }
    assert_eq!(api.register("d", schema("d")).await, 4);
    assert_eq!(api.get("/subjects").await, json!(["a", "b", "c", "d"]));
}

#[tokio::test]
async fn ids_of_deleted_records_are_not_given_again() {
    let broker = TestBroker::start().await;
    let old = start(&broker);
    assert_eq!((old.register("a", schema("a")).await, old.register("b", schema("b")).await), (1, 2));
    let policy = |value: &str| [("cleanup.policy".to_owned(), ConfigChange::Set(value.into()))];
    admin(&broker).alter_configs(&resource(), &policy("delete")).await.unwrap();
    admin(&broker).delete_records(&TopicPartition::new("_schemas", 0), None).await.unwrap();
    admin(&broker).alter_configs(&resource(), &policy("compact")).await.unwrap();
    assert_eq!(start(&broker).register("c", schema("c")).await, 4);
    assert_eq!((old.register("d", schema("d")).await, old.get("/schemas/ids/1").await), (5, schema("a")));
}
