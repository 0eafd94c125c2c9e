//! Validation, decoding and encoding.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::limits::PAYLOAD_DEPTH_MAX;

const WELL_KNOWN: &str = "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/wrappers.proto'; import 'google/protobuf/duration.proto';
    message M { google.protobuf.Any any = 1; google.protobuf.Struct json = 2; google.protobuf.Int64Value big = 3;
        repeated google.protobuf.Value values = 4; repeated float ratios = 5; map<string, M> children = 6;
        google.protobuf.NullValue nothing = 7; }
    message N { float x = 1; }";

fn order() -> Value {
    json!({
        "order_id": i64::MAX, "lines": [{"sku": "a", "unit_count": 0}],
        "lines_by_sku": {"a": {"sku": "", "unit_count": 1}, "b": {"sku": "é", "unit_count": 2}},
        "note": "", "offsets": [-1, 1], "created": "2020-01-02T03:04:05Z", "voucher": {"code": "AP8="},
        "state": "LOST", "history": {"7": "NEW"},
    })
}

#[test]
fn value_is_decoded_as_it_was_encoded() {
    let schema = parse(ORDERS[0]);
    let decoded = schema.decode(&[0], &schema.encode(order()).unwrap()).unwrap();
    assert_eq!(decoded.to_string(), order().to_string());
    let defaults =
        json!({"order_id": 0, "lines": [], "lines_by_sku": {}, "offsets": [], "state": "NEW", "history": {}});
    assert_eq!(schema.decode(&[0], &[]), Ok(defaults));
    assert_eq!(
        schema.decode(&[0, 0], b"\x0a\x01x\x10\x05\x78\x01"),
        Ok(json!({"sku": "x", "unit_count": 5}))
    );
}

#[test]
fn groups_and_extensions_are_encoded_and_decoded() {
    let schema = parse(LEGACY[0]);
    let value = json!({"sensor": "", "sample": [{"at": 1, "values": [0.1]}], "[legacy.site]": "s"});
    let payload = b"\x0a\x00\x4b\x0d\x01\0\0\0\x12\x04\xcd\xcc\xcc\x3d\x4c\xa2\x06\x01s";
    assert_eq!(schema.encode(&value).unwrap(), payload);
    assert_eq!(schema.decode(&[0], payload), Ok(value));
}

#[test]
fn encoding_accepts_both_spellings_and_names_the_field_that_does_not_fit() {
    let schema = parse(ORDERS[0]);
    for value in
        [json!({"order_id": 1, "lines": [{"sku": "a"}]}), json!({"orderId": "1", "lines": [{"SKU": "a"}]})]
    {
        assert_eq!(schema.encode(&value).unwrap(), b"\x08\x01\x12\x03\x0a\x01a");
    }
    for (value, path) in [
        (json!({"note": "", "nope": 1}), "shop.v1.Order.nope: "),
        (json!({"lines": [{}, {"unit_count": -1}]}), "shop.v1.Order.lines[1].unit_count: "),
        (json!({"linesBySku": {"k": {"sku": 1}}}), "shop.v1.Order.linesBySku[k].sku: "),
        (json!({"created": "yesterday"}), "shop.v1.Order.created: "),
        (json!({"card": "", "voucher": {}}), "shop.v1.Order: multiple fields"),
        (json!([]), "shop.v1.Order: "),
    ] {
        let error = schema.encode(&value).unwrap_err();
        assert!(error.starts_with(path), "{error}");
    }
    assert_eq!(
        parse(LEGACY[0]).encode(json!({})).unwrap_err(),
        "legacy.Reading.sensor: the required field is missing"
    );
}

#[test]
fn validation_names_the_field_and_the_cause() {
    let (orders, legacy) = (parse(ORDERS[0]), parse(LEGACY[0]));
    for (schema, payload, expected) in [
        (&orders, &b"\x0a\x00"[..], "Order.order_id: the wire type is 2, but that of int64 is 0"),
        (&orders, b"\x12\x03\x0a\x01\xff", "Order.lines.sku: the string is not UTF-8"),
        (&orders, b"\x12\x05\x0a", "Order.lines: a value is truncated"),
        (&orders, b"\x2a\x01\x80", "Order.offsets: a value is truncated"),
        (&orders, b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "Order.order_id: a value is truncated"),
        (&orders, b"\x00\x00", "Order: a value is truncated"),
        (&orders, b"\x7b\x74", "Order: a value is truncated"),
        (&legacy, b"\x0a\x00\x4b\x4c", "Reading.sample.at: the required field is missing"),
        (&legacy, b"\x0a\x00\x4b\x12\x03abc\x4c", "Reading.sample.values: a value is truncated"),
    ] {
        let error = schema.validate(&[0], payload).unwrap_err().0;
        assert!(error.contains(expected), "{error}");
    }
    // Unknown fields of each wire type, and numbers that are packed although the schema says otherwise.
    assert_eq!(
        orders.validate(&[0], b"\x78\x01\x7912345678\x7a\x01\xff\x7b\x08\x01\x7c\x7d1234\x2a\x02\x01\x02"),
        Ok(())
    );
}

#[test]
fn each_of_many_required_fields_is_checked() {
    let fields: String = (1..=70).map(|number| format!("required bool f{number} = {number};")).collect();
    let schema = parse(&format!("message M {{ {fields} }}"));
    let payload = |last: u32| written(|out| (1..=last).for_each(|number| out.integer(number, true)));
    assert_eq!(schema.validate(&[0], &payload(69)).unwrap_err().0, "M.f70: the required field is missing");
    assert_eq!(schema.validate(&[0], &payload(70)), Ok(()));
}

#[test]
fn payloads_are_nested_up_to_the_limit() {
    let schema = proto3("message M { M m = 1; }");
    let payload = (1..PAYLOAD_DEPTH_MAX).fold(Vec::new(), |inner, _| wrapped(1, &inner));
    let value = schema.decode(&[0], &payload).unwrap();
    assert_eq!(schema.encode(&value).unwrap(), payload);
    assert!(schema.encode(json!({"m": value})).unwrap_err().contains("nested more than 100 deep"));
    for payload in [wrapped(1, &payload), vec![0x7b; 100_000]] {
        assert!(schema.validate(&[0], &payload).unwrap_err().0.contains("nested more than 100 deep"));
    }
}

#[test]
fn default_values_count_against_the_limit_of_decoded_values() {
    let fields: String = (1..=1000).map(|number| format!("bool f{number} = {number};")).collect();
    let schema = proto3(&format!(
        "message M {{ repeated W list = 1; map<int32, W> map = 2; }} message W {{ {fields} }}"
    ));
    let entries = written(|out| (0..1100).for_each(|key| out.message(2, |out| out.integer(1, key))));
    for payload in [b"\x0a\x00".repeat(1100), entries] {
        assert_eq!(schema.validate(&[0], &payload), Ok(()));
        assert_eq!(schema.decode(&[0], &payload).unwrap_err().0, "the payload has more than 1048576 values");
    }
}

#[test]
fn well_known_types_have_their_own_json_forms() {
    let schema = proto3(WELL_KNOWN);
    let url = |name| format!("type.googleapis.com/{name}");
    for any in [
        json!({"@type": url("N"), "x": 0.1}),
        json!({"@type": url("google.protobuf.Duration"), "value": "3s"}),
    ] {
        let value = json!({
            "any": any, "json": {"a": [null, 1.5], "b": {}}, "big": i64::MIN, "values": [null, "x"],
            "ratios": [0.1, "NaN"], "children": {}, "nothing": null,
        });
        assert_eq!(schema.decode(&[0], &schema.encode(&value).unwrap()), Ok(value));
    }
    let inner = json!({"@type": url("M"), "values": null});
    let error = schema.encode(json!({"children": {"a": {"any": inner}}})).unwrap_err();
    assert_eq!(error, "M.children[a].any.values: expected a list, but found null");
}

#[test]
fn any_stays_base64_if_its_type_is_unknown_or_it_is_nested_too_deeply() {
    let schema = proto3(WELL_KNOWN);
    let any = |url: &str, value: &[u8]| [wrapped(1, url.as_bytes()), wrapped(2, value)].concat();
    for url in ["x/Unknown", "x/N"] {
        let decoded = schema.decode(&[0], &wrapped(1, &any(url, b"\xff"))).unwrap();
        assert_eq!(decoded["any"], json!({"@type": url, "value": "/w=="}));
    }
    let unknown = schema.encode(json!({"any": {"@type": "x/Unknown", "value": "/w=="}}));
    assert_eq!(unknown, Ok(wrapped(1, &any("x/Unknown", b"\xff"))));
    let deep = (0..500).fold(Vec::new(), |inner, _| any("x/google.protobuf.Any", &inner));
    let decoded = schema.decode(&[0], &wrapped(1, &deep)).unwrap();
    let levels = std::iter::successors(Some(&decoded["any"]), |it| it.get("value"));
    assert_eq!(levels.filter(|it| it.is_object()).count(), PAYLOAD_DEPTH_MAX - 1);
}

#[test]
fn mutated_payloads_never_panic_and_decode_only_if_valid() {
    let schema = parse(ORDERS[0]);
    let mut value = order();
    // A timestamp can be valid Protobuf and yet have no JSON form.
    value.as_object_mut().unwrap().remove("created");
    let payload = schema.encode(&value).unwrap();
    let config = ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |(edits in prop::collection::vec((0..payload.len(), any::<u8>()), 1..4))| {
        let mut payload = payload.clone();
        edits.into_iter().for_each(|(index, byte)| payload[index] = byte);
        let decoded = schema.decode(&[0], &payload);
        if !decoded.as_ref().is_err_and(|it| it.0.contains("timestamp")) {
            prop_assert_eq!(schema.validate(&[0], &payload), decoded.map(drop));
        }
    });
}

#[test]
fn integers_keep_their_digits_in_every_spelling() {
    let schema = proto3("message M { int64 i = 1; uint64 u = 2; }");
    for (given, expected) in [
        ("9007199254740993.0", "9007199254740993"),
        ("9.007199254740993e15", "9007199254740993"),
        ("\"-9223372036854775808\"", "-9223372036854775808"),
        ("1200E-2", "12"),
        ("0e999", "0"),
    ] {
        let payload = schema.encode(format!(r#"{{"i": {given}, "u": 18446744073709551615}}"#)).unwrap();
        let json = printed(|budget| schema.0.decode(&[0], &payload, budget)).unwrap();
        assert_eq!(json, format!(r#"{{"i":{expected},"u":18446744073709551615}}"#));
    }
    for given in
        ["9223372036854775808", "-9223372036854775809", "9007199254740993.5", "1e999", "1e-999", "\"\""]
    {
        assert!(schema.encode(format!(r#"{{"i": {given}}}"#)).unwrap_err().starts_with("M.i: "), "{given}");
    }
}

#[test]
fn numbers_that_a_float_or_a_struct_cannot_hold_are_rejected() {
    let schema = proto3(WELL_KNOWN);
    for (json, reason) in [
        (r#"{"ratios": [1e39]}"#, "M.ratios[0]: the number is outside"),
        (
            r#"{"json": {"wei": 123456789012345678901234}}"#,
            "M.json[wei]: a google.protobuf.Value would round",
        ),
        (r#"{"ratios": [1,]}"#, "the value is not JSON"),
    ] {
        assert!(schema.encode(json).unwrap_err().starts_with(reason), "{json}");
    }
    assert!(schema.encode(r#"{"values": [9007199254740992, 1000000000000000000000000, 0.1]}"#).is_ok());
}

#[test]
fn occurrences_of_a_field_are_merged_as_by_a_runtime() {
    let schema = proto3(
        "message M { M m = 1; int32 i = 2; map<int32, bool> b = 3; oneof o { M x = 4; int32 y = 5; } }",
    );
    let payload = b"\x0a\x02\x10\x01\x22\x02\x10\x07\x28\x01\x22\x00\x0a\x02\x28\x02\x10\x01\x10\x02\
        \x1a\x02\x10\x01\x1a\x00";
    let expected = json!({"m": {"i": 1, "b": {}, "y": 2}, "i": 2, "b": {"0": false}, "x": {"i": 0, "b": {}}});
    assert_eq!(schema.decode(&[0], payload), Ok(expected));
}

#[test]
fn strings_masks_and_times_are_decoded_as_they_were_encoded() {
    let schema = proto3(
        "import 'google/protobuf/field_mask.proto'; import 'google/protobuf/timestamp.proto';
        message M { string s = 1; google.protobuf.FieldMask f = 2; google.protobuf.Timestamp t = 3; }",
    );
    let value = json!({"s": "\"\\\n\u{1}é😀", "f": "a.bC,d", "t": "0001-01-01T00:00:00.000000001Z"});
    assert_eq!(schema.decode(&[0], &schema.encode(&value).unwrap()), Ok(value));
    assert!(schema.encode(json!({"t": "2020-01-02"})).is_err());
}

#[test]
fn message_with_only_the_name_of_a_well_known_type_is_an_object_or_an_error() {
    let schema = proto3(
        "package google.protobuf; message Timestamp { string s = 1; } message BoolValue { BoolValue v = 1; }",
    );
    assert_eq!(schema.decode(&[0], &[]), Ok(json!({"s": ""})));
    assert!(schema.decode(&[1], &[]).unwrap_err().0.contains("nested more than"));
}
