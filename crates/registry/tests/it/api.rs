//! The routes of the registry, with their parameters and errors.

use super::*;

#[tokio::test]
async fn schema_is_read_by_subject_version_id_and_guid() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    assert_eq!((api.get("/").await, api.get("/subjects").await), (json!({}), json!([])));
    let first = api.ok("POST /subjects/a%2Fb+c/versions", schema("x")).await;
    assert_eq!(
        (&first["id"], &first["version"], &first["schema"]),
        (&json!(1), &json!(1), &schema("x")["schema"])
    );
    let tagged = json!({ "schema": schema("y")["schema"], "metadata": { "properties": { "owner": "me" } } });
    assert_eq!((api.register("a%2Fb+c", tagged).await, api.register("d", schema("x")).await), (2, 1));

    assert_eq!(api.get("/subjects").await, json!(["a/b+c", "d"]));
    assert_eq!(api.get("/subjects?offset=1&limit=5").await, json!(["d"]));
    assert_eq!(api.get("/subjects?subjectPrefix=a&limit=-1").await, json!(["a/b+c"]));
    assert_eq!(api.get("/subjects/a%2Fb+c/versions").await, json!([1, 2]));
    for path in ["versions/2", "versions/latest", "versions/-1", "metadata?key=owner&value=me"] {
        let found = api.get(&format!("/subjects/a%2Fb+c/{path}")).await;
        assert_eq!(
            (&found["id"], &found["metadata"]["properties"]["owner"]),
            (&json!(2), &json!("me")),
            "{path}"
        );
    }
    assert_eq!(api.ok("POST /subjects/d", schema("x")).await["guid"], first["guid"]);
    assert_eq!(api.get("/schemas/ids/1").await, schema("x"));
    assert_eq!(api.get(&format!("/schemas/guids/{}", first["guid"].as_str().unwrap())).await, schema("x"));
    assert_eq!(api.get("/schemas/ids/1/schema").await, api.get("/subjects/d/versions/1/schema").await);
    assert_eq!(api.get("/schemas/ids/1/subjects").await, json!(["a/b+c", "d"]));
    assert_eq!(api.get("/schemas/ids/1/versions?offset=1").await, json!([{ "subject": "d", "version": 1 }]));
    let latest = api.get("/schemas?latestOnly=True").await;
    assert_eq!(Vec::from_iter(latest.as_array().unwrap().iter().map(|it| it["id"].clone())), [2, 1]);
    assert_eq!(api.get("/schemas/types").await, json!(["JSON", "PROTOBUF", "AVRO"]));
    assert_eq!(api.get("/associations/resources/-/orders").await, json!([]));
    assert_eq!(
        api.get("/v1/metadata/id").await["id"],
        *admin(&broker).metadata().await.unwrap().cluster_id.clone().unwrap()
    );

    assert_eq!(api.ok("DELETE /subjects/d", "").await, json!([1]));
    assert_eq!(api.get("/subjects?deletedOnly=true").await, json!(["d"]));
    assert_eq!(api.get("/subjects/d/versions/1?deleted=true").await["deleted"], true);
    assert_eq!(api.ok("DELETE /subjects/d/versions/latest?permanent=true", "").await, 1);
    assert_eq!(api.get("/subjects?deleted=true").await, json!(["a/b+c"]));
}

#[tokio::test]
async fn errors_have_the_codes_and_messages_that_clients_match() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register("s", schema("x")).await;
    let (none, large) = (json!(null), json!({ "schema": format!("\"string\"{}", " ".repeat(1 << 20)) }));
    let deep = json!({ "schemaType": "JSON", "schema": format!("{}true{}", r#"{"not":"#.repeat(5000), "}".repeat(5000)) });
    for (code, line, body, message) in [
        (40401, "GET /subjects/t/versions", &none, "Subject 't' not found."),
        (40402, "GET /subjects/s/versions/2", &none, "Version 2 not found."),
        (40403, "GET /schemas/ids/9", &none, "Schema 9 not found"),
        (40403, "POST /subjects/s", &schema("y"), "Schema not found"),
        (40408, "GET /config/s", &none, "Subject 's' does not have"),
        (40409, "GET /mode/s", &none, "Subject 's' does not have"),
        (
            409,
            "POST /subjects/s/versions",
            &json!({ "schema": "\"int\"" }),
            "Schema being registered is incompatible",
        ),
        (42201, "POST /subjects/s/versions", &json!({ "schema": "{" }), "Invalid schema"),
        (42201, "POST /subjects/s", &json!({ "schema": "{" }), "Invalid schema"),
        (42201, "POST /subjects/t/versions", &deep, "Invalid schema"),
        (42202, "GET /subjects/s/versions/0", &none, "The specified version '0' is not a valid version id."),
        (42203, "PUT /config", &json!({ "compatibility": "ANY" }), "Invalid compatibility level"),
        (42204, "PUT /mode", &json!({ "mode": "ANY" }), "Invalid mode"),
        (42208, "POST /subjects/a%00/versions", &schema("x"), "The specified subject"),
        (42209, "POST /subjects/t/versions", &large, "The schema has 1048584 bytes"),
        (413, "POST /subjects/t/versions", &json!({ "list": vec![0; 600_000] }), "The request body has more"),
        (422, "POST /subjects/s/versions", &none, "The request body must be"),
        (400, "GET /subjects?limit=many", &none, "The parameter limit=many"),
        (404, "GET /schemas/ids/one", &none, "HTTP 404 Not Found"),
        (405, "PUT /subjects", &none, "HTTP 405"),
    ] {
        let actual = api.fails(code, line, body).await;
        assert!(actual.starts_with(message), "{line}: {actual}");
    }
    api.fails(400, "POST /subjects/s/versions", "{").await;
    api.with("content-type", "text/plain").fails(415, "POST /subjects/s/versions", schema("y")).await;
    api.with("accept", "text/html").fails(406, "GET /subjects", "").await;
    let java = api.with("accept", "text/html, image/gif, *; q=.2, */*; q=.2");
    assert_eq!(
        java.with("content-type", "application/json; charset=UTF-8").register("s", schema("y")).await,
        2
    );
}

#[tokio::test]
async fn configs_modes_aliases_and_checks_follow_their_subject() {
    let broker = TestBroker::start().await;
    let (api, other) = (start(&broker), json!({ "schema": "\"int\"" }));
    assert_eq!(api.get("/config").await, json!({ "compatibilityLevel": "BACKWARD" }));
    assert_eq!(
        api.ok("POST /compatibility/subjects/s/versions/latest", &other).await,
        json!({ "is_compatible": true })
    );
    api.register("s", schema("x")).await;
    for path in ["versions", "versions/1", "versions/latest"] {
        let checked = api.ok(&format!("POST /compatibility/subjects/s/{path}?verbose=true"), &other).await;
        assert!(
            checked["is_compatible"] == false && checked["messages"][0].to_string().contains("TYPE_MISMATCH"),
            "{checked}"
        );
    }
    assert_eq!(
        api.ok("PUT /config/s", json!({ "compatibility": "none" })).await,
        json!({ "compatibility": "NONE" })
    );
    api.ok("PUT /config/nickname", json!({ "alias": "s" })).await;
    assert_eq!(api.register("nickname", other).await, 2);
    assert_eq!(api.get("/subjects/nickname/versions/latest").await["subject"], "s");
    assert_eq!(api.ok("DELETE /config/s", "").await, json!({ "compatibilityLevel": "NONE" }));
    assert_eq!(api.get("/config/s?defaultToGlobal=true").await["compatibilityLevel"], "BACKWARD");
    api.fails(42205, "PUT /mode/s", json!({ "mode": "IMPORT" })).await;
    api.ok("PUT /mode/s?force=true", json!({ "mode": "IMPORT" })).await;
    assert_eq!(api.register("s", json!({ "schema": "\"long\"", "id": 50, "version": 9 })).await, 50);
    assert_eq!(api.ok("DELETE /mode/s", "").await, json!({ "mode": "IMPORT" }));
    assert_eq!(api.get("/mode/s?defaultToGlobal=true").await, api.get("/mode").await);
}

#[tokio::test]
async fn context_is_selected_by_the_subject_or_by_the_base_url() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    api.register("s", schema("x")).await;
    assert_eq!(api.ok("POST /contexts/.eu/subjects/t/versions", schema("y")).await["id"], 1);
    assert_eq!(api.get("/contexts").await, json!([".", ".eu"]));
    assert_eq!(api.get("/subjects").await, json!([":.eu:t", "s"]));
    assert_eq!(api.get("/contexts/eu/subjects").await, json!([":.eu:t"]));
    assert_eq!(api.get("/schemas/ids/1?subject=s").await, schema("x"));
    for path in ["/schemas/ids/1?subject=:.eu:", "/schemas/ids/1?subject=t", "/contexts/.eu/schemas/ids/1"] {
        assert_eq!(api.get(path).await, schema("y"), "{path}");
    }
}

#[tokio::test]
async fn protobuf_text_and_descriptor_have_one_id_and_are_served_in_both_forms() {
    let broker = TestBroker::start().await;
    let api = start(&broker);
    let money =
        json!({ "schemaType": "PROTOBUF", "schema": "syntax = 'proto3'; package shop; message Money {}" });
    api.register("money", money).await;
    let text =
        "syntax = 'proto3'; package shop; import 'money.proto'; import 'google/protobuf/timestamp.proto';
                message Order { map<string, Money> prices = 1; google.protobuf.Timestamp created_at = 2; }";
    let references = json!([{ "name": "money.proto", "subject": "money", "version": 1 }]);
    let order = json!({ "schemaType": "PROTOBUF", "schema": text, "references": references });
    assert_eq!(api.register("order", order).await, 2);
    assert!(api.get("/schemas/ids/2").await["schema"].as_str().unwrap().contains("map<string, "));
    let descriptor = api.get("/schemas/ids/2?format=serialized").await;
    assert!(!descriptor["schema"].as_str().unwrap().contains(' '), "{descriptor}");
    assert_eq!(api.register("other", descriptor).await, 2);
    assert_eq!(api.get("/subjects/money/versions/1/referencedby").await, json!([2]));
    api.fails(42206, "DELETE /subjects/money", "").await;
}
