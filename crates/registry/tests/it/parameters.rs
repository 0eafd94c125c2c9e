//! Parameters of Confluent's that change a response, which are applied or rejected by name.

use super::*;

#[tokio::test]
async fn parameters_of_lists_are_applied() {
    let broker = TestBroker::start().await;
    let (api, mut ruled) = (start(&broker), schema("y"));
    ruled["ruleSet"] = json!({ "domainRules": [{ "name": "r", "type": "CEL" }] });
    for (subject, body) in [("s", schema("x")), ("s", ruled), ("t", schema("z"))] {
        api.register(subject, body).await;
    }
    let ids = async |query: &str| {
        let list = api.get(&format!("/schemas?{query}")).await;
        Vec::from_iter(list.as_array().unwrap().iter().map(|it| it["id"].as_i64().unwrap()))
    };
    assert_eq!((ids("ruleType=CEL").await, ids("ruleType=JSONATA").await), (vec![2], vec![]));
    api.ok("PUT /config/nickname", json!({ "alias": "t" })).await;
    assert_eq!(
        (ids("subjectPrefix=nick").await, ids("subjectPrefix=nick&aliases=true").await),
        (vec![], vec![3])
    );
    assert_eq!(api.get("/schemas?subjectPrefix=t&aliases=true").await[0]["aliases"], Value::Null);
    assert_eq!(api.get("/schemas?aliases=true").await[2]["aliases"], json!(["nickname"]));
    api.ok("DELETE /subjects/s/versions/1", "").await;
    assert_eq!(api.get("/subjects/s/versions?deletedAsNegative=true").await, json!([-1, 2]));
}

#[tokio::test]
async fn parameters_of_changes_are_applied() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register(":.eu:r", schema("x")).await;
    let user = json!({ "schema": r#"["R"]"#, "references": [{ "name": "R", "subject": "r", "version": 1 }] });
    for _ in 0..2 {
        let response = api.ok("POST /subjects/:.eu:u/versions?format=resolved", &user).await;
        assert!(response["schema"].as_str().unwrap().contains("fields"), "{response}");
    }
    let qualified = api.get("/subjects/:.eu:u/versions/1?referenceFormat=qualified").await;
    assert_eq!(qualified["references"][0]["subject"], ":.eu:r");
    let other = json!({ "schema": "\"int\"" });
    api.fails(409, "POST /subjects/:.eu:u/versions", &other).await;
    assert_eq!(api.ok("POST /subjects/:.eu:u/versions?force=true", &other).await["version"], 2);

    for (line, body) in [("DELETE /mode/:.eu:?recursive=true", ""), ("PUT /mode/:.eu:u", r#"{"mode":null}"#)]
    {
        api.ok("PUT /mode/:.eu:u", json!({ "mode": "READONLY" })).await;
        api.ok(line, body).await;
        api.fails(40409, "GET /mode/:.eu:u", "").await;
    }
}

#[tokio::test]
async fn parameters_that_are_not_supported_are_rejected_by_name() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register("plain", schema("x")).await;
    api.register("tagged", json!({ "schema": r#"{"type":"int","confluent:tags":["PII"]}"# })).await;
    api.register("proto", json!({ "schemaType": "PROTOBUF", "schema": "message M {}" })).await;
    for (line, name) in [
        ("GET /schemas/ids/2?findTags=*", "findTags"),
        ("GET /subjects/proto/versions/1?format=ignore_extensions", "format=ignore_extensions"),
        ("POST /subjects/new/versions?format=logical", "format=logical"),
        ("GET /schemas?lifecycle=STRONG", "lifecycle"),
    ] {
        assert_eq!(api.fails(422, line, schema("y")).await, format!("The parameter {name} is not supported"));
    }
    assert_eq!(api.get("/schemas/ids/1?findTags=*&future=1").await, schema("x"));
    api.fails(40401, "GET /subjects/new/versions", "").await;
}

#[tokio::test]
async fn subject_without_a_qualifier_is_read_from_another_context() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register(":.dr:pay-value", schema("x")).await;
    assert_eq!(api.get("/subjects/pay-value/versions/latest").await["subject"], ":.dr:pay-value");
    assert_eq!(api.ok("POST /subjects/pay-value", schema("x")).await["subject"], ":.dr:pay-value");
    api.fails(40401, "POST /subjects/pay-value", schema("y")).await;
    api.fails(40401, "DELETE /subjects/pay-value", "").await;
}
