//! The metadata of data contracts: `confluent:version`, reserved fields and tags.

use super::*;

fn properties(properties: Value) -> Value {
    json!({ "metadata": { "properties": properties } })
}

fn version_property(topic: &Topic, id: i32) -> Option<String> {
    topic.catalog.schema(".", id).unwrap().definition.property("confluent:version").map(String::from)
}

#[test]
fn version_property_follows_the_version_and_is_optional_in_a_lookup() {
    let mut topic = Topic::default();
    let first = |version: Value| with(body(&["x"]), properties(with(json!({ "owner": "o" }), version)));
    assert_eq!(topic.register("s", first(json!({ "confluent:version": "1" }))), Ok((1, 1)));
    assert_eq!([0; 2].map(|_| topic.register("s", body(&["x", "y?"]))), [Ok((2, 2)); 2]);
    assert_eq!([1, 2].map(|id| version_property(&topic, id).unwrap()), ["1", "2"]);
    assert_eq!(topic.find("s", first(json!({}))), Some(1));
    assert_eq!(topic.find("s", first(json!({ "confluent:version": "2" }))), None);

    topic.register("plain", body(&["z"])).unwrap();
    let find =
        |number| topic.find("plain", with(body(&["z"]), properties(json!({ "confluent:version": number }))));
    assert_eq!((version_property(&topic, 3), find("1"), find("2")), (None, Some(3), None));
}

#[test]
fn version_of_a_request_selects_the_existing_version_and_sets_the_property() {
    let mut topic = Topic::default();
    let as_version = |fields, version: i32| with(body(fields), json!({ "version": version }));
    topic.register("s", body(&["x"])).unwrap();
    topic.register("s", body(&["x", "y?"])).unwrap();
    assert_eq!(topic.register("s", as_version(&["x", "y?"], -1)), Ok((2, 2)));
    assert_eq!([0; 2].map(|_| topic.register("s", as_version(&["x"], -1))), [Ok((3, 3)); 2]);
    assert_eq!([0; 2].map(|_| topic.register("s", as_version(&["x"], 4))), [Ok((4, 4)); 2]);
    assert_eq!([3, 4].map(|id| version_property(&topic, id).unwrap()), ["3", "4"]);
    assert_eq!([2, 6].map(|it| topic.register("s", as_version(&["x"], it))), [Err(42201); 2]);
}

#[test]
fn validate_fields_keeps_reserved_names_unused_and_reserved() {
    let mut topic = Topic::default();
    let reserving =
        |fields, names: &str| with(body(fields), properties(json!({ "confluent:reserved": names })));
    assert!(topic.register("unchecked", reserving(&["cost"], "cost")).is_ok());
    topic.configure("s", json!({ "validateFields": true, "compatibility": "NONE" })).unwrap();
    assert!(topic.rejection("s", reserving(&["cost"], "a, cost")).contains("RESERVED_FIELD at cost"));
    topic.register("s", reserving(&["x"], "a, cost")).unwrap();
    assert_eq!(topic.register("s", body(&["cost"])), Err(409));
    assert!(topic.rejection("s", reserving(&["y"], "cost")).contains("RESERVED_FIELD_REMOVED at a"));
    for (format, text) in
        [("JSON", r#"{"properties":{"cost":{}}}"#), ("PROTOBUF", "message M { optional int32 cost = 1; }")]
    {
        assert_eq!(topic.register("s", json!({ "schemaType": format, "schema": text })), Err(409));
    }
}

#[test]
fn request_that_would_change_tags_is_rejected_by_the_name_of_its_field() {
    let mut topic = Topic::default();
    let tags =
        json!([{ "schemaEntity": { "entityPath": "R.x", "entityType": "sr_field" }, "tags": ["PII"] }]);
    for name in ["schemaTagsToAdd", "schemaTagsToRemove"] {
        assert!(topic.rejection("s", with(body(&["x"]), json!({ name: tags }))).contains(name));
    }
    let tagged = json!({ "schema": avro(&["x"]).replace("\"int\"", r#""int","confluent:tags":["PII"]"#) });
    let propagating =
        json!({ "schemaTagsToAdd": [], "schemaTagsToRemove": null, "propagateSchemaTags": true });
    topic.register("s", with(tagged, propagating.clone())).unwrap();
    assert!(topic.rejection("s", with(body(&["x", "y?"]), propagating)).contains("propagateSchemaTags"));
}

#[test]
fn force_skips_only_the_comparison() {
    let mut topic = Topic::default();
    topic.register("s", body(&["x"])).unwrap();
    let mut force = |body| {
        let request = Registration { force: Force::Yes, ..request(body).unwrap() };
        topic
            .run(|it| it.register(&Subject::new("s"), &request, Authority::Subject, &Budget::default()))
            .map(drop)
    };
    assert_eq!([force(body(&["y"])), force(body(&["not-a-name"]))], [Ok(()), Err(42201)]);
}

#[test]
fn malformed_rules_and_metadata_are_rejected_by_name_unless_they_are_stored_already() {
    let mut topic = Topic::default();
    let rule = |more: Value| with(json!({ "name": "r", "type": "CEL" }), more);
    let domain = |more: Value| json!({ "domainRules": [rule(more)] });
    for (rule_set, cause) in [
        (domain(json!({ "kind": "CONDITON" })), "domainRules[0].kind must be TRANSFORM or"),
        (domain(json!({ "type": null })), "domainRules[0].type is missing"),
        (domain(json!({ "name": "1st" })), "domainRules[0].name must"),
        (domain(json!({ "params": [] })), "domainRules[0].params must"),
        (domain(json!({ "mode": "READ", "onFailure": "DLQ,NONE" })), "mode must be WRITEREAD if"),
        (json!({ "migrationRules": [rule(json!({}))] }), "migrationRules[0].mode must be UPGRADE,"),
        (with(domain(json!({})), json!({ "encodingRules": [rule(json!({}))] })), "of an earlier rule"),
        (json!({ "domainRules": 5 }), "domainRules must be a list"),
        (json!({ "domainRules": [5] }), "domainRules[0].name must"),
    ] {
        let rejection = topic.rejection("s", with(body(&["x"]), json!({ "ruleSet": rule_set })));
        assert!(rejection.starts_with("Invalid ruleSet: ") && rejection.contains(cause), "{rejection}");
        assert_eq!(topic.configure("s", json!({ "overrideRuleSet": rule_set })), Err(42210));
    }
    let malformed = json!({ "schema": "\"int\"", "metadata": { "properties": [1] } });
    assert!(topic.rejection("s", malformed.clone()).contains("properties must be an object of strings"));
    assert_eq!(topic.configure("s", json!({ "defaultMetadata": { "tags": { "a": "b" } } })), Err(42201));

    let stored = with(malformed.clone(), json!({ "id": 1 })).to_string();
    topic.append(r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, Some(&stored)).unwrap();
    assert_eq!(topic.register("s", malformed), Ok((1, 1)));
    let valid = json!({ "ruleSet": domain(json!({ "onFailure": "DLQ,NONE", "future": [{}] })) });
    assert_eq!(
        topic.register("t", with(with(body(&["x"]), properties(json!({ "n": 1 }))), valid)),
        Ok((2, 1))
    );
}

#[test]
fn rule_of_a_later_config_gives_a_known_schema_a_new_version_with_the_defaults_of_rules() {
    let mut topic = Topic::default();
    topic.register("s", body(&["x"])).unwrap();
    let rules =
        json!({ "domainRules": [{ "name": "r", "type": "MASK", "mode": null, "params": { "n": 1 } }] });
    topic.configure("s", json!({ "overrideRuleSet": rules })).unwrap();
    assert_eq!([0; 2].map(|_| topic.register("s", body(&["x"]))), [Ok((2, 2)); 2]);
    let stored = topic.catalog.schema(".", 2).unwrap().definition.rule_set.clone().unwrap();
    let rule = r#"{"name":"r","type":"MASK","params":{"n":"1"},"kind":"TRANSFORM","mode":"WRITEREAD"}"#;
    assert_eq!(stored.text(), format!(r#"{{"domainRules":[{rule}]}}"#));
}

#[test]
fn stored_rule_without_its_defaults_is_found_with_and_without_them() {
    let mut topic = Topic::default();
    let rule = |more| {
        let rules = [with(json!({ "name": "r", "type": "MASK" }), more)];
        with(body(&["x"]), json!({ "ruleSet": { "domainRules": rules } }))
    };
    let stored = with(rule(json!({})), json!({ "id": 1 })).to_string();
    topic.append(r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, Some(&stored)).unwrap();
    let found = [json!({}), json!({ "kind": "TRANSFORM", "mode": "WRITEREAD" }), json!({ "mode": "READ" })];
    assert_eq!(found.map(|more| topic.find("s", rule(more))), [Some(1), Some(1), None]);
}

#[test]
fn property_is_text_and_counts_even_if_it_is_empty_or_false() {
    let mut topic = Topic::default();
    topic.register("s", body(&["x"])).unwrap();
    let values = [json!(""), json!(false), json!("false"), json!(1), json!("1")];
    let ids =
        values.map(|it| topic.register("s", with(body(&["x"]), properties(json!({ "p": it })))).unwrap().0);
    assert_eq!(ids, [2, 3, 3, 4, 4]);
    let stored = topic.catalog.schema(".", 4).unwrap().definition.metadata.clone().unwrap();
    assert_eq!(stored.text(), r#"{"properties":{"p":"1"}}"#);
}
