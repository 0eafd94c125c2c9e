//! Requests whose work exceeds the small budget of the first attempt, or the full one.

use super::*;

#[tokio::test]
async fn schemas_that_expand_beyond_the_budget_are_invalid() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    let names = Value::from_iter((0..100_000).map(|n| format!("a{n:x}")));
    let fields = json!([{ "name": "f", "type": names }]);
    let avro = json!({ "type": "record", "name": "R", "namespace": "n".repeat(1000), "fields": fields });
    let pattern = json!({ "pattern": format!("(?i){}", r"[\p{Any}]{0}".repeat(600)) });
    for (format, text) in [("AVRO", avro), ("JSON", pattern)] {
        let body = json!({ "schemaType": format, "schema": text.to_string() });
        let message = api.fails(42201, "POST /compatibility/subjects/s/versions", body).await;
        assert!(message.contains("too large"), "{message}");
    }
}

#[tokio::test]
async fn concurrent_large_registrations_of_one_subject_all_get_a_version() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    let register = |n: u8| {
        let mut body = schema(&format!("f{n}"));
        body["metadata"] = json!({ "properties": { "filler": "x".repeat(500_000) } });
        let api = api.at([127, 0, 0, n]);
        tokio::spawn(async move { api.ok("POST /subjects/s/versions", body).await })
    };
    for request in [1, 2, 3].map(register) {
        request.await.unwrap();
    }
    assert_eq!(api.get("/subjects/s/versions").await, json!([1, 2, 3]));
}

#[tokio::test]
async fn numbers_in_metadata_keep_their_digits() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    let body = |last| format!(r#"{{"schema":"\"int\"","metadata":{{"n":10000000000000000000{last}}}}}"#);
    for id in [1, 2] {
        assert_eq!(api.ok("POST /subjects/s/versions", body(id)).await["id"], id);
    }
    let (_, text) = start(&broker).send_for_bytes("GET /schemas/ids/2", "").await;
    assert_eq!(text, r#"{"metadata":{"n":100000000000000000002},"schema":"\"int\""}"#);
}
