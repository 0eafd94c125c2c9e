//! Records as rows, and rows as cells.

use ottla_schemas::container::Encoded;
use ottla_schemas::shape::Value;
use ottla_schemas::{Budget, Format, Framed, SchemaKey};
use ottla_tables::{Envelope, Plan, RowGroup};
use serde_json::json;

use crate::table::{Table, avro, fails, parse, record};

#[test]
fn nested_nulls_and_empty_lists_have_their_levels() {
    let list = |of| json!(["null", {"type": "array", "items": of}]);
    let (mut table, schema) = (Table::new(), avro(json!({"m": list(list(json!(["null", "int"])))})));
    for value in [json!([[1, null], [], null, [2]]), json!([]), json!(null)] {
        table.add_json(&schema, json!({"m": value})).unwrap();
    }
    let cells = &table.cells()[9];
    assert_eq!(cells.integers, [1, 2]);
    assert_eq!(cells.definitions, [5, 4, 3, 2, 5, 1, 0]);
    assert_eq!(cells.repetitions, Some(vec![0, 2, 1, 1, 1, 0, 0]));
}

#[test]
fn last_of_equal_map_keys_counts() {
    let (mut table, mut payload) = (Table::new(), Encoded::default());
    let entries = [("b", "1"), ("a", "22"), ("b", "333"), ("c", ""), ("b", "5")];
    payload
        .array(entries.iter(), |out, (key, value)| out.bytes(key.as_bytes()).bytes(value.as_bytes()))
        .long(7);
    table.add(&avro(json!({"m": {"type": "map", "values": "string"}, "n": "int"})), &payload.0).unwrap();
    let cells = table.cells();
    assert_eq!([&cells[9].bytes, &cells[10].bytes], [&["a", "c", "b"], &["22", "", "5"]]);
    assert_eq!(cells[11].integers, [7]);
}

#[test]
fn protobuf_has_defaults_merged_messages_and_the_last_choice() {
    let text = r#"syntax = "proto3"; enum E { A = 0; } message M { int32 n = 1; optional int32 o = 2;
        oneof c { int32 x = 3; int32 y = 4; } P p = 5; E e = 6; } message P { int32 a = 1; int32 b = 2; }"#;
    let mut table = Table::new();
    table.add(&parse(Format::Protobuf, text), &[32, 1, 24, 2, 42, 2, 8, 3, 42, 2, 16, 4, 48, 9]).unwrap();
    let cells = table.cells();
    let numbers = Vec::from_iter(cells[9..15].iter().map(|it| it.integers.first().copied()));
    assert_eq!(numbers, [Some(0), None, Some(2), None, Some(3), Some(4)]);
    assert_eq!(cells[15].bytes, ["9"]);
}

#[test]
fn record_that_fails_halfway_leaves_no_value() {
    let wide = record("Wide", (0..1000).map(|n| (format!("c{n}"), "int")).collect());
    let long_symbol = json!({"type": "enum", "name": "E", "symbols": ["A".repeat(1000)]});
    let zeros = |count| Encoded::default().array(0..count, |out, _| out.long(0)).0.clone();
    for (of, bytes, cause) in [
        (
            json!({"type": "long", "logicalType": "timestamp-millis"}),
            Encoded::default().long(1 << 60).0.clone(),
            "overflows",
        ),
        (json!({"type": "int", "logicalType": "time-millis"}), vec![1], "not a time of day"),
        (
            json!({"type": "bytes", "logicalType": "decimal", "precision": 2}),
            vec![2, 100],
            "more than 2 digits",
        ),
        (json!({"type": "array", "items": ["null", wide]}), zeros(1100), "too large"),
        (json!({"type": "array", "items": long_symbol}), zeros(17_000), "too large"),
    ] {
        let (mut table, payload) = (Table::new(), [&[2][..], &bytes].concat());
        fails(table.add(&avro(json!({"first": "int", "second": of})), &payload), cause);
        let cells = table.cells();
        assert!(cells[7].bytes[0].starts_with(b"R.second: ") && cells[8].bytes == [payload]);
        assert!(
            cells[9..]
                .iter()
                .all(|it| it.definitions == [0] && it.integers.is_empty() && it.bytes.is_empty())
        );
    }
}

#[test]
fn timestamp_is_clamped_and_headers_are_limited_text() {
    let mut table = Table::new();
    let (mut encoder, envelope) = (table.row(0), Envelope { timestamp_ms: 1 << 60, ..Envelope::default() });
    fails(encoder.start(envelope, std::iter::repeat((&b"\xff"[..], None))), "more than 100000 headers");
    table.buffers.push(&mut encoder);
    let cells = table.cells();
    assert_eq!((cells[2].integers[0], cells[4].bytes.len()), (i64::MAX, 100_000));
    assert_eq!(cells[4].bytes[0], "\u{fffd}");
}

#[test]
fn buffers_count_their_memory_and_yield_the_largest_partition_in_bounded_groups() {
    let mut table = Table::new();
    let measured = allocation_counter::measure(|| {
        for day in (0..5000).chain([7; 5000]) {
            table.buffers.push(&mut table.row(day * 86_400_000));
        }
    });
    assert!((measured.bytes_current..2 * measured.bytes_current).contains(&(table.buffers.bytes() as i64)));
    let mut rows = table.buffers.take_largest().unwrap();
    assert_eq!(Vec::from_iter(rows.partition.values()), [Value::Integer(7)]);
    let groups = std::iter::repeat_with(|| RowGroup::take(&mut rows, &table.layout, 10_000).rows);
    assert_eq!(groups.take_while(|rows| (1..200).contains(rows)).sum::<i64>(), 5001);
    assert_eq!(
        (std::iter::from_fn(|| table.buffers.take_largest()).count(), table.buffers.bytes()),
        (4999, 0)
    );
}

#[test]
fn avro_record_needs_no_allocation_of_its_own() {
    let (mut table, schema) =
        (Table::new(), avro(json!({"s": ["null", "string"], "m": {"type": "map", "values": "int"}})));
    let (bytes, budget) = ([2, 2, b'x', 2, 2, b'k', 4, 0], Budget::default());
    table.add(&schema, &bytes).unwrap();
    let payload = || schema.validated(&Framed::bare(SchemaKey::Id(1), &bytes), &budget).unwrap();
    let (plan, mut encoder) =
        (Plan::new(payload().shape(&budget).unwrap(), &table.layout).unwrap(), table.row(0));
    let measured = allocation_counter::measure(|| {
        for _ in 0..10_000 {
            encoder.start(Envelope::default(), std::iter::once((&b"h"[..], None))).unwrap();
            encoder.decoded("1", &plan, &payload(), bytes.len(), &budget).unwrap();
            table.buffers.push(&mut encoder);
        }
    });
    assert!(measured.count_total < 100, "{measured:?}");
}

#[test]
fn field_that_the_schema_does_not_name_makes_a_row_incomplete() {
    let json = parse(Format::Json, json!({"properties": {"a": {"properties": {"b": {}}}}}));
    let protobuf = parse(Format::Protobuf, r#"syntax = "proto3"; message M { E e = 1; } message E {}"#);
    for (schema, complete, others) in [
        (json, &br#"{"a": {"b": {"c": 1}}}"#[..], [&br#"{"x": 1}"#[..], br#"{"a": {"x": 1}}"#]),
        (protobuf, &[10, 0], [&[16, 1], &[10, 2, 8, 1]]),
    ] {
        let mut table = Table::new();
        assert_eq!(
            [complete, others[0], others[1]].map(|it| table.add(&schema, it)),
            [true, false, false].map(Ok)
        );
    }
}
