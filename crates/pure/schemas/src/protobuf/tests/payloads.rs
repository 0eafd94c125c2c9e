//! Validation, decoding and encoding.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::limits::PAYLOAD_DEPTH_MAX;
use crate::protobuf::wire::Writer;

const WELL_KNOWN: &str = "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/wrappers.proto'; import 'google/protobuf/duration.proto';
    message M { google.protobuf.Any any = 1; google.protobuf.Struct json = 2; google.protobuf.Int64Value big = 3;
        repeated google.protobuf.Value values = 4; repeated float ratios = 5; map<string, M> children = 6;
        google.protobuf.NullValue nothing = 7; }
    message N { float x = 1; }";

fn encode(schema: &ProtobufSchema, value: &Value) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema.encode(value, &mut out).map(|()| out).map_err(|it| it.0)
}

fn order() -> Value {
    json!({
        "order_id": i64::MAX, "lines": [{"sku": "a", "unit_count": 0}],
        "lines_by_sku": {"a": {"sku": "", "unit_count": 1}, "b": {"sku": "é", "unit_count": 2}},
        "note": "", "offsets": [-1, 1], "created": "2020-01-02T03:04:05Z", "voucher": {"code": "AP8="},
        "state": "LOST", "history": {"7": "NEW"},
    })
}

fn wrapped(number: u32, inner: &[u8]) -> Vec<u8> {
    let mut out = Writer::default();
    out.bytes(number, inner);
    out.0
}

#[test]
fn value_is_decoded_as_it_was_encoded() {
    let schema = parse(ORDERS[0]);
    let decoded = schema.decode(&[0], &encode(&schema, &order()).unwrap()).unwrap();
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
    assert_eq!(encode(&schema, &value).unwrap(), payload);
    assert_eq!(schema.decode(&[0], payload), Ok(value));
}

#[test]
fn encoding_accepts_both_spellings_and_names_the_field_that_does_not_fit() {
    let schema = parse(ORDERS[0]);
    for value in
        [json!({"order_id": 1, "lines": [{"sku": "a"}]}), json!({"orderId": "1", "lines": [{"SKU": "a"}]})]
    {
        assert_eq!(encode(&schema, &value).unwrap(), b"\x08\x01\x12\x03\x0a\x01a");
    }
    for (value, path) in [
        (json!({"note": "", "nope": 1}), "shop.v1.Order.nope: "),
        (json!({"lines": [{}, {"unit_count": -1}]}), "shop.v1.Order.lines[1].unit_count: "),
        (json!({"linesBySku": {"k": {"sku": 1}}}), "shop.v1.Order.linesBySku[k].sku: "),
        (json!({"created": "yesterday"}), "shop.v1.Order.created: "),
        (json!({"card": "", "voucher": {}}), "shop.v1.Order: multiple fields"),
        (json!([]), "shop.v1.Order: "),
    ] {
        let error = encode(&schema, &value).unwrap_err();
        assert!(error.starts_with(path), "{error}");
    }
    assert_eq!(
        encode(&parse(LEGACY[0]), &json!({})).unwrap_err(),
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
    let (schema, mut payload) = (parse(&format!("message M {{ {fields} }}")), Writer::default());
    (1..70).for_each(|number| payload.integer(number, true));
    assert_eq!(schema.validate(&[0], &payload.0).unwrap_err().0, "M.f70: the required field is missing");
    payload.integer(70, true);
    assert_eq!(schema.validate(&[0], &payload.0), Ok(()));
}

#[test]
fn payloads_are_nested_up_to_the_limit() {
    let schema = proto3("message M { M m = 1; }");
    let payload = (1..PAYLOAD_DEPTH_MAX).fold(Vec::new(), |inner, _| wrapped(1, &inner));
    let value = schema.decode(&[0], &payload).unwrap();
    assert_eq!(encode(&schema, &value).unwrap(), payload);
    assert!(encode(&schema, &json!({"m": value})).unwrap_err().contains("nested more than 100 deep"));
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
    for payload in [b"\x0a\x00".repeat(1100), b"\x12\x00".repeat(1100)] {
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
        assert_eq!(schema.decode(&[0], &encode(&schema, &value).unwrap()), Ok(value));
    }
    let inner = json!({"@type": url("M"), "values": null});
    for value in [json!({"values": null}), json!({"children": {"a": {"any": inner}}})] {
        assert_eq!(encode(&schema, &value).unwrap_err(), "M.values: expected a list, but found null");
    }
}

#[test]
fn any_stays_base64_if_its_type_is_unknown_or_it_is_nested_too_deeply() {
    let schema = proto3(WELL_KNOWN);
    let any = |url: &str, value: &[u8]| [wrapped(1, url.as_bytes()), wrapped(2, value)].concat();
    for url in ["x/Unknown", "x/N"] {
        let decoded = schema.decode(&[0], &wrapped(1, &any(url, b"\xff"))).unwrap();
        assert_eq!(decoded["any"], json!({"@type": url, "value": "/w=="}));
    }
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
    let payload = encode(&schema, &value).unwrap();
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
