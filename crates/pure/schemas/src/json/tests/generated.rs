//! Small generated schemas. Validation is the reference for the comparison.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;

fn values() -> Vec<Value> {
    let scalars = [
        json!(null),
        json!(true),
        json!(0),
        json!(2),
        json!(1.5),
        json!(""),
        json!("ab"),
        json!({}),
        json!([]),
    ];
    let wrapped = |it: &Value| {
        [json!([it]), json!([it, it]), json!({"a": it}), json!({"b": it}), json!({"a": 2, "c": it})]
    };
    let once: Vec<_> = scalars.iter().flat_map(wrapped).collect();
    let twice: Vec<_> = once.iter().flat_map(wrapped).collect();
    [scalars.to_vec(), once, twice].concat()
}

/// Generates schemas of draft 2019-09 without the keywords for which Confluent's rules are laxer than containment.
fn schema() -> impl Strategy<Value = Value> {
    let leaves = json!([
        {}, {"type": "string"}, {"type": "integer"}, {"type": "number"}, {"type": "object"},
        {"type": ["array", "null"]},
        {"minimum": 1}, {"exclusiveMaximum": 2}, {"maxLength": 1}, {"enum": [0, "ab", {"a": 2}]}, {"const": 2},
        {"required": ["a"]}, {"additionalProperties": false}, {"maxItems": 1}, {"uniqueItems": true},
        {"minProperties": 1}, {"dependentRequired": {"a": ["c"]}}, {"properties": {"b": {"$ref": "#"}}},
    ]);
    select(leaves.as_array().unwrap().clone()).prop_recursive(3, 8, 2, |inner| {
        (0..17, inner.clone(), inner).prop_map(|(shape, a, mut b)| {
            let added = match shape {
                0 | 1 => json!({"properties": {"a": a}}),
                2 => json!({"additionalProperties": a}),
                3 => json!({"items": a}),
                4 => json!({"items": [a], "additionalItems": b}),
                5 | 6 => return json!({"anyOf": [a, b]}),
                7 => json!({"allOf": [a]}),
                8 => json!({"not": a}),
                9 => json!({"if": {"required": ["a"]}, "then": a}),
                10 => json!({"patternProperties": {"^a": a}}),
                11 => json!({"contains": a}),
                12 => json!({"propertyNames": a}),
                13 => json!({"not": {"oneOf": [a, b]}}),
                14 => json!({"unevaluatedProperties": a}),
                15 => json!({"unevaluatedItems": a}),
                _ => a,
            };
            b.as_object_mut().unwrap().extend(added.as_object().unwrap().clone());
            b
        })
    })
}

fn parse_2019(schema: &Value) -> JsonSchema {
    let mut schema = schema.clone();
    schema["$schema"] = json!("https://json-schema.org/draft/2019-09/schema");
    parse(&schema)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compatible_reader_accepts_the_values_of_the_writer(first in schema(), second in schema()) {
        let both = json!({"allOf": [first, second]});
        for (reader, writer) in [(&first, &second), (&both, &first), (&second, &both)] {
            if problems(&parse_2019(reader), &parse_2019(writer), Policy::Strict).is_empty() {
                let [reads, writes] = [reader, writer].map(parse_2019);
                let is_lost = |it: &Value| validate(&writes, it).is_ok() && validate(&reads, it).is_err();
                let lost = values().into_iter().find(is_lost);
                prop_assert_eq!(lost, None, "{} reads {}", reader, writer);
            }
        }
    }

    #[test]
    fn mutated_text_never_panics(
        schema in schema(),
        edits in prop::collection::vec((any::<Index>(), any::<Index>()), 1..3),
        origin in select(vec![Origin::New, Origin::Stored]),
    ) {
        // Replacing what is between quotes keeps most texts JSON.
        let words = ["$ref", "$id", "#", "type", "oneOf", "pattern", "const", "multipleOf", "é%", ":[],", "\\"];
        let text = schema.to_string();
        let mut pieces: Vec<_> = text.split('"').collect();
        for (place, word) in edits {
            let place = (place.index(pieces.len()) | 1).min(pieces.len() - 1);
            pieces[place] = words[word.index(words.len())];
        }
        let budget = &Budget::default();
        if let Ok(mutated) = JsonSchema::parse(&pieces.join("\""), &[], origin, budget) {
            let original = parse(&schema);
            for (reader, writer) in [(&mutated, &original), (&original, &mutated)] {
                let _ = reader.check_reads(writer, Policy::Strict, &Budget::default());
            }
            values().iter().step_by(7).for_each(|it| drop(validate(&mutated, it)));
            let printed = JsonSchema::parse(&mutated.text(budget).unwrap(), &[], origin, budget).unwrap();
            prop_assert_eq!(printed.identity(budget), mutated.identity(budget));
        }
    }
}
