//! The requests that change and query the catalog.

use super::*;
use crate::limits::REFERENCE_DEPTH_MAX;

#[test]
fn schema_has_one_id_under_all_subjects_and_a_repeated_registration_writes_nothing() {
    let mut topic = Topic::default();
    assert_eq!(topic.register("a", body(&["x"])), Ok((1, 1)));
    assert_eq!(topic.register("a", body(&["x", "y?"])), Ok((2, 2)));
    assert_eq!(topic.register("b", body(&["x", "y?"])), Ok((2, 1)));
    assert_eq!(
        topic.register("a", json!({ "schema": format!("\u{feff} {}\r\n", avro(&["x"])) })),
        Ok((1, 1))
    );
    assert_eq!(topic.end, 3);
    assert_eq!(topic.register(":.eu:a", body(&["x", "y?"])), Ok((1, 1)), "a context has its own ids");
    assert_eq!(topic.catalog.contexts(), [".", ".eu"]);
    let guid = topic.catalog.schema(".", 2).unwrap().guid;
    assert_eq!(topic.catalog.schemas_with_guid(guid).len(), 2);
}

#[test]
fn records_have_the_keys_and_values_of_confluent() {
    let mut topic = Topic::default();
    topic.register("a\"b", json!({ "schema": r#"{"type":"string"}"# })).unwrap();
    topic.configure("", json!({ "compatibility": "full" })).unwrap();
    topic.set_mode("s", Mode::ReadOnly, Force::No).unwrap();
    for deletion in [Deletion::Soft, Deletion::Permanent] {
        topic.run(|catalog| catalog.delete_subject(&Subject::new("a\"b"), deletion)).unwrap();
    }
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let line = |(_, it): &(i64, Record)| {
        format!("{}|{}", text(&it.key), it.value.as_deref().map_or("null".into(), text))
    };
    assert_eq!(
        Vec::from_iter(topic.records.iter().map(line)),
        [
            concat!(
                r#"{"keytype":"SCHEMA","subject":"a\"b","version":1,"magic":1}|"#,
                r#"{"subject":"a\"b","version":1,"id":1,"schema":"\"string\"","deleted":false}"#
            ),
            r#"{"keytype":"CONFIG","subject":null,"magic":0}|{"compatibilityLevel":"FULL","subject":null}"#,
            r#"{"keytype":"MODE","subject":"s","magic":0}|{"mode":"READONLY","subject":"s"}"#,
            r#"{"keytype":"DELETE_SUBJECT","subject":"a\"b","magic":0}|{"subject":"a\"b","version":1}"#,
            r#"{"keytype":"NOOP","magic":0} |1"#,
            r#"{"keytype":"SCHEMA","subject":"a\"b","version":1,"magic":1}|null"#,
        ]
    );
}

#[test]
fn each_level_compares_in_its_directions_and_with_its_versions() {
    // The versions are [x] and [x, y?]; then [x, y] reads only the second, and [y?] is read by neither.
    let candidates = [&["x", "y"][..], &["y?"], &["x", "z"], &["x", "y?", "z?"]];
    let older = [&["w"][..], &["w?", "x?"]];
    for (level, expected, of_older) in [
        ("NONE", [true, true, true, true], true),
        ("BACKWARD", [true, true, false, true], true),
        ("BACKWARD_TRANSITIVE", [false, true, false, true], true),
        ("FORWARD", [true, false, true, true], true),
        ("FORWARD_TRANSITIVE", [true, false, true, true], false),
        ("FULL", [true, false, false, true], true),
        ("FULL_TRANSITIVE", [false, false, false, true], false),
    ] {
        let is_accepted = |versions: [&[&str]; 2], fields| {
            let mut topic = Topic::default();
            topic.configure("", json!({ "compatibility": "NONE" })).unwrap();
            versions.iter().for_each(|fields| assert!(topic.register("s", body(fields)).is_ok()));
            topic.configure("s", json!({ "compatibility": level })).unwrap();
            topic.register("s", body(fields)).inspect_err(|code| assert_eq!(*code, 409)).is_ok()
        };
        assert_eq!(candidates.map(|it| is_accepted([&["x"], &["x", "y?"]], it)), expected, "{level}");
        assert_eq!(is_accepted(older, &["x?"]), of_older, "{level}");
    }
}

#[test]
fn incompatible_schema_gets_a_message_with_the_field_the_rule_and_the_version() {
    let mut topic = Topic::default();
    topic.register("s", body(&["x"])).unwrap();
    let message = topic.rejection("s", body(&["x", "price"]));
    for part in
        ["incompatible with an earlier schema", "price", "READER_FIELD_MISSING_DEFAULT_VALUE", "version 1"]
    {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(topic.register("s", json!({ "schemaType": "JSON", "schema": "{}" })), Err(409));
}

#[test]
fn compatibility_group_compares_only_versions_with_the_same_property() {
    let (mut topic, major) =
        (Topic::default(), |n: &str| json!({ "metadata": { "properties": { "major": n } } }));
    topic.configure("s", json!({ "compatibilityGroup": "major" })).unwrap();
    topic.register("s", with(body(&["x"]), major("1"))).unwrap();
    assert_eq!(topic.register("s", body(&["y"])), Err(409), "the metadata is inherited");
    assert_eq!(topic.register("s", with(body(&["y"]), major("2"))), Ok((2, 2)));
    assert_eq!(topic.find("s", body(&["y"])), Some(2));
    assert_eq!(topic.register("s", major("3")), Ok((3, 3)), "the text is inherited");
}

#[test]
fn soft_deleted_version_keeps_its_id_and_its_number() {
    let mut topic = Topic::default();
    topic.register("s", body(&["x"])).unwrap();
    assert_eq!(topic.delete("s", 1, Deletion::Permanent), Err(40407));
    assert_eq!(topic.delete("s", 2, Deletion::Soft), Err(40402));
    assert_eq!(topic.delete("s", 1, Deletion::Soft), Ok(1));
    assert_eq!(topic.delete("s", 1, Deletion::Soft), Err(40406));
    assert!(topic.catalog.schema(".", 1).is_some() && topic.find("s", body(&["x"])).is_none());
    assert_eq!(topic.register("s", body(&["other"])), Ok((2, 2)), "deleted versions are not compared");
    let mut delete = |deletion| topic.run(|catalog| catalog.delete_subject(&Subject::new("s"), deletion));
    assert_eq!(delete(Deletion::Permanent), Err(40405));
    assert_eq!(delete(Deletion::Soft), Ok(vec![2]));
    assert_eq!(delete(Deletion::Soft), Err(40404));
    assert_eq!(delete(Deletion::Permanent), Ok(vec![1, 2]));
    assert_eq!(delete(Deletion::Permanent), Err(40401));
    assert!(topic.catalog.schema(".", 1).is_none());
}

#[test]
fn id_is_not_given_again_after_permanent_deletion_and_compaction() {
    let mut topic = Topic::default();
    for subject in ["s", ":.eu:s"] {
        topic.register(subject, body(&["x"])).unwrap();
        topic.register(subject, body(&["x", "y?"])).unwrap();
        topic.delete(subject, 2, Deletion::Soft).unwrap();
        topic.delete(subject, 2, Deletion::Permanent).unwrap();
    }
    topic.push(Record { key: BARRIER_KEY.into(), value: None }).unwrap();
    topic.compact_and_restart();
    assert_eq!(["s", ":.eu:s"].map(|it| topic.register(it, body(&["x", "z?"]))), [Ok((3, 2)); 2]);
    topic.catalog.raise_highest_ids(100).into_iter().for_each(|record| topic.push(record).unwrap());
    assert_eq!(["t", ":.eu:t"].map(|it| topic.register(it, body(&["new"]))), [Ok((104, 1)); 2]);
}

#[test]
fn referenced_version_cannot_be_deleted_and_the_latest_is_resolved_once() {
    let mut topic = Topic::default();
    let user = |version| json!({ "schema": r#"["null","R"]"#, "references": [{ "name": "R", "subject": "r", "version": version }] });
    assert_eq!(topic.register(":.eu:u", user(1)), Err(42201));
    topic.register(":.eu:r", body(&["x"])).unwrap();
    assert_eq!(topic.register("u", user(1)), Err(42201), "a reference is in the context of its user");
    assert_eq!(topic.register(":.eu:u", user(-1)), Ok((2, 1)));
    assert_eq!(topic.find(":.eu:u", user(1)), Some(2));
    assert_eq!(topic.delete(":.eu:r", 1, Deletion::Soft), Err(42206));
    topic.delete(":.eu:u", 1, Deletion::Soft).unwrap();
    topic.delete(":.eu:r", 1, Deletion::Soft).unwrap();
    assert_eq!(topic.delete(":.eu:r", 1, Deletion::Permanent), Err(42206), "id 2 must still resolve");
    assert_eq!(topic.register(":.eu:v", user(1)), Err(42201));
}

#[test]
fn references_beyond_the_depth_limit_are_rejected() {
    let mut topic = Topic::default();
    let link = |n: usize| {
        let fields = json!([{ "name": "next", "type": if n == 0 { "int".to_owned() } else { format!("R{}", n - 1) } }]);
        let references = (n > 0).then(
            || json!([{ "name": format!("R{}", n - 1), "subject": (n - 1).to_string(), "version": 1 }]),
        );
        json!({ "schema": json!({ "type": "record", "name": format!("R{n}"), "fields": fields }).to_string(), "references": references })
    };
    (0..=REFERENCE_DEPTH_MAX).for_each(|n| assert!(topic.register(&n.to_string(), link(n)).is_ok()));
    let error = register(&topic.catalog, "s", link(REFERENCE_DEPTH_MAX + 1)).unwrap_err();
    assert!(error.code == Code::InvalidSchema && error.message.contains("nested more than 32"), "{error}");
}

#[test]
fn import_keeps_ids_versions_and_texts_and_can_be_repeated() {
    let mut topic = Topic::default();
    let import = |fields, id, version| with(body(fields), json!({ "id": id, "version": version }));
    topic.register("own", body(&["own"])).unwrap();
    assert_eq!(topic.register("s", import(&["x"], 7, 3)), Err(42205));
    assert_eq!(topic.set_mode("", Mode::Import, Force::No), Err(42205));
    topic.set_mode("s", Mode::Import, Force::No).unwrap();
    assert_eq!([0, 0].map(|_| topic.register("s", import(&["x"], 7, 3))), [Ok((7, 3)); 2]);
    assert_eq!(topic.register("s", import(&["incompatible"], 5, 1)), Ok((5, 1)));
    assert_eq!(topic.register("s", import(&["y"], 1, 4)), Err(42205), "another schema has the id");
    assert_eq!(topic.register("s", import(&["y"], 8, 3)), Err(42205), "another schema has the version");
    assert_eq!(topic.register("s", import(&["x"], 8, 3)), Err(42207));
    assert_eq!(topic.register("s", body(&["y"])), Err(42205));
    topic.register("s", json!({ "schema": r#"{ "type": "int" }"#, "id": 6 })).unwrap();
    assert_eq!(&*topic.catalog.schema(".", 6).unwrap().definition.text, r#"{ "type": "int" }"#);
    assert_eq!((topic.versions("s"), topic.register("t", body(&["new"]))), (vec![1, 3, 4], Ok((8, 1))));
}

#[test]
fn nulls_and_unknown_fields_are_accepted_and_numbers_are_range_checked() {
    let mut topic = Topic::default();
    let sparse =
        json!({ "metadata": null, "ruleSet": null, "references": null, "id": -1, "version": 0, "future": 1 });
    assert_eq!(topic.register("s", with(body(&["x"]), sparse)), Ok((1, 1)));
    assert_eq!(
        topic.find("s", with(body(&["x"]), json!({ "metadata": { "tags": {}, "sensitive": [] } }))),
        Some(1)
    );
    topic.set_mode("t", Mode::Import, Force::No).unwrap();
    for (numbers, code) in [
        (json!({ "id": 1u64 << 31 }), 42201),
        (json!({ "id": -2 }), 42201),
        (json!({ "id": 9, "version": 1u64 << 31 }), 42202),
        (json!({ "id": 9, "version": "1" }), 42202),
    ] {
        assert_eq!(topic.register("t", with(body(&["y"]), numbers)), Err(code));
    }
    topic.register("t", with(body(&["y"]), json!({ "id": i32::MAX, "version": i32::MAX }))).unwrap();
    assert_eq!(topic.register("t", with(body(&["z"]), json!({ "id": 9 }))), Err(42202));
    assert_eq!(topic.register("u", body(&["z"])), Err(42205), "the ids do not wrap around");
    assert_eq!(["", "a\nb", ":.eu:", "__GLOBAL"].map(|it| topic.register(it, body(&["x"]))), [Err(42208); 4]);
}

#[test]
fn avro_schema_is_found_with_the_types_of_its_references_written_out() {
    let mut topic = Topic::default();
    let record = |name: &str, of: Value| json!({ "type": "record", "name": name, "fields": [{ "name": "f", "type": of }] });
    let using = |name: &str, used: &str| {
        let references = json!([{ "name": used, "subject": used, "version": 1 }]);
        json!({ "schema": record(name, used.into()).to_string(), "references": references })
    };
    let geo = record("shop.Geo", "int".into());
    topic.register("shop.Geo", json!({ "schema": geo.to_string() })).unwrap();
    topic.register("shop.Addr", using("shop.Addr", "shop.Geo")).unwrap();
    assert_eq!(topic.register("s", using("shop.Cust", "shop.Addr")), Ok((3, 1)));
    let (stored, budget) = (topic.catalog.schema(".", 3).unwrap(), Budget::default());
    let resolved = topic.catalog.parse(stored, &budget).unwrap().formatted("resolved", &budget).unwrap();
    for text in [record("shop.Cust", record("Addr", geo)).to_string(), resolved.unwrap()] {
        assert_eq!(topic.find("s", json!({ "schema": text })), Some(3));
        assert_eq!(topic.register("s", json!({ "schema": text })), Ok((3, 1)));
        assert_eq!(topic.find("s", json!({ "schema": text.replace("int", "long") })), None);
    }
}

#[test]
fn lax_avro_names_and_defaults_need_validate_new_schemas_off() {
    let mut topic = Topic::default();
    for (subject, from, to) in
        [("a", "\"R\"", "\"db-1.shop.R\""), ("b", ":0", ":null"), ("c", "\"R\"", "\"Größe\"")]
    {
        let lax = json!({ "schema": avro(&["x?"]).replace(from, to) });
        let message = topic.rejection(subject, lax.clone());
        assert!(message.ends_with("validateNewSchemas=false permits that"), "{message}");
        topic.configure(subject, json!({ "validateNewSchemas": false })).unwrap();
        topic.compact_and_restart();
        assert!(topic.register(subject, lax).is_ok());
    }
    assert!(!topic.rejection("d", json!({ "schema": "\"Missing\"" })).contains("validateNewSchemas"));
    topic.configure("c", json!({ "validateNewSchemas": null })).unwrap();
    let evolved = json!({ "schema": avro(&["x?", "y?"]).replace("\"R\"", "\"Größe\"") });
    assert_eq!(topic.register("c", evolved), Ok((4, 2)));
}

#[test]
fn importing_an_unused_id_up_to_the_highest_needs_authority_over_the_registry() {
    let mut topic = Topic::default();
    for (subject, fields) in [("theirs", ["a"]), ("kept", ["b"])] {
        topic.register(subject, body(&fields)).unwrap();
    }
    topic.delete("theirs", 1, Deletion::Soft).unwrap();
    topic.delete("theirs", 1, Deletion::Permanent).unwrap();
    topic.set_mode("mine", Mode::Import, Force::No).unwrap();
    let mut import = |field, id, authority| {
        let request = request(with(body(&[field]), json!({ "id": id }))).unwrap();
        topic.run(|it| it.register(&Subject::new("mine"), &request, authority, &Budget::default())).map(drop)
    };
    assert_eq!([1, 1 << 30].map(|id| import("c", id, Authority::Subject)), [Err(40301); 2]);
    assert_eq!([("b", 2), ("c", 9)].map(|(field, id)| import(field, id, Authority::Subject)), [Ok(()); 2]);
    assert_eq!([Authority::Subject, Authority::Registry].map(|it| import("d", 8, it)), [Err(40301), Ok(())]);
}

#[test]
fn plan_is_committed_only_while_what_it_has_checked_is_unchanged() {
    let user =
        json!({ "schema": r#"["null","R"]"#, "references": [{ "name": "R", "subject": "r", "version": 1 }] });
    let committed_id = |change: fn(&mut Topic)| {
        let (mut topic, budget) = (Topic::default(), Budget::default());
        topic.register("r", body(&["x"])).unwrap();
        topic.register("s", json!({ "schema": "\"null\"" })).unwrap();
        let plan = topic.catalog.plan(&Subject::new("s"), &request(user.clone()).unwrap(), &budget).unwrap();
        change(&mut topic);
        topic.catalog.commit(&plan, Authority::Subject, &budget).unwrap().map(|it| it.response.schema.id)
    };
    assert_eq!(committed_id(|it| assert!(it.register("other", body(&["y"])).is_ok())), Some(4));
    let changes: [fn(&mut Topic); 5] = [
        |it| assert!(it.register("s", json!({ "schema": r#"["null","int"]"# })).is_ok()),
        |it| assert!(it.delete("s", 1, Deletion::Soft).is_ok()),
        |it| assert!(it.delete("r", 1, Deletion::Soft).is_ok()),
        |it| it.configure("", json!({ "compatibility": "FULL" })).unwrap(),
        |it| it.set_mode("", Mode::ReadOnly, Force::No).unwrap(),
    ];
    assert_eq!(changes.map(committed_id), [None; 5]);
}

#[test]
fn protobuf_schemas_share_an_id_only_if_their_nested_messages_have_the_same_indexes() {
    let (mut topic, nested) = (Topic::default(), "message A { string a = 1; }");
    let proto = |members: [&str; 2]| {
        let text = format!("syntax = \"proto3\"; message Outer {{ {} }}", members.concat());
        json!({ "schemaType": "PROTOBUF", "schema": text })
    };
    let map = "map<string, string> tags = 1;";
    let entry = "repeated TagsEntry tags = 1;
                 message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
    assert_eq!(topic.register("s", proto([map, nested])), Ok((1, 1)));
    let stored = topic.catalog.schema(".", 1).unwrap().clone();
    assert!(stored.definition.text.contains("message TagsEntry"), "{}", stored.definition.text);
    let budget = Budget::default();
    let descriptor = topic.catalog.parse(&stored, &budget).unwrap().formatted("serialized", &budget).unwrap();
    for same in [proto([entry, nested]), json!({ "schemaType": "PROTOBUF", "schema": descriptor })] {
        assert_eq!(topic.register("s", same), Ok((1, 1)));
    }
    assert_eq!(topic.find("s", proto([nested, map])), Some(1));
    // A serializer would write the indexes of its own form.
    assert_eq!(topic.find("s", proto([nested, entry])), None);
    assert_eq!(topic.register("s", proto([nested, map])), Ok((2, 2)));
    assert_eq!([[entry, nested], [nested, entry]].map(|it| topic.find("s", proto(it))), [Some(1), Some(2)]);
}
