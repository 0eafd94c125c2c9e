//! Validation, decoding and encoding.

use super::*;

fn long(value: i64) -> Vec<u8> {
    encode(&parse(&json!("long")), &value).unwrap()
}

fn decimal(of: Value, precision: u32, scale: u32) -> Value {
    with(with(with(of, "logicalType", "decimal"), "precision", precision), "scale", scale)
}

fn money() -> Value {
    decimal(json!({"type": "bytes"}), 40, 2)
}

#[test]
fn values_have_the_specified_encoding() {
    let cases: [(Value, Value, &[u8]); 17] = [
        (json!("int"), json!(-64), &[0x7f]),
        (json!("int"), json!(i32::MIN), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        (json!("long"), json!(i64::MAX), &[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        (json!("float"), json!(0.1), &[0xcd, 0xcc, 0xcc, 0x3d]),
        (json!(["null", "float"]), json!("-Infinity"), &[2, 0, 0, 0x80, 0xff]),
        (json!("double"), json!("NaN"), &[0, 0, 0, 0, 0, 0, 0xf8, 0x7f]),
        (json!("string"), json!("é"), &[4, 0xc3, 0xa9]),
        (json!("bytes"), json!("é"), &[2, 0xe9]),
        (fixed("F", 2), json!("\0ÿ"), &[0, 0xff]),
        (json!(["string", symbols("E", &["A", "B"])]), json!("B"), &[2, 2]),
        (json!({"type": "map", "values": array("boolean")}), json!({"k": [true]}), &[2, 2, b'k', 2, 1, 0, 0]),
        (json!({"type": "int", "logicalType": "date"}), json!(1), &[2]),
        (money(), json!("1.28"), &[4, 0, 0x80]),
        (money(), json!("0.00"), &[2, 0]),
        (money(), json!("-184467440737095516.16"), &[18, 0xff, 0, 0, 0, 0, 0, 0, 0, 0]),
        (decimal(fixed("F", 3), 6, 4), json!("-0.0128"), &[0xff, 0xff, 0x80]),
        (decimal(fixed("TooSmall", 1), 3, 0), json!("a"), b"a"),
    ];
    for (schema, value, payload) in cases {
        let parsed = parse(&schema);
        assert_eq!(encode(&parsed, &value).as_deref(), Ok(payload), "{schema}");
        assert_eq!(decode(&parsed, payload), Ok(value), "{schema}");
    }
    assert_eq!(decode(&parse(&array("int")), &[3, 4, 2, 4, 2, 6, 0]), Ok(json!([1, 2, 3])));
}

#[test]
fn invalid_payload_is_rejected_with_its_field() {
    let cases: [(Value, &[u8], &str); 11] = [
        (json!("boolean"), &[2], "R.f: the byte 2 is not a boolean"),
        (json!("int"), &[0xff, 0xff, 0xff, 0xff, 0x1f], "R.f: an integer has more than 32 bits"),
        (json!("long"), &[0xff; 11], "R.f: an integer has more than 64 bits"),
        (json!("double"), &[0; 7], "R.f: the payload ends before the value is complete"),
        (json!("bytes"), &[1], "R.f: the length -1 is invalid"),
        (array("string"), &[4, 0, 2, 0xff, 0], "R.f[1]: a string is not valid UTF-8"),
        (json!({"type": "map", "values": "int"}), &[2, 2, b'\n'], "R.f[\"\\n\"]: the payload ends"),
        (symbols("E", &["A"]), &[2], "R.f: the index 1 is not among the 1 of the enum"),
        (json!(["null", "int"]), &[1], "R.f: the index -1 is not among the 2 of the union"),
        (array("int"), &[1, 4, 2, 0], "R.f: a block states 2 bytes, but has 1"),
        (json!("int"), &[0, 0], "the value ends after 1 of 2 bytes"),
    ];
    for (of, payload, message) in cases {
        let schema = parse(&record("R", &[field("f", of)]));
        let error = validate(&schema, payload).unwrap_err();
        assert!(error.0.starts_with(message), "{error}");
        assert_eq!(decode(&schema, payload), Err(error));
    }
}

#[test]
fn validation_does_not_allocate() {
    let map = json!({"type": "map", "values": ["null", "string", money()]});
    let schema = parse(&array(record("R", &[field("m", map), field("e", symbols("E", &["A"]))])));
    let payload = encode(&schema, &json!([{"m": {"a": null, "b": "é", "c": 1}, "e": "A"}])).unwrap();
    assert_eq!(allocation_counter::measure(|| validate(&schema, &payload).unwrap()).count_total, 0);
}

#[test]
fn values_without_bytes_are_limited() {
    let doubling = chain(90, "null", |next| vec![field("a", next), field("b", next)]);
    for (schema, payload) in [
        (array("null"), [long(i64::MAX), vec![0]].concat()),
        (array("null"), [long(i64::MIN), vec![0, 0]].concat()),
        (array(record("Empty", &[])), [long(1000).repeat(1000), vec![0]].concat()),
        (doubling, vec![0]),
    ] {
        let error = validate(&parse(&schema), &payload).unwrap_err();
        assert!(error.0.contains("too many values for its size"), "{error}");
    }
    assert_eq!(decode(&parse(&array("null")), &[6, 0]), Ok(json!([null, null, null])));
}

#[test]
fn depth_of_a_value_is_limited() {
    let list = parse(&record("L", &[field("next", json!(["null", "L"]))]));
    let payload = |depth: usize| [vec![2; depth - 1], vec![0]].concat();
    let deepest = decode(&list, &payload(100)).unwrap();
    assert_eq!(encode(&list, &deepest), Ok(payload(100)));
    let endless = parse(&record("R", &[optional("r", "R", json!({}))]));
    for error in [
        validate(&list, &payload(101)).unwrap_err().0,
        encode(&list, &json!({"next": deepest})).unwrap_err(),
        validate(&endless, &[]).unwrap_err().0,
        encode(&endless, &json!({})).unwrap_err(),
    ] {
        assert!(error.contains("nested more than 100 deep"), "{error}");
    }
}

#[test]
fn size_of_the_decoded_value_is_limited() {
    let items = |count: usize| [long(count as i64), vec![0; count + 1]].concat();
    let error = decode(&parse(&array("int")), &items(1 << 20)).unwrap_err();
    assert!(error.0.contains("more than 1048576 values"), "{error}");
    let error =
        decode(&parse(&array(record("R", &[field(&"n".repeat(100_000), "int")]))), &items(1000)).unwrap_err();
    assert!(error.0.contains("too large to decode"), "{error}");
    let error = decode(&parse(&money()), &[long(100_000), vec![1; 100_000]].concat()).unwrap_err();
    assert_eq!(error.0, "a decimal has more than 1000 digits");
}

#[test]
fn encoding_applies_defaults_and_accepts_wrappers() {
    let inner = record("a.Inner", &[optional("n", "long", 7)]);
    let schema = parse(&record(
        "R",
        &[
            optional("u", json!(["null", "int", "string", inner]), Value::Null),
            optional("price", money(), "\u{1}"),
            optional("rate", "float", "NaN"),
        ],
    ));
    let round_trip = |value: Value| decode(&schema, &encode(&schema, &value).unwrap()).unwrap();
    assert_eq!(round_trip(json!({})), json!({"u": null, "price": "0.01", "rate": "NaN"}));
    for (given, decoded) in [
        (json!({"string": "x"}), json!("x")),
        (json!(1e3), json!(1000)),
        (json!({"a.Inner": {"n": 1}}), json!({"n": 1})),
        (json!({"Inner": {}}), json!({"n": 7})),
        (json!({}), json!({"n": 7})),
    ] {
        assert_eq!(round_trip(json!({"u": given}))["u"], decoded);
    }
    for (given, decoded) in [(json!(12.5), "12.50"), (json!(-3), "-3.00"), (json!("1.2500e1"), "12.50")] {
        assert_eq!(round_trip(json!({"price": given}))["price"], decoded);
    }
}

#[test]
fn value_that_does_not_fit_is_rejected_with_its_field() {
    let nullable = json!(["null", record("S", &[field("n", "int")])]);
    for (of, value, message) in [
        (json!("int"), json!(1u64 << 31), "R.f: expected int, found 2147483648"),
        (json!("long"), json!(1.5), "R.f: expected long, found 1.5"),
        (json!("float"), json!(1e39), "R.f: expected float"),
        (array("string"), json!(["a", 1]), "R.f[1]: expected string, found 1"),
        (json!("bytes"), json!("€"), "R.f: expected bytes as the characters U+0000 to U+00FF"),
        (fixed("F", 2), json!("a"), "R.f: expected 2 bytes, found 1"),
        (symbols("E", &["A"]), json!("B"), "R.f: expected a symbol of enum E, found \"B\""),
        (money(), json!("0.001"), "R.f: 0.001 has more than 2 digits after the point"),
        (money(), json!("1e2000000000"), "R.f: 1e2000000000 has more than 38 digits before the point"),
        (money(), json!(1_234_567_890_123_456.8), "R.f: write a decimal of more than 15 digits as a string"),
        (nullable.clone(), json!(true), "R.f: expected one of [null, S], found true"),
        (nullable.clone(), json!({}), "R.f.n: the field is missing, and has no default"),
        (nullable.clone(), json!({"n": 1, "m": 2}), "R.f: the schema has no field \"m\""),
        (nullable, json!({"S": {"n": "1"}}), "R.f.n: expected int, found \"1\""),
    ] {
        let error = encode(&parse(&record("R", &[field("f", of)])), &json!({"f": value})).unwrap_err();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn union_takes_the_branch_that_keeps_the_value() {
    let branches = ["float", "double", "long"].map(|of| record(&of.to_uppercase(), &[field("n", of)]));
    let schema = parse(&json!(branches));
    for (n, index) in [(json!(0.5), 0), (json!(0.123_456_789_012), 1), (json!(i64::MAX), 2)] {
        let payload = encode(&schema, &json!({"n": n})).unwrap();
        assert_eq!((payload[0] / 2, decode(&schema, &payload)), (index, Ok(json!({"n": n}))));
    }
    let fields = [field("next", json!(["null", "A", "B"])), field("n", "float")];
    let rounding = parse(&json!([record("A", &fields), record("B", &fields)]));
    let value = (0..90).fold(Value::Null, |next, _| json!({"next": next, "n": 1}));
    assert_eq!(decode(&rounding, &encode(&rounding, &value).unwrap()).unwrap()["n"], 1.0);
}

#[test]
fn nested_unions_of_similar_records_are_searched_once() {
    let fields = |last| [field("next", json!(["null", "A", "B"])), field("last", last)];
    let schema = parse(&json!([record("A", &fields("int")), record("B", &fields("string"))]));
    let nest = |innermost| (0..90).fold(innermost, |next, _| json!({"next": next, "last": "b"}));
    let value = nest(Value::Null);
    assert_eq!(decode(&schema, &encode(&schema, &value).unwrap()), Ok(value));
    assert!(encode(&schema, &nest(json!(1))).unwrap_err().ends_with("expected one of [null, A, B], found 1"));
}

#[test]
fn defaults_that_expand_without_bound_are_rejected() {
    let doubling =
        chain(90, "null", |next| vec![optional("a", next, json!({})), optional("b", next, json!({}))]);
    let text = doubling.to_string().replace(r#""type":"null""#, r#""type":"null","default":null"#);
    let huge = parse(&decimal(fixed("F", 2_000_000_000), 5, 0));
    for (schema, value) in [(try_parse(&text, Origin::New).unwrap(), json!({"top": {}})), (huge, json!(1))] {
        assert!(encode(&schema, &value).unwrap_err().contains("too large or too complex to encode"));
    }
}

#[test]
fn number_is_never_rounded_to_fit_an_integer_or_a_decimal() {
    for (of, message) in [(json!("long"), "expected long"), (money(), "as a string")] {
        let error = encode(&parse(&of), "1.00000000000000000001").unwrap_err();
        assert!(error.contains(message), "{error}");
    }
    assert_eq!(encode(&parse(&json!("double")), "1.00000000000000000001"), Ok(1f64.to_le_bytes().into()));
}
