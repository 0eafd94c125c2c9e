//! The writer of one subject cannot change what the records of another mean.

use super::*;

fn register_as_writer(topic: &mut Topic, subject: &str, body: Value) -> Result<i32, u32> {
    let (subject, request) = (Subject::new(subject), request(body).unwrap());
    topic
        .run(|it| it.register(&subject, &request, Authority::Subject, &Budget::default()))
        .map(|it| it.schema.id)
}

#[test]
fn import_replaces_a_deleted_version_only_if_no_schema_references_it() {
    let mut topic = Topic::default();
    topic.register("common", body(&["payer", "payee"])).unwrap();
    let references = json!([{ "name": "R", "subject": "common", "version": 1 }]);
    let user = json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": references });
    topic.register("user", user).unwrap();
    topic.delete("user", 1, Deletion::Soft).unwrap();
    topic.delete("common", 1, Deletion::Soft).unwrap();
    topic.set_mode("common", Mode::Import, Force::Yes).unwrap();
    let import = |fields, id: i32| with(body(fields), json!({ "id": id, "version": 1 }));
    assert_eq!(register_as_writer(&mut topic, "common", import(&["payee", "payer"], 9)), Err(42206));
    assert_eq!(register_as_writer(&mut topic, "common", import(&["payer", "payee"], 1)), Ok(1));

    topic.delete("common", 1, Deletion::Soft).unwrap();
    topic.delete("user", 1, Deletion::Permanent).unwrap();
    assert_eq!(register_as_writer(&mut topic, "common", import(&["payee", "payer"], 9)), Ok(9));
}

#[test]
fn different_schema_with_the_guid_of_another_subject_needs_authority() {
    let mut topic = Topic::default();
    let schema = |name: &str, value: &str| {
        with(body(&["x"]), json!({ "metadata": { "properties": { name: value } } }))
    };
    topic.register("theirs", schema("ab", "c")).unwrap();
    assert_eq!(register_as_writer(&mut topic, "mine", schema("a", "bc")), Err(40301));
    assert_eq!(register_as_writer(&mut topic, ":.other:mine", schema("ab", "c")), Ok(1));
    assert_eq!(topic.register("mine", schema("a", "bc")), Ok((2, 1)));

    topic.register("own", schema("de", "f")).unwrap();
    assert_eq!(register_as_writer(&mut topic, "own", schema("d", "ef")), Ok(4));
}
