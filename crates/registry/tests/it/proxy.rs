//! HTTP produce and fetch.

use ottla_client::admin::NewTopic;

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
