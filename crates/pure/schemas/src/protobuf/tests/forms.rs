//! Text, descriptors and their identity.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;

use prost_types::FileDescriptorProto;

use super::*;
use crate::protobuf::built_in::{GOOGLE_TYPES, WELL_KNOWN};

/// Asserts that each printed form is the same schema, and that printing it again changes nothing.
#[track_caller]
fn assert_round_trips(schema: &Schema) {
    for printed in [schema.text(), schema.serialized()] {
        assert_eq!(parse(&printed).identity(), schema.identity());
        assert_eq!(parse(&printed).normalized(), schema.normalized());
    }
    assert_eq!(parse(&schema.text()).text(), schema.text());
    assert_eq!(parse(&schema.normalized()).normalized(), schema.normalized());
    for printed in [schema.serialized(), schema.normalized()] {
        assert_eq!(sketch(&printed), sketch(&schema.text()));
    }
}

fn message_names(schema: &Schema) -> Vec<&str> {
    schema.0.types.messages.iter().map(|it| it.full_name.as_str()).collect()
}

#[test]
fn text_and_descriptor_of_protoc_have_one_identity() {
    for [text, descriptor] in [ANNOTATIONS, LEGACY, ORDERS, RARE, EDITION_2023, EDITION_2024] {
        assert_eq!(parse(text).identity(), parse(descriptor).identity());
        assert_eq!(sketch(text), sketch(descriptor));
        assert_round_trips(&parse(text));
        assert_round_trips(&parse(descriptor));
    }
    let imports = [Import { name: "annotations.proto", text: ANNOTATIONS[1] }];
    assert_eq!(parse_with(ORDERS[1], &imports).identity(), parse(ORDERS[0]).identity());
}

#[test]
fn printed_text_keeps_the_places_of_messages_maps_and_groups() {
    for descriptor in [LEGACY[1], ORDERS[1]] {
        let schema = parse(descriptor);
        assert_eq!(message_names(&parse(&schema.text())), message_names(&schema));
        assert_eq!(message_names(&parse(&schema.normalized())), message_names(&schema));
    }
}

#[test]
fn serialized_form_has_the_fields_and_oneofs_that_protoc_writes() {
    let decode = |text: &str| {
        let bytes = BASE64_STANDARD.decode(text.trim()).unwrap();
        let mut message = FileDescriptorProto::decode(&bytes[..]).unwrap().message_type.remove(0);
        message.field.iter_mut().for_each(|it| it.json_name = None);
        (message.field, message.oneof_decl, message.reserved_range, message.enum_type)
    };
    assert_eq!(decode(&parse(ORDERS[0]).serialized()), decode(ORDERS[1]));
}

#[test]
fn text_has_the_layout_of_confluents_registry() {
    let schema = proto3(
        "package a; option go_package='x'; import 'google/type/date.proto'; enum E { Z = 0; }
        message M { oneof o { bool b = 3; } message N {} map<string, E> m = 2;
            optional N n_n = 1 [json_name='nN']; reserved 9; }",
    );
    let expected = "syntax = \"proto3\";\npackage a;\n\nimport \"google/type/date.proto\";\n\n\
        option go_package = \"x\";\n\n\
        message M {\n  reserved 9;\n\n  message N {}\n  map<string, E> m = 2;\n  optional N n_n = 1;\n\n  \
        oneof o {\n    bool b = 3;\n  }\n}\nenum E {\n  Z = 0;\n}\n";
    assert_eq!(schema.text(), expected);
}

#[test]
fn identity_ignores_what_other_printers_move() {
    let written = "message M { enum E { Z = 0; } message N {} oneof o { E e = 2; }
        reserved 4, 3; map<string, N> m = 1; }";
    let confluent = "message M { reserved 3; reserved 4; map<string, .M.N> m = 1; oneof o { M.E e = 2; }
        message N {} enum E { Z = 0; } }";
    let java = "message M { reserved 3, 4; repeated .M.MEntry m = 1; oneof o { .M.E e = 2; } message N {}
        message MEntry { option map_entry = true; string key = 1; .M.N value = 2; } enum E { Z = 0; } }";
    assert_eq!(proto3(written).identity(), proto3(confluent).identity());
    assert_eq!(proto3(written).identity(), proto3(java).identity());
}

#[test]
fn identity_differs_with_indexes_labels_and_options() {
    let schemas = [
        "message A { int32 x = 1; message C {} message D {} } message B {}",
        "message B {} message A { int32 x = 1; message C {} message D {} }",
        "message A { int32 x = 1; message D {} message C {} } message B {}",
        "message A { optional int32 x = 1; message C {} message D {} } message B {}",
        "message A { int32 x = 1 [json_name = 'y']; message C {} message D {} } message B {}",
        "message A { int32 x = 1 [(unknown) = 1]; message C {} message D {} } message B {}",
    ];
    let identities: std::collections::BTreeSet<_> = schemas.iter().map(|it| proto3(it).identity()).collect();
    assert_eq!(identities.len(), schemas.len());
}

#[test]
fn normalized_text_sorts_imports_options_and_fields() {
    let a = proto3(
        "import 'google/type/date.proto'; import 'google/type/color.proto'; option java_package = 'j';
        option go_package = 'g'; message M { M b = 2; oneof o { bool d = 4; bool c = 3; } int32 a = 1; }",
    );
    let b = proto3(
        "import 'google/type/color.proto'; import 'google/type/date.proto'; option go_package = 'g';
        option java_package = 'j'; message M { int32 a = 1; .M b = 2; oneof o { bool c = 3; bool d = 4; } }",
    );
    assert_ne!(a.identity(), b.identity());
    assert_eq!(a.normalized(), b.text());
}

#[test]
fn comments_line_ends_and_byte_order_marks_change_nothing() {
    let saved = format!("\u{feff}// é\r\n{}// end", ORDERS[0].replace('\n', " /* ; */\r\n"));
    assert_eq!(parse(&saved).text(), parse(ORDERS[0]).text());
}

#[test]
fn lax_schemas_of_other_registries_are_accepted() {
    let schema = parse(
        "option (a.b).c = { d: [1, -2.5, 'x'], [e.f] { g: H } }; option unknown = -inf; option (list) = [1, 2];
        message M { string name = 1 [(validate.rules).string.min_len = 1, ctype = 'x'];
            group g = 2; message group {} }",
    );
    assert!(
        schema.text().contains("option (a.b).c = { d: [1, -2.5, \"x\"], [e.f]: { g: H } };"),
        "{}",
        schema.text()
    );
    assert!(
        schema
            .text()
            .contains("optional string name = 1 [(validate.rules).string.min_len = 1, ctype = \"x\"];")
    );
    assert_round_trips(&schema);
    assert_round_trips(&proto3(
        "message M { int32 a = 1 [default = 5]; } enum A { X = 1; } enum B { X = 0; }",
    ));
}

#[test]
fn options_with_one_number_keep_their_names() {
    let schema = proto3(
        "import 'google/protobuf/descriptor.proto'; option (b) = 1;
        extend google.protobuf.FileOptions { int32 a = 5000; int32 b = 5000; }",
    );
    assert!(schema.text().contains("option (b) = 1;"), "{}", schema.text());
}

#[test]
fn built_in_files_are_imported_without_references() {
    let paths = GOOGLE_TYPES.map(|it| format!("google/type/{}.proto", it.0));
    let imports: String = paths.iter().map(|path| format!("import '{path}';")).collect();
    let schema = proto3(&format!(
        "{imports} import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
        import 'confluent/type/variant.proto';
        import 'confluent/types/decimal.proto'; import 'google/protobuf/struct.proto';
        message M {{ google.type.Money a = 1; google.protobuf.Struct b = 2;
            confluent.type.Decimal c = 3 [(confluent.field_meta).tags = 'PII', (confluent.field_meta).doc = 'd']; }}"
    ));
    assert!(
        schema.text().contains("[(confluent.field_meta) = { doc: \"d\", tags: [\"PII\"] }]"),
        "{}",
        schema.text()
    );
    assert_round_trips(&schema);
}

#[test]
fn well_known_files_can_be_registered_and_referenced() {
    let mut stored = Vec::new();
    for (name, text) in WELL_KNOWN {
        let schema = parse(text);
        assert_round_trips(&schema);
        stored.push((format!("google/protobuf/{name}"), schema.text()));
    }
    let mut imports: Vec<_> = stored.iter().map(|(name, text)| Import { name, text }).collect();
    imports.extend(IMPORTS);
    assert_eq!(parse_with(ORDERS[1], &imports).identity(), parse(ORDERS[0]).identity());
}

#[test]
fn indexes_count_map_entries_unless_they_lead_to_one() {
    let schema = parse(ORDERS[0]);
    let name = |path: &[usize]| schema.0.message_name(path).ok();
    assert_eq!(name(&[1]), Some("shop.v1.Receipt"));
    assert_eq!(name(&[0, 0]), Some("shop.v1.Order.Line"));
    assert_eq!(name(&[0, 2, 0]), Some("shop.v1.Order.Voucher.Issuer"));
    assert_eq!(name(&[0, 1]), Some("shop.v1.Order.Voucher"));
    assert_eq!([name(&[2]), name(&[0, 4]), name(&[1, 0]), name(&[])], [None; 4]);
}

#[test]
fn message_set_ends_at_its_own_maximum() {
    let bytes = BASE64_STANDARD.decode(parse(RARE[0]).serialized()).unwrap();
    let set = FileDescriptorProto::decode(&bytes[..]).unwrap().message_type.remove(0);
    assert_eq!(set.extension_range[0].end, Some(i32::MAX));
    assert!(parse(RARE[1]).text().contains("extensions 4 to max;"));
}

#[test]
fn options_for_the_compiler_stay_in_the_text_and_are_no_part_of_the_identity() {
    let schema = parse(RARE[0]);
    for option in
        ["feature_support = { edition_introduced: EDITION_2023 }", "declaration = {", "(rare.note) = "]
    {
        assert!(parse(&schema.serialized()).text().contains(option), "{option}");
        assert!(!schema.identity().contains(option), "{option}");
    }
}

#[test]
fn sketch_is_a_digest_and_empty_for_an_invalid_text() {
    assert_eq!([sketch(ORDERS[0]).len(), sketch("message").len()], [44, 0]);
    assert_ne!(sketch("message A { bool a = 1; }"), sketch("message A { bool b = 1; }"));
}

#[test]
fn top_level_fields_are_those_outside_oneofs_groups_and_nested_messages() {
    let schema = parse(
        "message A { bool a = 1; map<int32, A> m = 2; oneof o { bool b = 3; } group G = 4 {} message N { bool c = 1; } }
        message B { bool d = 1; extensions 2; } extend B { bool e = 2; }",
    );
    assert_eq!(schema.0.top_level_fields(), ["a", "m", "d"]);
}
