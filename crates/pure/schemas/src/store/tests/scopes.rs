//! Configs and modes, and the contexts in which names are resolved.

use super::*;

const ALL: &str = ":.__GLOBAL:";

fn levels(topic: &Topic) -> [&'static str; 2] {
    ["s", ":.eu:s"].map(|it| topic.catalog.config(&Subject::new(it)).level().name())
}

fn modes(topic: &Topic) -> [&'static str; 2] {
    ["s", ":.eu:s"].map(|it| topic.catalog.mode(&Subject::new(it)).name())
}

#[test]
fn subject_inherits_config_and_mode_from_its_context_and_the_registry() {
    let (mut topic, subject) = (Topic::default(), Subject::new(":.eu:s"));
    topic.configure(ALL, json!({ "compatibility": "FULL" })).unwrap();
    topic.configure(":.eu:s", json!({ "normalize": true })).unwrap();
    assert_eq!(topic.catalog.config(&subject).level(), Level::Full);
    topic.configure(":.eu:", json!({ "compatibility": "NONE" })).unwrap();
    assert_eq!(topic.catalog.config(&subject).level(), Level::None);
    assert_eq!(topic.configure(ALL, json!({ "compatibility": "sideways" })), Err(42203));
    topic.register(":.eu:s", body(&["x"])).unwrap();
    topic.set_mode(ALL, Mode::ReadOnly, Force::No).unwrap();
    assert_eq!(topic.register(":.eu:s", body(&["x"])), Ok((1, 1)));
    assert_eq!(topic.register(":.eu:s", body(&["y"])), Err(42205));
    assert!(topic.rejection("s", body(&["y"])).ends_with("read-only mode, which is set on :.__GLOBAL:"));
    assert_eq!(topic.delete(":.eu:s", 1, Deletion::Soft), Err(42205));
    topic.set_mode(":.eu:s", Mode::ReadWrite, Force::No).unwrap();
    assert_eq!(topic.register(":.eu:s", body(&["y"])), Ok((2, 2)));
    topic.set_mode(ALL, Mode::ReadOnlyOverride, Force::No).unwrap();
    assert_eq!(topic.register(":.eu:s", body(&["z"])), Err(42205));
}

#[test]
fn config_and_mode_without_a_scope_are_those_of_the_default_context() {
    let mut topic = Topic::default();
    topic.register(":.eu:s", body(&["x"])).unwrap();
    topic.configure("", json!({ "compatibility": "NONE" })).unwrap();
    topic.set_mode("", Mode::Import, Force::No).unwrap();
    assert_eq!((levels(&topic), modes(&topic)), (["NONE", "BACKWARD"], ["IMPORT", "READWRITE"]));
    assert_eq!(topic.set_mode(ALL, Mode::Import, Force::No), Err(42205));
    assert_eq!(topic.register(":.__GLOBAL:s", body(&["x"])), Err(42208));

    // The records of Confluent's registry.
    let mut topic = Topic::default();
    let key = |kind, subject: Value| json!({ "keytype": kind, "subject": subject, "magic": 0 }).to_string();
    topic.append(&key("CONFIG", Value::Null), Some(r#"{"compatibilityLevel":"NONE"}"#)).unwrap();
    topic.append(&key("CONFIG", ALL.into()), Some(r#"{"compatibilityLevel":"FULL"}"#)).unwrap();
    topic.append(&key("MODE", ALL.into()), Some(r#"{"subject":":.__GLOBAL:","mode":"READONLY"}"#)).unwrap();
    assert_eq!((levels(&topic), modes(&topic)), (["NONE", "FULL"], ["READONLY"; 2]));
}

#[test]
fn level_and_mode_that_version_0_3_0_has_set_still_apply_to_all_contexts() {
    let mut topic = Topic::default();
    topic.register(":.eu:s", body(&["x"])).unwrap();
    for (kind, field) in [("CONFIG", r#""compatibilityLevel":"FULL""#), ("MODE", r#""mode":"READONLY""#)] {
        let key = format!(r#"{{"keytype":"{kind}","subject":null,"magic":0}}"#);
        topic.append(&key, Some(&format!(r#"{{"subject":null,{field}}}"#))).unwrap();
    }
    topic.compact_and_restart();
    assert_eq!((levels(&topic), modes(&topic)), (["FULL"; 2], ["READONLY"; 2]));
    topic.set_mode("", Mode::ReadWrite, Force::No).unwrap();
    topic.configure("", json!({ "compatibility": "NONE" })).unwrap();
    topic.compact_and_restart();
    assert_eq!((levels(&topic), modes(&topic)), (["NONE", "FULL"], ["READWRITE"; 2]));
}

#[test]
fn null_clears_a_field_of_a_config() {
    let (mut topic, scope) = (Topic::default(), Subject::new("s"));
    topic.configure("s", json!({ "compatibilityGroup": "major", "normalize": true })).unwrap();
    topic.configure("s", json!({ "compatibility": "FULL", "compatibilityGroup": null })).unwrap();
    let fields = topic.catalog.own_config(&scope).unwrap().to_json().into_bytes();
    assert_eq!(fields, br#"{"normalize":true,"compatibilityLevel":"FULL"}"#);
    topic.configure("s", json!({ "compatibility": null, "normalize": null })).unwrap();
    assert_eq!(topic.catalog.own_config(&scope).unwrap_err().code, Code::NoLevel);
    assert_eq!(topic.configure("s", json!({ "future": 1 })), Err(42203));
}

#[test]
fn recursive_deletion_removes_the_modes_of_one_context() {
    let mut topic = Topic::default();
    ["s", ":.eu:s"].into_iter().for_each(|it| topic.set_mode(it, Mode::ReadOnly, Force::No).unwrap());
    let mut delete =
        |scope, depth| topic.run(|it| it.delete_mode(&Subject::new(scope), depth)).map(|_| modes(&topic));
    assert_eq!(delete(":.eu:", Depth::Own), Err(40401));
    assert_eq!(delete("", Depth::Recursive), Ok(["READWRITE", "READONLY"]));
    assert_eq!(delete(":.eu:", Depth::Recursive), Ok(["READWRITE"; 2]));
}

#[test]
fn subject_without_a_qualifier_is_searched_in_the_other_contexts() {
    let mut topic = Topic::default();
    topic.register(":.eu:s", body(&["x"])).unwrap();
    let latest = |topic: &Topic, name| {
        let find = |it: &Subject| topic.catalog.version(it, Selector::Latest, Deleted::Hidden).map(drop);
        topic
            .catalog
            .in_any_context(&Subject::new(name), find)
            .map(|it| it.0.to_string())
            .map_err(|it| it.code as u32)
    };
    assert_eq!([latest(&topic, "s"), latest(&topic, ":.us:s")], [Ok(":.eu:s".to_owned()), Err(40401)]);
    assert_eq!(topic.register("s", body(&["x"])), Ok((1, 1)));
    assert_eq!(latest(&topic, "s"), Ok("s".to_owned()));
}

#[test]
fn reference_is_the_same_with_and_without_its_context() {
    let mut topic = Topic::default();
    let user = |subject: &str| json!({ "schema": r#"["null","F"]"#, "references": [{ "name": "F", "subject": subject, "version": 1 }] });
    for prefix in [":.:", ":.eu:"] {
        let name = |name: &str| format!("{prefix}{name}");
        topic.register(&name("f"), json!({ "schema": r#"{"type":"fixed","name":"F","size":1}"# })).unwrap();
        assert_eq!(topic.register(&name("s"), user("f")), Ok((2, 1)));
        assert_eq!(topic.find(&name("s"), user(&name("f"))), Some(2));
    }
    assert_eq!(topic.find(":.eu:s", user(":.:f")), None);
}
