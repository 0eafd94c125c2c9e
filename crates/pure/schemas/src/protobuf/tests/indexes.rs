//! The indexes of a record mean one message for its writer, for each reader and for the broker.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_types::FileDescriptorProto;
use serde_json::json;

use super::*;

const MAP: &str = "syntax = 'proto3'; package j;
    message Outer { map<string, string> tags = 1; message A { string a = 1; } message B { int32 b = 1; } }";
const MAP_LAST: &str = "syntax = 'proto3'; package j;
    message Outer { message A { string a = 1; } message B { int32 b = 1; } map<string, string> tags = 1; }";
const JAVA: &str = "syntax = 'proto3'; package j; message Outer { repeated .j.Outer.TagsEntry tags = 1;
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; }
    message A { string a = 1; } message B { int32 b = 1; } }";

/// Asserts that the readers of a stored text and of its descriptor, and the broker, count `A` as `first`.
#[track_caller]
fn assert_counted(text: &str, first: usize) {
    let schema = stored(text);
    let declared: Vec<_> = text.split("message ").skip(2).map(|it| it.split(' ').next().unwrap()).collect();
    let bytes = BASE64_STANDARD.decode(schema.serialized()).unwrap();
    let nested = FileDescriptorProto::decode(&bytes[..]).unwrap().message_type.remove(0).nested_type;
    for (index, name) in (first..).zip(["A", "B"]) {
        assert_eq!([declared[index], nested[index].name()], [name; 2], "{text}");
        assert_eq!(schema.0.message_name(&[0, index]), Ok(&*format!("j.Outer.{name}")));
    }
}

#[test]
fn stored_text_counts_as_the_descriptor_whichever_client_registers_first() {
    let descriptor = parse(MAP).serialized();
    for first in [MAP, JAVA, &descriptor] {
        let text = parse(first).text();
        assert_counted(&text, 1);
        for later in [MAP, JAVA, &descriptor].map(stored) {
            assert_eq!(later.identity(), stored(&text).identity());
            assert!(later.0.numbering().is_none_or(|it| Some(it) == stored(&text).0.numbering()));
        }
    }
}

#[test]
fn normalized_text_and_descriptor_are_one_schema_that_counts_entries() {
    let normalized = parse(MAP).normalized();
    assert_counted(&normalized, 1);
    assert_eq!(parse(&parse(MAP).serialized()).normalized(), normalized);
    assert_eq!(parse(&normalized).normalized(), normalized);
}

#[test]
fn normalized_text_of_javas_serializer_counts_no_entries() {
    let normalized = parse(JAVA).normalized();
    assert_counted(&normalized, 0);
    assert_ne!(parse(&normalized).0.numbering(), parse(&parse(MAP).normalized()).0.numbering());
}

#[test]
fn map_after_the_nested_messages_stays_a_map_and_has_another_numbering() {
    let schema = parse(MAP_LAST);
    assert!(schema.text().contains("map<string, string> tags"));
    assert_counted(&schema.text(), 0);
    assert_eq!(parse(&schema.serialized()).0.numbering(), schema.0.numbering());
    assert!(schema.0.numbering().is_some_and(|it| Some(it) != parse(JAVA).0.numbering()));
}

#[test]
fn stored_text_that_hides_entries_is_counted_as_it_stands() {
    assert_counted(MAP, 0);
    let schema = stored(MAP);
    assert_eq!(schema.0.numbering(), None);
    assert_eq!(schema.decode(&[0, 1], b"\x08\x07"), Ok(json!({"b": 7})));
    // These are written by a client that counts the entry.
    assert_eq!(schema.decode(&[0, 1], b"\x0a\x01x"), Ok(json!({"a": "x"})));
    assert_eq!(schema.decode(&[0, 2], b"\x08\x07"), Ok(json!({"b": 7})));
}

#[test]
fn file_with_only_a_public_import_has_the_messages_of_that_file() {
    let wrapper = |text| parse_with("import public 'w.proto';", &[Import { name: "w.proto", text }]);
    let schema = wrapper("package w; message W { int32 a = 1; message N {} }");
    assert_eq!([schema.0.message_name(&[0]), schema.0.message_name(&[0, 0])], [Ok("w.W"), Ok("w.W.N")]);
    assert_eq!(schema.decode(&[0], &schema.encode(json!({"a": 1})).unwrap()), Ok(json!({"a": 1})));
    assert_eq!(schema.0.top_level_fields(), ["a"]);
    let changed = wrapper("package w; message W { string a = 1; message N {} }");
    assert_eq!(findings(&schema, &changed), ["FIELD_SCALAR_KIND_CHANGED w.W.a"]);
}
