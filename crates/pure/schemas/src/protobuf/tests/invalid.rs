//! Schemas that are invalid, or beyond a limit.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::limits::SCHEMA_DEPTH_MAX;

#[test]
fn errors_name_the_line_the_column_and_the_cause() {
    assert_rejected(
        "message M {\r\n  /* é */ int32 a = ;\n}",
        "line 2, column 21: expected a number, but found ';'",
    );
    assert_rejected("message M {\n  Nope a = 1;\n}", "line 2, column 3: the type 'Nope' is not defined");
    assert_rejected("edition = \"2026\";", "must be 2023 or 2024");
    assert_rejected(&BASE64_STANDARD.encode(b"\x0a\x01a\x62\x08editions"), "must be 2023 or 2024");
    assert_rejected("syntax = 'proto4';", "must be proto2 or proto3");
    assert_rejected(" // nothing", "the schema is empty");
    assert_rejected("{\"type\": \"string\"}", "line 1, column 1: expected syntax");
    assert_rejected("abcd", "neither .proto text nor");
    assert_rejected("message M { int32 a = 1;", "expected '}'");
    assert_rejected("message M { map<float, M> a = 1; }", "the key of a map");
    assert_rejected(&BASE64_STANDARD.encode(b"\x22\x06\x0a\x04M {}"), "invalid name \"M {}\"");
}

#[test]
fn only_stored_schemas_may_break_the_rules_of_the_language() {
    for (text, reason) in [
        ("message M { int32 a = 1; int32 b = 1; }", "both have the number 1"),
        ("message M { int32 a = 1; int32 a = 2; }", "two fields or oneofs"),
        ("message M {} message M {}", "defined twice"),
        ("message M { int32 a = 19000; }", "the number of 'a' is 19000"),
        ("message M { reserved 1 to 3; int32 a = 2; }", "is reserved"),
        ("message M { reserved 'a'; int32 a = 2; }", "is reserved"),
        ("message M { int32 a = 1 [default = 'x']; }", "default value of 'a'"),
        ("message M { int32 a-b = 1; }", "not a valid name"),
        ("message M { Missing a = 1; map<int32, Missing> b = 2; }", "is not defined"),
        ("message M { E e = 1; } enum E {}", "has no values"),
        ("message M { E e = 1; } enum E { A = 0; B = 0; }", "allow_alias"),
        ("syntax = 'proto3'; message M { required M a = 1; } message N {}", "proto3 does not allow"),
        ("import '/etc/passwd'; message M {}", "the import '/etc/passwd' is not"),
        ("import 'google/type/../../Cargo.toml'; message M {}", "is not the name of one of the references"),
    ] {
        assert_rejected(text, reason);
        let stored = Schema::parse(text, &[], Origin::Stored).unwrap();
        let again = Schema::parse(&stored.text(), &[], Origin::Stored).unwrap();
        assert_eq!(again.identity(), stored.identity());
        assert!(stored.decode(&[stored.0.types.top_level.len() - 1], &[]).unwrap().is_object(), "{text}");
    }
}

#[test]
fn imports_may_form_a_cycle_and_their_errors_name_them() {
    let imports = [
        Import { name: "a", text: "import 'b'; message A { B b = 1; }" },
        Import { name: "b", text: "import 'a'; message B { A a = 1; }" },
        Import { name: "c", text: "\nmessage" },
    ];
    assert_eq!(parse_with("import 'a'; message M { A a = 1; }", &imports).decode(&[0], &[]), Ok(json!({})));
    let error = Schema::parse("import 'c';", &imports, Origin::New).unwrap_err();
    assert!(error.0.contains("the import 'c' is invalid: line 2, column 8"), "{error}");
}

#[test]
fn nesting_is_accepted_up_to_its_limit() {
    let nested = |depth: usize, value_depth: usize| {
        let value = format!("{}{{}}{}", "{ r ".repeat(value_depth - 1), "}".repeat(value_depth - 1));
        format!(
            "import 'google/protobuf/descriptor.proto'; {} map<int32, R> m = 1 [(r) = {value}]; {}
            message R {{ R r = 1; }} extend google.protobuf.FieldOptions {{ R r = 5000; }}",
            "message M {".repeat(depth),
            "}".repeat(depth)
        )
    };
    let schema = parse(&nested(SCHEMA_DEPTH_MAX, SCHEMA_DEPTH_MAX));
    assert_eq!(parse(&schema.serialized()).identity(), parse(&schema.text()).identity());
    assert_eq!(schema.0.check_reads(&schema.0, &Budget::default()), Ok(Vec::new()));
    assert_eq!(schema.decode(&[0; SCHEMA_DEPTH_MAX], &[]), Ok(json!({"m": {}})));
    for text in [nested(SCHEMA_DEPTH_MAX + 1, 1), nested(1, SCHEMA_DEPTH_MAX + 1), nested(50_000, 50_000)] {
        assert_rejected(&text, "nested more than 100 deep");
    }
    assert_rejected(&format!("option {} = 1;", "a.".repeat(1000)), "nested more than 100 deep");
    let descriptor = (0..2000).rev().fold(Vec::new(), |inner, level| {
        [wrapped(1, b"M"), wrapped(if level == 0 { 4 } else { 3 }, &inner)].concat()
    });
    assert_rejected(&BASE64_STANDARD.encode(descriptor), "nested more than 100 deep");
}

#[test]
fn short_schemas_that_expand_too_far_are_rejected() {
    assert_rejected(&format!("message {} {{}}", "M".repeat(1025)), "longer than 1024 bytes");
    assert_rejected(&format!("package {}a;", "a.".repeat(32)), "more than 32 parts");
    assert_rejected(
        "message M { extensions 1, 2, 3, 4, 5, 6, 7, 8, 9 [a = 1]; }",
        "more than 8 extension ranges",
    );
    let (name, values) = ("V".repeat(1000), "0, ".repeat(150_000));
    let aliases = format!(
        "import 'google/protobuf/descriptor.proto'; enum E {{ {name} = 0; }} option (e) = [{values}];
        extend google.protobuf.FileOptions {{ repeated E e = 5000; }}"
    );
    assert_rejected(&aliases, "needs more memory");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn mutated_schemas_never_panic_and_print_as_themselves(
        golden in prop::sample::select(&[ANNOTATIONS, LEGACY, ORDERS, RARE, EDITION_2023, EDITION_2024][..]),
        is_descriptor: bool,
        edits in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>()), 1..3),
    ) {
        let mut bytes =
            if is_descriptor { BASE64_STANDARD.decode(golden[1].trim()).unwrap() } else { golden[0].into() };
        for (to, from) in edits {
            *to.get_mut(&mut bytes) = *from.get(&bytes);
        }
        let text = if is_descriptor { BASE64_STANDARD.encode(bytes) } else { String::from_utf8_lossy(&bytes).into() };
        if let Ok(schema) = Schema::parse(&text, IMPORTS, Origin::Stored) {
            prop_assert_eq!(schema.0.check_reads(&schema.0, &Budget::default()).is_ok(), true);
            let _ = (schema.serialized(), schema.normalized(), schema.decode(&[0], b"\x0a\x00"));
            let _ = schema.encode("{}");
        }
        if let Ok(schema) = Schema::parse(&text, IMPORTS, Origin::New) {
            prop_assert_eq!(parse(&schema.text()).identity(), schema.identity());
            prop_assert_eq!(parse(&schema.serialized()).identity(), schema.identity());
        }
    }
}
