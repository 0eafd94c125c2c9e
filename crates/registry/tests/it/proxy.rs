//! HTTP produce and fetch.

use futures_util::future::join_all;
use ottla_client::admin::NewTopic;
use ottla_poll::until_async;
use ottla_testing::{ApiKey, ErrorCode, Fault};

use super::*;

/// Returns the proxy of a cluster with the topic `t`, for binary and for JSON records.
async fn start_proxy(broker: &TestBroker) -> [Api; 2] {
    let configs = vec![("max.message.bytes".to_owned(), "100000".to_owned())];
    let topic = NewTopic { name: "t".into(), partitions: Some(2), configs, ..NewTopic::default() };
    admin(broker).create_topic(&topic).await.unwrap();
    let api = Api::new(ottla_registry::proxy(local(client_config(broker))));
    ["binary", "json"].map(|kind| {
        let media_type = format!("application/vnd.kafka.{kind}.v2+json");
        api.with("content-type", &media_type).with("accept", &media_type)
    })
}

#[tokio::test]
async fn records_are_produced_and_fetched_in_both_embeddings() {
    let broker = TestBroker::start().await;
    let [binary, json] = start_proxy(&broker).await;
    let records = json!({ "records": [{ "key": "k", "value": { "a": [1] }, "partition": 1 }, { "key": 7, "partition": 1 }] });
    let offset = |offset| json!({ "partition": 1, "offset": offset, "error_code": null, "error": null });
    assert_eq!(json.ok("POST /topics/t", records).await["offsets"], json!([offset(0), offset(1)]));
    assert_eq!(
        binary.ok("POST /topics/t/partitions/1", json!({ "records": [{ "value": "/wA=" }] })).await["offsets"]
            [0],
        offset(2)
    );

    let record = |offset, key, value| json!({ "topic": "t", "partition": 1, "offset": offset, "key": key, "value": value });
    let path = "/topics/t/partitions/1/records";
    let expected = json!([record(0, json!("k"), json!({ "a": [1] })), record(1, json!(7), json!(null))]);
    assert_eq!(json.get(&format!("{path}?offset=0&timeout=0")).await, expected);
    assert!(json.fails(40601, &format!("GET {path}?offset=2"), "").await.contains("offset 2 is not JSON"));
    assert_eq!(binary.get(&format!("{path}?offset=2")).await, json!([record(2, json!(null), json!("/wA="))]));
    assert_eq!(binary.get(&format!("{path}?max_bytes=1")).await.as_array().unwrap().len(), 1);
    assert_eq!(binary.get(&format!("{path}?offset=3&timeout=10")).await, json!([]));
    binary.fails(40002, &format!("GET {path}?offset=9&timeout=0"), "").await;

    let (waiting, later) = (format!("{path}?offset=3&timeout=30000"), json!({ "records": [{ "value": 1 }] }));
    assert_eq!(
        tokio::join!(json.get(&waiting), json.ok("POST /topics/t/partitions/1", later)).0[0]["offset"],
        3
    );
}

#[tokio::test]
async fn malformed_record_fails_its_request_and_nothing_is_written() {
    let broker = TestBroker::start().await;
    let [binary, _] = start_proxy(&broker).await;
    let good = json!({ "value": "YQ==", "partition": 0 });
    for (code, record) in [
        (42201, json!({ "value": "not base64!" })),
        (42201, json!({ "value": 1 })),
        (42201, json!({ "key": "YQ==", "valeu": "YQ==" })),
        (42201, json!({ "value": "YQ==", "partition": "0" })),
        (42201, json!("YQ==")),
        (40402, json!({ "value": "YQ==", "partition": 2 })),
    ] {
        binary.fails(code, "POST /topics/t", json!({ "records": [good, record] })).await;
    }
    binary.fails(42201, "POST /topics/t", json!({ "records": [] })).await;
    binary.fails(40401, "POST /topics/missing", json!({ "records": [good] })).await;
    binary.fails(40402, "GET /topics/t/partitions/-1/records", "").await;
    binary
        .with("content-type", "application/json")
        .fails(415, "POST /topics/t", json!({ "records": [good] }))
        .await;
    assert_eq!(binary.get("/topics/t/partitions/0/records?timeout=0").await, json!([]));
    assert_eq!(binary.get("/topics").await, json!(["t"]));
}

#[tokio::test]
async fn record_that_the_broker_rejects_has_its_own_error() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let records = json!([{ "value": "x".repeat(200_000), "partition": 0 }, { "value": "x", "partition": 1 }]);
    let offsets = json.ok("POST /topics/t", json!({ "records": records })).await["offsets"].take();
    assert!(
        offsets[0]["error_code"] == 1 && offsets[0]["error"].to_string().contains("MESSAGE_TOO_LARGE"),
        "{offsets}"
    );
    assert_eq!(offsets[1]["offset"], 0);
}

/// Returns the field `name` of each element.
fn column(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|it| it[name].clone()).collect()
}

#[tokio::test]
async fn valid_records_are_written_in_order_between_records_that_are_rejected_for_any_reason() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let configs = [("cleanup.policy", "compact"), ("max.message.bytes", "1000")];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let topic = NewTopic { name: "c".into(), partitions: Some(1), configs, ..NewTopic::default() };
    admin(&broker).create_topic(&topic).await.unwrap();
    let records = Value::from_iter((0..600).map(|n| match n % 7 {
        2 => json!({ "value": n }),
        5 => json!({ "key": n, "value": "x".repeat(2000) }),
        _ => json!({ "key": n }),
    }));
    let results = json.ok("POST /topics/c", json!({ "records": records })).await["offsets"].take();
    let mut written = Vec::new();
    for (n, result) in results.as_array().unwrap().iter().enumerate() {
        let has_failed = |code: &str| result["error_code"] == 1 && result["error"].to_string().contains(code);
        match n % 7 {
            2 => assert!(has_failed("without key"), "{result}"),
            5 => assert!(has_failed("MESSAGE_TOO_LARGE"), "{result}"),
            _ => {
                assert_eq!(result["offset"], written.len(), "{result}");
                written.push(n);
            }
        }
    }
    assert_eq!(column(&json.get("/topics/c/partitions/0/records").await, "key"), json!(written));
}

#[tokio::test]
async fn each_record_is_written_once_despite_lost_responses_and_forgotten_sequences() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let once = || Fault::on(ApiKey::Produce).times(1);
    let faults = [
        once().lose_answer(),
        once().error(ErrorCode::NotLeaderOrFollower),
        once().error(ErrorCode::UnknownProducerId),
        once().error(ErrorCode::InvalidTimestamp),
        once().drop_connection(),
    ];
    for (n, fault) in (0..).step_by(2).zip(faults) {
        let (armed, records) =
            (broker.inject(fault), json!({ "records": [{ "value": n }, { "value": n + 1 }] }));
        let response = json.ok("POST /topics/t/partitions/0", records).await;
        assert_eq!(
            (column(&response["offsets"], "offset"), armed.hits()),
            (json!([n, n + 1]), 1),
            "{response}"
        );
    }
    assert_eq!(column(&json.get("/topics/t/partitions/0/records").await, "value"), Value::from_iter(0..10));
}

#[tokio::test]
async fn cancelled_request_does_not_delay_or_fail_the_next_one() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let (line, record) = ("POST /topics/t/partitions/0", |n: i32| json!({ "records": [{ "value": n }] }));
    json.ok(line, record(0)).await;
    let armed =
        broker.inject(Fault::on(ApiKey::Produce).times(1).delay(std::time::Duration::from_secs(3600)));
    let has_arrived = async {
        until_async(async || armed.hits() > 0).await;
        assert_eq!(json.ok(line, record(2)).await["offsets"][0]["offset"], 1);
    };
    tokio::select! {
        response = json.ok(line, record(1)) => panic!("{response}"),
        () = has_arrived => {}
    }
    for n in [3, 4] {
        assert_eq!(json.ok(line, record(n)).await["offsets"][0]["offset"], n - 1);
    }
}

#[tokio::test]
async fn records_with_equal_keys_go_to_the_partition_that_a_producer_chooses() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let producer = ottla_client::Producer::new(&client_config(&broker)).unwrap();
    for key in 0..8 {
        let text = key.to_string();
        let sent = producer.send(ottla_client::Record::to("t").key(&text)).await.unwrap().await.unwrap();
        let response = json.ok("POST /topics/t", json!({ "records": [{ "key": key }] })).await;
        assert_eq!(response["offsets"][0]["partition"], sent.partition);
    }
}

#[tokio::test]
async fn more_fetches_wait_than_can_read_and_a_ready_one_is_served_before_them() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let record = json!({ "records": [{ "value": 1 }] });
    let waiting = join_all((0..40).map(|_| json.get("/topics/t/partitions/0/records?timeout=30000")));
    let others = async {
        json.ok("POST /topics/t/partitions/1", &record).await;
        assert_eq!(json.get("/topics/t/partitions/1/records").await[0]["value"], 1);
        json.ok("POST /topics/t/partitions/0", &record).await;
    };
    assert!(tokio::join!(waiting, others).0.iter().all(|records| records[0]["value"] == 1));
}

#[tokio::test]
async fn fields_that_would_change_the_records_are_rejected_by_name() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    for name in ["key_schema", "key_schema_id", "value_schema", "value_schema_id", "partition"] {
        let body = json!({ name: 1, "records": [{ "value": 1 }] });
        assert!(json.fails(42201, "POST /topics/t", body).await.contains(name));
    }
    json.ok("POST /topics/t", json!({ "value_schema": null, "note": 1, "records": [{ "value": 1 }] })).await;
}

#[tokio::test]
async fn fetch_of_a_delayed_topic_ends_at_its_timeout_or_when_a_record_is_due() {
    let broker = TestBroker::start().await;
    let [_, json] = start_proxy(&broker).await;
    let configs = [("delivery.delay.ms", "120000"), ("message.timestamp.type", "LogAppendTime")];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    admin(&broker)
        .create_topic(&NewTopic { name: "late".into(), configs, ..NewTopic::default() })
        .await
        .unwrap();
    json.ok("POST /topics/late", json!({ "records": [{ "value": 1 }] })).await;
    assert_eq!(json.get("/topics/late/partitions/0/records?timeout=10").await, json!([]));
    let waiting = json.get("/topics/late/partitions/0/records?timeout=30000");
    assert_eq!(tokio::join!(waiting, broker.advance(std::time::Duration::from_secs(120))).0[0]["value"], 1);
}
