//! The type mapping, which must never change, and evolution.

use ottla_schemas::Format;
use serde_json::{Value, json};

use crate::table::{Table, avro, fails, parse, record};

fn columns(format: Format, schema: impl ToString, payload: &[u8]) -> String {
    let mut table = Table::new();
    table.add(&parse(format, schema), payload).unwrap();
    table.columns()
}

fn decimal(precision: u8, scale: u8) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

#[test]
fn avro_types_have_their_columns() {
    let logical = |of, name| json!({"type": of, "logicalType": name});
    let same_name = ["a.P", "b.P"].map(|name| record(name, json!({"n": "int"})));
    for (of, expected) in [
        (json!(["float", "null"]), "float"),
        (json!(["null", "int", "bytes"]), "{int:int bytes:binary}"),
        (json!(["long"]), "{long:long}"),
        (json!(same_name), "{a_P:{n:int} b_P:{n:int}}"),
        (json!({"type": "enum", "name": "E", "symbols": ["A"]}), "string"),
        (json!({"type": "fixed", "name": "F", "size": 16}), "binary"),
        (json!({"type": "fixed", "name": "F", "size": 16, "logicalType": "uuid"}), "string"),
        (json!({"type": "map", "values": "boolean"}), "<string,boolean>"),
        (decimal(38, 2), "decimal(38, 2)"),
        (decimal(39, 2), "string"),
        (logical("int", "date"), "date"),
        (logical("int", "time-millis"), "time"),
        (logical("long", "timestamp-nanos"), "timestamptz"),
        (logical("long", "local-timestamp-micros"), "timestamp"),
        (logical("int", "timestamp-millis"), "int"),
        (record("Empty", json!({})), "string"),
        (record("A", json!({"b": record("B", json!({"b": ["null", "B"], "a": ["null", "A"]}))})), "string"),
    ] {
        assert_eq!(
            columns(Format::Avro, json!({"type": "array", "items": of}), &[0]),
            format!("value:[{expected}]")
        );
    }
    let node = record("Node", json!({"Kafka_key": "int", "next": ["null", "Node"]}));
    assert_eq!(columns(Format::Avro, json!(["null", node]), &[0]), "value_Kafka_key:int next:string");
    assert_eq!(columns(Format::Avro, json!(["int", "string"]), &[0, 0]), "value:{int:int string:string}");
}

#[test]
fn protobuf_types_have_their_columns() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/any.proto";
        import "google/protobuf/wrappers.proto"; import "google/protobuf/struct.proto";
        message M { uint32 a = 1; fixed64 b = 2; oneof c { sint32 d = 3; bytes e = 4; } map<bool, M> f = 5;
            repeated google.protobuf.Timestamp g = 6; google.protobuf.Any h = 7; google.protobuf.Int64Value i = 8;
            google.protobuf.Value j = 9; }"#;
    assert_eq!(
        columns(Format::Protobuf, schema, &[]),
        "a:long b:decimal(20, 0) d:int e:binary f:<boolean,string> g:[timestamptz] h:string i:{value:long} j:string"
    );
}

#[test]
fn json_schemas_have_their_columns() {
    for (of, expected) in [
        (json!({"type": ["integer", "null"]}), "long"),
        (json!({"type": "number", "enum": [1, 2]}), "double"),
        (json!({"anyOf": [{"type": "boolean"}, {"type": "null"}]}), "boolean"),
        (
            json!({"properties": {"b": {"type": "string"}}, "allOf": [{"properties": {"c": {"type": "integer"}}}]}),
            "{b:string c:long}",
        ),
        (json!({"type": "array", "items": {"$ref": "#"}}), "[string]"),
        (json!({"type": "array", "items": {"$ref": "#/properties/a"}}), "string"),
        (json!({"type": "array", "items": [{"type": "integer"}]}), "string"),
        (json!({"oneOf": [{"type": "integer"}, {"type": "boolean"}]}), "string"),
        (json!({"type": "object", "properties": {}}), "string"),
    ] {
        assert_eq!(
            columns(Format::Json, json!({"type": "object", "properties": {"a": of}}), b"{}"),
            format!("a:{expected}")
        );
    }
}

#[test]
fn evolution_adds_and_widens_in_any_order_and_rejects_ambiguous_names() {
    let old = (avro(json!({"N": "int", "d": decimal(4, 1), "old": "int"})), [0; 3]);
    let new = (avro(json!({"n": "long", "d": decimal(20, 1), "new": "int"})), [0; 3]);
    for (order, expected) in [
        ([&old, &new, &old], "N:long d:decimal(20, 1) old:int new:int"),
        ([&new, &old, &new], "n:long d:decimal(20, 1) new:int old:int"),
    ] {
        let mut table = Table::new();
        order.iter().for_each(|(schema, payload)| assert!(table.add(schema, payload).unwrap()));
        fails(table.add(&avro(json!({"n": "int", "N": "int"})), &[0; 2]), "two fields");
        fails(table.add(&avro(json!({"kafka_a": "int", "value_kafka_a": "int"})), &[0; 2]), "two fields");
        assert_eq!(table.columns(), expected);
    }
}

#[test]
fn schema_beyond_a_limit_adds_no_column() {
    let mut table = Table::new();
    let mut add =
        |properties: Value| table.add(&parse(Format::Json, json!({"properties": properties})), b"{}");
    let wide = |prefix: &str, count| (0..count).map(|n| (format!("{prefix}{n}"), json!({}))).collect();
    fails(add(json!({"a": {"properties": {"b": {}}}, "a.b": {}})), "two fields");
    fails(add(json!({"": {}})), "1 to 255 bytes");
    fails(add((0..32).fold(wide("a", 1), |inner, _| json!({"a": {"properties": inner}}))), "32 deep");
    add(wide("a", 1991)).unwrap();
    fails(add(wide("b", 1)), "more than 2000 columns");
    let doubled = (1..30).fold(record("T0", json!({"n": "int"})), |inner, n| {
        record(&format!("T{n}"), json!({"a": inner, "b": format!("T{}", n - 1)}))
    });
    fails(table.add(&avro(json!({"a": ["null", doubled]})), &[0]), "more than 2000 columns");
    assert_eq!(table.layout.leaves.len(), 2000);
}

#[test]
fn other_tools_columns_are_kept_unless_no_record_can_fill_them() {
    let with = |field: Value| {
        Table::new().edited(|json| {
            json["last-column-id"] = 50.into();
            json["schemas"][0]["fields"].as_array_mut().unwrap().push(field);
        })
    };
    let foreign = json!({"id": 40, "name": "id", "required": false, "type": "uuid", "doc": "kept"});
    let mut table = with(foreign.clone()).unwrap();
    table.add(&avro(json!({"n": "int"})), &[0]).unwrap();
    assert_eq!(
        (&table.metadata.json()["schemas"][1]["fields"][8], table.layout.leaves[9].id),
        (&foreign, 51)
    );
    fails(with(json!({"id": 40, "name": "id", "required": true, "type": "int"})), "id is required");
    fails(
        table.edited(|json| json["schemas"][1]["fields"][1]["name"] = "renamed".into()),
        "kafka_offset is missing",
    );
}

#[test]
fn json_members_of_branches_and_refinements_have_columns() {
    let [int, text] = ["integer", "string"].map(|it| json!({"type": it}));
    let schema = json!({
        "properties": {"_deleted": int, "a": {"minimum": 0}, "n": {"properties": {"y": int}}, "t": {"type": "string", "format": "date-time"}},
        "allOf": [{"properties": {"a": int, "n": {"properties": {"x": int}}}}],
        "anyOf": [{"properties": {"card": int, "id": int}}, {"properties": {"iban": text, "id": text}}],
        "if": {"required": ["a"]}, "then": {"properties": {"b": text}},
    });
    let (mut table, schema) = (Table::new(), parse(Format::Json, schema));
    table.add(&schema, br#"{"t": "2026-01-02T03:04:05"}"#).unwrap();
    assert_eq!(
        table.columns(),
        "value__deleted:long a:long b:string card:long iban:string id:string n:{x:long y:long} t:string"
    );
    fails(table.add(&schema, br#"{"card": 1.5}"#), "card: 1.5");
}

#[test]
fn field_that_does_not_fit_its_column_gets_a_further_one() {
    let list = |of| json!({"type": "array", "items": of});
    let old =
        json!({"n": "int", "d": decimal(4, 1), "e": record("E", json!({})), "l": list("int"), "same": "int"});
    let new = json!({"n": "double", "d": decimal(4, 2), "e": record("E", json!({"a": "int"})), "l": list("string"), "same": "int"});
    let mut table = Table::new();
    for _ in 0..2 {
        table.add(&avro(old.clone()), &[2, 0, 0, 2]).unwrap();
        table.add(&avro(new.clone()), &[0, 0, 0, 0, 0, 0, 0, 0, 0, 6, 0, 4]).unwrap();
        table.add(&avro(json!({"n__double": "string", "n": "double", "kafka": "int"})), &[0; 10]).unwrap();
    }
    assert_eq!(
        table.columns(),
        "n:int d:decimal(4, 1) e:string l:[int] same:int n__double:double d__decimal:decimal(4, 2) e__struct:{a:int} \
         l__list:[string] n__double__string:string n__double_2:double kafka:int"
    );
    let cells = table.cells();
    assert_eq!([&cells[9].integers[..], &cells[13].integers, &cells[16].integers], [&[1][..], &[1, 2], &[3]]);
}

#[test]
fn text_and_json_never_share_a_column() {
    let schema = |of| parse(Format::Json, json!({"properties": {"v": {"type": of}}}));
    let (mut table, text, mixed) =
        (Table::new(), schema(json!("string")), schema(json!(["string", "integer"])));
    for schema in [&text, &mixed, &text] {
        table.add(schema, br#"{"v": "abc"}"#).unwrap();
    }
    assert_eq!(table.columns(), "v:string v__json:string");
    let cells = table.cells();
    assert_eq!([&cells[9].bytes, &cells[10].bytes], [&["abc"], &["\"abc\""]]);

    // The first use decides about a column whose encoding is not recorded.
    let mut table = table.edited(|json| json["properties"]["ottla.encodings"] = "".into()).unwrap();
    table.add(&mixed, br#"{"v": 1}"#).unwrap();
    assert_eq!(
        (table.cells()[9].bytes.len(), table.metadata.json()["current-schema-id"].as_i64()),
        (1, Some(2))
    );
}
