//! Each rule of the comparison.

use ottla_budget::OverBudget;

use super::*;
use crate::limits::{INCOMPATIBILITIES_MAX, REQUEST_STEPS_MAX};

/// Compares two bodies of the message `M`.
fn changes(writer: &str, reader: &str) -> Vec<String> {
    let schema =
        |body| parse(&format!("message M {{ {body} }} message A {{}} message B {{}} enum E {{ Z = 0; }}"));
    findings(&schema(writer), &schema(reader))
}

#[test]
fn scalars_can_change_only_within_their_class() {
    let classes: [&[&str]; 7] = [
        &["int32", "int64", "uint32", "uint64", "bool", "E"],
        &["sint32", "sint64"],
        &["string", "bytes"],
        &["fixed32", "sfixed32"],
        &["fixed64", "sfixed64"],
        &["float"],
        &["double"],
    ];
    let types = || classes.iter().flat_map(|class| class.iter().map(move |name| (class, name)));
    for ((class, writer), (other, reader)) in types().flat_map(|a| types().map(move |b| (a, b))) {
        let expected = Vec::from_iter((class != other).then_some("FIELD_SCALAR_KIND_CHANGED M.f"));
        assert_eq!(changes(&format!("{writer} f = 1;"), &format!("{reader} f = 1;")), expected);
    }
}

#[test]
fn safe_changes_are_allowed() {
    for (writer, reader) in [
        ("", "int32 a = 1; repeated A b = 2; oneof o { bool c = 3; bool d = 4; } message N {}"),
        ("int32 a = 1; map<int32, A> m = 2; enum F { Y = 0; } group G = 3 {}", ""),
        ("int32 a = 1; enum F { Y = 0; X = 1; }", "int32 b = 1; enum F { W = 0; }"),
        (
            "string a = 1; repeated bytes b = 2; A c = 3;",
            "repeated string a = 1; bytes b = 2; repeated A c = 3;",
        ),
        ("map<int32, string> a = 1;", "map<int64, bytes> renamed = 1;"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; } int32 b = 2;"),
        ("oneof o { int32 a = 1; }", "oneof o { int32 a = 1; int32 b = 2; }"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof renamed { int32 a = 1; int32 b = 2; }"),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }"),
        ("oneof o { int32 a = 1; int32 b = 2; }", ""),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof x { int32 a = 1; } oneof y { int32 b = 2; }"),
        ("message X {} message Y {}", "message Y {} message X {}"),
    ] {
        assert_eq!(changes(writer, reader), [""; 0], "{writer} -> {reader}");
    }
    let (plain, optional) =
        (proto3("message M { int32 a = 1; }"), proto3("message M { optional int32 a = 1; }"));
    assert_eq!([findings(&plain, &optional), findings(&optional, &plain)].concat(), [""; 0]);
}

#[test]
fn unsafe_changes_name_their_rule_and_field() {
    for (writer, reader, expected) in [
        ("message N {}", "", "MESSAGE_REMOVED M.N"),
        ("string a = 1;", "A a = 1;", "FIELD_KIND_CHANGED M.a"),
        ("map<int32, A> a = 1;", "repeated A a = 1;", "FIELD_KIND_CHANGED M.a"),
        ("map<int32, A> a = 1;", "map<string, A> a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("map<int32, A> a = 1;", "map<int32, B> a = 1;", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("A a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("message N { int32 a = 1; }", "message N { string a = 1; }", "FIELD_SCALAR_KIND_CHANGED M.N.a"),
        ("int32 a = 1;", "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED M.a"),
        ("repeated E a = 1;", "E a = 1;", "FIELD_NUMERIC_LABEL_CHANGED M.a"),
        ("optional float a = 1;", "required float a = 1;", "FIELD_NUMERIC_LABEL_CHANGED M.a"),
        ("", "required string a = 1;", "REQUIRED_FIELD_ADDED M.a"),
        ("optional string a = 1;", "required string a = 1;", "REQUIRED_FIELD_ADDED M.a"),
        ("oneof o { A a = 1; }", "required A a = 1;", "REQUIRED_FIELD_ADDED M.a"),
        ("required string a = 1;", "", "REQUIRED_FIELD_REMOVED M.a"),
        ("oneof o { A a = 1; A b = 2; }", "oneof o { A a = 1; }", "ONEOF_FIELD_REMOVED M.b"),
        ("A a = 1; A b = 2;", "oneof o { A a = 1; A b = 2; }", "MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o"),
        (
            "oneof o { A a = 1; } A b = 2;",
            "oneof o { A a = 1; A b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF M.b",
        ),
        (
            "oneof x { A a = 1; } oneof y { A b = 2; }",
            "oneof x { A a = 1; A b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF M.x",
        ),
        ("oneof x { A a = 1; A b = 2; }", "oneof y { A a = 1; }", "ONEOF_FIELD_REMOVED M.b"),
        ("oneof x { A a = 1; A b = 2; }", "A a = 1;", "ONEOF_FIELD_REMOVED M.b"),
        ("oneof x { A a = 1; }", "oneof x { A b = 2; }", "ONEOF_FIELD_REMOVED M.a"),
        ("A a = 1;", "oneof o { bool a = 1; }", "FIELD_KIND_CHANGED M.a"),
    ] {
        assert_eq!(changes(writer, reader), [expected], "{writer} -> {reader}");
    }
    let (a, b) = (proto3("package a; message M { M m = 1; }"), proto3("package b; message M { M m = 1; }"));
    assert_eq!(findings(&a, &b), ["PACKAGE_CHANGED the package"]);
    let (plain, repeated) =
        (proto3("message M { int32 a = 1; }"), proto3("message M { repeated int32 a = 1; }"));
    assert_eq!(findings(&plain, &repeated), ["FIELD_NUMERIC_LABEL_CHANGED M.a"]);
}

#[test]
fn imported_messages_are_compared_if_a_field_uses_them() {
    let schema = |text| parse_with("import 'i'; message M { i.Used a = 1; }", &[Import { name: "i", text }]);
    let writer = schema("package i; message Used { Used next = 1; int32 x = 2; } message Unused {}");
    assert_eq!(
        findings(&writer, &schema("package i; message Used { Used next = 1; int64 x = 2; }")),
        [""; 0]
    );
    let reader = schema("package i; message Used { Used next = 1; string x = 2; }");
    assert_eq!(findings(&writer, &reader), ["FIELD_SCALAR_KIND_CHANGED i.Used.x"]);
}

#[test]
fn findings_and_work_are_bounded() {
    let fields = |kind| (1..100).map(|number| format!("{kind} f{number} = {number};")).collect::<String>();
    assert_eq!(changes(&fields("int32"), &fields("string")).len(), INCOMPATIBILITIES_MAX);
    let (schema, budget) = (parse(ORDERS[0]), Budget::default());
    budget.spend(REQUEST_STEPS_MAX - 100).unwrap();
    assert_eq!(schema.0.check_reads(&schema.0, &budget), Err(OverBudget::Steps));
}
