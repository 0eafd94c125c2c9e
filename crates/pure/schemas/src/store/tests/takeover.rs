//! The topics that other registries and compaction leave.

use super::*;

fn key(subject: &str, version: i32) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#)
}

fn value(subject: &str, version: i32, id: i32, body: Value) -> String {
    with(json!({ "subject": subject, "version": version, "id": id, "deleted": false }), body).to_string()
}

#[test]
fn deleted_schema_does_not_come_back_under_another_spelling_of_its_key() {
    let mut topic = Topic::default();
    for key in [
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":0}"#,
        r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":2,"node":0}"#,
    ] {
        topic.append(key, Some(&value("s", 1, 4, body(&["x"])))).unwrap();
    }
    topic.append(r#"{"keytype":"CONFIG","magic":0}"#, Some(r#"{"compatibilityLevel":"NONE"}"#)).unwrap();
    topic.delete("s", 1, Deletion::Soft).unwrap();
    topic.compact_and_restart();
    assert_eq!(
        (topic.versions("s"), topic.catalog.config(&Subject::default()).level()),
        (vec![-1], Level::None)
    );
    topic.delete("s", 1, Deletion::Permanent).unwrap();
    topic.run(|catalog| catalog.delete_config(&Subject::default())).unwrap();
    topic.compact_and_restart();
    assert_eq!(
        (topic.versions("s"), topic.catalog.config(&Subject::default()).level()),
        (vec![], Level::Backward)
    );
}

#[test]
fn record_of_redpanda_counts_only_at_the_offset_that_it_names() {
    let mut topic = Topic::default();
    let key = |subject, seq| {
        format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1,"seq":{seq},"node":1}}"#)
    };
    topic.append(&key("won", 0), Some(&value("won", 1, 1, body(&["x"])))).unwrap();
    topic.append(&key("lost", 0), Some(&value("lost", 1, 1, body(&["y"])))).unwrap();
    assert_eq!((topic.find("won", body(&["x"])), topic.versions("lost")), (Some(1), vec![]));
    topic.append(&key("won", 0), None).unwrap();
    assert!(topic.versions("won").is_empty(), "a tombstone repeats the key of its record");
}

#[test]
fn empty_value_of_karapace_and_clear_subject_remove_versions() {
    let mut topic = Topic::default();
    for (subject, version) in [("a", 1), ("a", 2), ("ab", 1), ("b", 1)] {
        topic.append(&key(subject, version), Some(&value(subject, version, 1, body(&["x"])))).unwrap();
    }
    topic.append(&key("b", 1), Some("")).unwrap();
    for subject in ["a", "ab"] {
        let key = format!(r#"{{"keytype":"DELETE_SUBJECT","subject":"{subject}","magic":0}}"#);
        topic.append(&key, Some(r#"{"version":1}"#)).unwrap();
    }
    topic
        .append(r#"{"keytype":"CLEAR_SUBJECT","subject":"a","magic":0}"#, Some(r#"{"subject":"a"}"#))
        .unwrap();
    assert_eq!(["a", "ab", "b"].map(|it| topic.versions(it)), [vec![2], vec![-1], vec![]]);
}

#[test]
fn replay_accepts_the_orders_that_compaction_leaves_and_skips_what_is_unreadable() {
    let mut topic = Topic::default();
    topic.append(&key("gone", 1), None).unwrap();
    topic
        .append(r#"{"keytype":"DELETE_SUBJECT","subject":"gone","magic":0}"#, Some(r#"{"version":3}"#))
        .unwrap();
    topic
        .append(r#"{"keytype":"CONTEXT","tenant":"default","context":".eu","magic":0}"#, Some("{}"))
        .unwrap();
    let user =
        json!({ "schema": r#"["null","R"]"#, "references": [{ "name": "R", "subject": "r", "version": 1 }] });
    topic.append(&key("u", 1), Some(&value("u", 1, 2, user.clone()))).unwrap();
    let stored = topic.catalog.schema(".", 2).unwrap().clone();
    assert!(topic.catalog.parse(&stored, &Budget::default()).unwrap_err().0.contains("subject 'r'"));
    topic.append(&key("r", 1), Some(&value("r", 1, 1, body(&["x"])))).unwrap();
    assert_eq!(topic.find("u", user), Some(2));

    topic.append(&key("broken", 1), Some(&value("broken", 1, 3, json!({ "schema": "{" })))).unwrap();
    assert_eq!(topic.register("broken", body(&["x"])), Err(409));
    let other_type = value("xml", 1, 9, json!({ "schemaType": "XSD", "schema": "<a/>" }));
    for (key, value) in [
        ("\u{1}", "{}"),
        (&*key("s", 1), "{"),
        (r#"{"keytype":"NEW"}"#, "{}"),
        (&*key("xml", 1), &*other_type),
    ] {
        assert!(topic.append(key, Some(value)).is_err(), "{key}");
    }
    assert_eq!(
        topic.register("s", body(&["new"])),
        Ok((10, 1)),
        "the id of a skipped schema is not given again"
    );
}

#[test]
fn schema_is_found_whichever_registry_has_printed_it_and_its_text_is_unchanged() {
    let mut topic = Topic::default();
    let proto = |text: &str| json!({ "schemaType": "PROTOBUF", "schema": text });
    let json_schema = |text: &str| json!({ "schemaType": "JSON", "schema": text });
    let sorted = r#"{"fields":[{"default":0,"name":"x","type":"int"}],"name":"R","type":"record"}"#;
    let pairs = [
        (json!({ "schema": sorted }), body(&["x?"])),
        (json!({ "schema": r#""string""# }), json!({ "schema": r#"{"type":"string"}"# })),
        (
            json_schema(r#"{"title":"T","type":"object"}"#),
            json_schema(r#"{ "type": "object", "title": "T" }"#),
        ),
        (
            proto("syntax = \"proto3\";\npackage p;\n\nmessage A {\n  .p.B b = 1;\n}\nmessage B {\n}\n"),
            proto("syntax=\"proto3\"; package p; /* a */ message A { B b=1; } message B {}"),
        ),
    ];
    for (id, (stored, given)) in (1..).zip(pairs) {
        let subject = id.to_string();
        topic.append(&key(&subject, 1), Some(&value(&subject, 1, id, stored.clone()))).unwrap();
        assert_eq!(topic.register(&subject, given.clone()), Ok((id, 1)));
        assert_eq!(topic.register(&format!("other-{id}"), given), Ok((id, 1)));
        assert_eq!(&*topic.catalog.schema(".", id).unwrap().definition.text, stored["schema"]);
    }
    assert_eq!(topic.find("1", body(&["x"])), None, "a default is part of the schema");
}

#[test]
fn old_schema_with_an_invalid_default_is_found_and_evolved_but_not_registered_anew() {
    let mut topic = Topic::default();
    let old = json!({ "schema": r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int","default":"none"}]}"# });
    topic.append(&key("s", 1), Some(&value("s", 1, 1, old.clone()))).unwrap();
    assert_eq!(topic.register("s", old.clone()), Ok((1, 1)));
    assert_eq!(topic.register("s", body(&["x?"])), Ok((2, 2)));
    assert_eq!(topic.register("t", old), Err(42201));
}

#[test]
fn guid_of_a_record_survives_a_soft_deletion() {
    let mut topic = Topic::default();
    let md5 = json!({ "md5": "AAECAwQFBgcICQoLDA0ODw==", "ts": 1, "offset": 0 });
    topic.append(&key("s", 1), Some(&value("s", 1, 1, with(body(&["x"]), md5)))).unwrap();
    topic.delete("s", 1, Deletion::Soft).unwrap();
    topic.compact_and_restart();
    assert_eq!(
        topic.catalog.schema(".", 1).unwrap().guid.to_string(),
        "00010203-0405-0607-0809-0a0b0c0d0e0f"
    );
    let text = Definition { text: r#""string""#.into(), ..Definition::default() };
    assert_eq!(text.guid().to_string(), "095d71cf-1255-6b9d-5e33-0ad575b3df5d");
}

#[test]
fn new_metadata_gives_a_text_that_hides_entries_a_successor_that_counts_them() {
    let text = "syntax = 'proto3'; message O { map<string, string> m = 1; message A {} message B {} }";
    let (mut topic, proto) = (Topic::default(), json!({ "schemaType": "PROTOBUF", "schema": text }));
    let stored = with(proto.clone(), json!({ "id": 1 })).to_string();
    topic.append(r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, Some(&stored)).unwrap();
    assert_eq!(topic.register("s", proto.clone()), Ok((1, 1)));
    let marked = with(proto.clone(), json!({ "metadata": { "properties": { "indexes": "protoc" } } }));
    assert_eq!(topic.register("s", marked), Ok((2, 2)));
    assert!(topic.catalog.schema(".", 2).unwrap().definition.text.contains("message MEntry"));
    assert_eq!((topic.register("s", proto.clone()), topic.find("s", proto)), (Ok((2, 2)), Some(2)));
}
