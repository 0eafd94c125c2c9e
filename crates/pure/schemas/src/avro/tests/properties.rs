//! Random schemas with a value each, from a fixed seed.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

/// Returns a schema in which `#` stands for a unique number, and a value as `decode` prints it.
fn example() -> impl Strategy<Value = (Value, Value)> {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 60, "scale": 3});
    let leaf = prop_oneof![
        Just((json!("null"), Value::Null)),
        any::<bool>().prop_map(|it| (json!({"type": "boolean"}), it.into())),
        any::<i32>().prop_map(|it| (json!("int"), it.into())),
        any::<i64>().prop_map(|it| (json!({"type": "long", "logicalType": "timestamp-millis"}), it.into())),
        any::<i16>().prop_map(|it| (json!("float"), (f64::from(it) / 100.0).into())),
        any::<f64>().prop_map(|it| (json!("double"), it.into())),
        "[^#]{0,5}".prop_map(|it| (json!("string"), it.into())),
        "[\\x00-\\x22\\x24-\\xff]{3}".prop_map(|it| (fixed("F#", 3), it.into())),
        "-?[1-9][0-9]{0,56}\\.[0-9]{3}".prop_map(move |it| (decimal.clone(), it.into())),
        "[AB]".prop_map(|it| (symbols("e.E#", &["A", "B"]), it.into())),
    ];
    leaf.prop_recursive(5, 40, 4, |inner| {
        prop_oneof![
            (inner.clone(), 0..3usize).prop_map(|((of, it), count)| (array(of), vec![it; count].into())),
            inner.clone().prop_map(|(of, it)| (json!({"type": "map", "values": of}), json!({"é": it}))),
            inner.clone().prop_map(|(of, it)| match of.is_array() {
                true => (of, it),
                false => (json!([record("U#", &[field("f0", "int")]), of]), it),
            }),
            (vec(inner, 0..4), "(a\\.|a\\.b\\.|\\.)?R#").prop_map(|(members, name)| {
                let (mut fields, mut value) = (Vec::new(), json!({}));
                for (index, (of, it)) in members.into_iter().enumerate() {
                    fields.push(with(field(&format!("f{index}"), of), "example", it.clone()));
                    value[format!("f{index}")] = it;
                }
                (record(&name, &fields), value)
            }),
        ]
    })
}

fn numbered(schema: &Value) -> String {
    let text = schema.to_string();
    let parts = text.split('#').enumerate();
    parts.map(|(index, part)| if index == 0 { part.to_owned() } else { format!("{index}{part}") }).collect()
}

fn mutated(mut bytes: Vec<u8>, edits: &[(Index, Option<u8>)]) -> Vec<u8> {
    for (at, byte) in edits {
        bytes.push(0);
        let at = at.index(bytes.len());
        match byte {
            Some(byte) => bytes[at] = *byte,
            None => _ = bytes.remove(at),
        }
        bytes.pop();
    }
    bytes
}

fn check_printing(text: &str, schema: &AvroSchema) {
    for other in [
        printed(schema, AvroSchema::text),
        printed(schema, AvroSchema::normalized),
        printed(schema, AvroSchema::resolved),
    ] {
        assert_eq!(
            printed(&try_parse(&other, Origin::Stored).unwrap(), AvroSchema::identity),
            printed(schema, AvroSchema::identity)
        );
        assert_eq!(sketch(&other), sketch(text));
    }
    assert_eq!(schema.check_reads(schema, &Budget::default()), Ok(Vec::new()));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn schemas_and_values_survive_a_round_trip((json, value) in example()) {
        let text = numbered(&json);
        let schema = try_parse(&text, Origin::New).unwrap();
        check_printing(&text, &schema);
        let payload = encode(&schema, &value).unwrap();
        prop_assert_eq!(decode(&schema, &payload), Ok(value));
        prop_assert!((0..payload.len()).all(|end| validate(&schema, &payload[..end]).is_err()));
    }

    #[test]
    fn mutated_schemas_and_payloads_cause_no_panic(
        (json, value) in example(),
        edits in vec(any::<(Index, Option<u8>)>(), 1..3),
    ) {
        let text = numbered(&json);
        let schema = try_parse(&text, Origin::New).unwrap();
        let payload = encode(&schema, &value).unwrap();
        let damaged = mutated(payload.clone(), &edits);
        prop_assert_eq!(validate(&schema, &damaged).is_ok(), decode(&schema, &damaged).is_ok());

        let text = String::from_utf8_lossy(&mutated(text.into_bytes(), &edits)).into_owned();
        sketch(&text);
        if let Ok(changed) = try_parse(&text, Origin::Stored) {
            check_printing(&text, &changed);
            changed.check_reads(&schema, &Budget::default()).unwrap();
            let _ = (decode(&changed, &payload), encode(&changed, &value));
        }
    }
}
