//! The syntax and the features of editions.

use serde_json::json;

use super::*;

fn edition(declarations: &str) -> Schema {
    parse(&format!("edition = '2023'; {declarations}"))
}

#[test]
fn features_decide_how_payloads_are_encoded_and_decoded() {
    let value = json!({
        "id": 0, "implicit": 0, "explicit": 0, "packed": [1, 2], "expanded": [1, 2], "delimited": {"x": 1},
        "prefixed": {}, "parts": {"k": {"x": 2}}, "raw": {},
    });
    let payload = b"\x08\x00\x18\x00\x22\x02\x01\x02\x28\x01\x28\x02\x33\x08\x01\x34\x3a\x00\
        \x42\x07\x0a\x01k\x12\x02\x08\x02";
    for schema in EDITION_2023.map(parse) {
        assert_eq!(schema.encode(&value).unwrap(), payload);
        assert_eq!(schema.decode(&[0], payload).unwrap().to_string(), value.to_string());
        assert_eq!(schema.validate(&[0], &[]).unwrap_err().0, "e.Event.id: the required field is missing");
        assert!(schema.validate(&[0], b"\x08\x00\x32\x00").unwrap_err().0.contains("the wire type is 2"));
    }
}

#[test]
fn strings_need_not_be_utf8_if_their_feature_says_so() {
    for schema in EDITION_2023.map(parse) {
        let decoded = schema.decode(&[0], b"\x08\x00\x4a\x01\xff\x5a\x03\x12\x01\xff").unwrap();
        assert_eq!([&decoded["lax"], &decoded["raw"][""]], ["\u{fffd}"; 2]);
        assert!(schema.validate(&[0], b"\x08\x00\x52\x01\xff").unwrap_err().0.contains("not UTF-8"));
    }
}

#[test]
fn number_outside_a_closed_enum_is_an_unknown_field() {
    let schema = edition(
        "message M { C c = 1; O o = 2; repeated C list = 3; map<int32, C> map = 4; } enum O { Z = 0; }
        enum C { option features = { enum_type: CLOSED }; ONE = 1; }",
    );
    let decoded = schema.decode(&[0], b"\x08\x01\x08\x09\x10\x09\x1a\x02\x09\x01\x22\x02\x10\x09");
    assert_eq!(decoded, Ok(json!({"c": "ONE", "o": 9, "list": ["ONE"], "map": {}})));
    assert_eq!(schema.encode(json!({"c": 9})).unwrap_err(), "M.c: the enum is closed, and has no value 9");
}

#[test]
fn comparison_follows_the_features_and_not_the_syntax() {
    let proto2 = parse("message M { required int32 a = 1; optional group G = 2 {} repeated int32 r = 3; }");
    let body = |a, g| {
        edition(&format!(
            "message M {{ int32 a = 1 {a}; message G {{}} G g = 2 {g}; repeated int32 r = 3; }}"
        ))
    };
    let (required, delimited) =
        ("[features.field_presence = LEGACY_REQUIRED]", "[features.message_encoding = DELIMITED]");
    let migrated = body(required, delimited);
    assert_eq!([findings(&proto2, &migrated), findings(&migrated, &proto2)].concat(), [""; 0]);
    assert_eq!(findings(&migrated, &body(required, "")), ["FIELD_KIND_CHANGED M.g"]);
    assert_eq!(findings(&body("", delimited), &migrated), ["FIELD_NUMERIC_LABEL_CHANGED M.a"]);
    assert_eq!(findings(&proto3("message M { int32 a = 1; }"), &body("", "")), [""; 0]);
}

#[test]
fn text_keeps_visibility_option_imports_features_and_reserved_names() {
    let text = parse(&parse(EDITION_2024[0]).serialized()).text();
    for part in [
        "edition = \"2024\";",
        "import option \"annotations.proto\";",
        "option features.field_presence = IMPLICIT;",
        "features.(pb.cpp) = { string_type: CORD }",
        "export message Shown",
        "local enum Hidden",
        "reserved old;",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert!(Schema::parse(EDITION_2024[1], &[], Origin::New).is_ok());
}

#[test]
fn syntax_of_another_edition_is_rejected() {
    assert_rejected(
        "edition = '2023'; message M { optional int32 a = 1; }",
        "editions express with features",
    );
    assert_rejected("edition = '2023'; export message M {}", "expected syntax");
    assert_rejected("edition = '2023'; import option 'a';", "expected a string");
    assert_rejected("syntax = 'proto3'; message M { reserved a; }", "expected a number");
    let imports = [Import { name: "a", text: "edition = '2024'; local message A {}" }];
    let error = Schema::parse("import 'a'; message M { A a = 1; }", &imports, Origin::New).unwrap_err();
    assert!(error.0.contains("'A' is local to an imported file"), "{error}");
    proto3("message export {} message M { export local = 1; }");
}
