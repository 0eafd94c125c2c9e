//! Schemas and payloads at and beyond the limits.

use ottla_budget::OverBudget;
use ottla_patterns::PATTERN_BYTES_MAX;

use super::*;
use crate::limits::{
    JSON_CHAIN_MAX, JSON_COMPARISON_DEPTH_MAX, JSON_VALIDATION_DEPTH_MAX, JSON_VALUES_MAX, PAYLOAD_DEPTH_MAX,
    SCHEMA_DEPTH_MAX,
};

/// A function that puts a subschema into another, and the levels that this adds to a comparison.
type Wrap = (usize, fn(Value) -> Value);

fn in_array(value: Value) -> Value {
    Value::Array(vec![value])
}

#[test]
fn deepest_schema_and_payload_work_and_deeper_ones_are_rejected() {
    let arrays = |depth, name| nested(depth - 1, json!({"type": name}), |it| json!({"items": it}));
    let schema = parse(&arrays(SCHEMA_DEPTH_MAX, "string"));
    assert!(
        validate(&schema, &nested(PAYLOAD_DEPTH_MAX, json!(1), in_array)).unwrap_err().contains("string")
    );
    assert_eq!(problems(&schema, &parse(&arrays(SCHEMA_DEPTH_MAX, "null")), Policy::Strict).len(), 1);
    assert_rejected(&arrays(SCHEMA_DEPTH_MAX + 1, "string"), "the schema is nested more than 100 deep");
    assert!(validate_text(&schema, &"[".repeat(100_000)).unwrap_err().contains("nested more than 100 deep"));
    let many = format!("[{}0]", "0,".repeat(JSON_VALUES_MAX));
    assert!(validate_text(&schema, &many).unwrap_err().contains("more than 1048576 values"));
}

#[test]
fn cycle_on_one_value_is_rejected() {
    for schema in [json!({"$ref": "#"}), chain(3, json!({"not": {"$ref": "#"}}), |it| json!({"anyOf": [it]}))]
    {
        assert_rejected(&schema, "a cycle of $ref");
        let stored = parse_with(&schema, &[], Origin::Stored).unwrap();
        assert!(validate(&stored, &json!(1)).unwrap_err().contains("a cycle of $ref"));
        assert_eq!(
            problems(&parse(&json!({"type": "null"})), &stored, Policy::Strict),
            ["COMPATIBILITY_UNKNOWN #"]
        );
    }
}

#[test]
fn longest_chain_on_one_value_works() {
    let string = json!({"type": "string"});
    assert!(validate(&parse(&chain(JSON_CHAIN_MAX - 3, string.clone(), |it| it)), &json!(1)).is_err());
    assert_rejected(&chain(5_000, string.clone(), |it| it), "a chain of more than 100 subschemas");
    let mut closed =
        chain(JSON_CHAIN_MAX / 2 - 3, string, |it| json!({"anyOf": [it], "properties": {"a": {}}}));
    closed["$schema"] = json!(DRAFT_2020);
    closed["unevaluatedProperties"] = json!(false);
    assert!(validate(&parse(&closed), &json!({"b": 1})).is_err());
}

#[test]
fn long_chain_through_properties_is_compiled_but_compared_only_to_a_depth() {
    let long = |count, last: &str| {
        parse(&chain(count, json!({"type": last}), |it| json!({"properties": {"a": {"anyOf": [it, false]}}})))
    };
    let (strings, integers) = (long(1_000, "string"), long(1_000, "integer"));
    assert_eq!(validate(&strings, &json!({"a": {"a": 1}})), Ok(()));
    assert_eq!(strings.check_reads(&integers, Policy::Strict, &Budget::default()), Err(OverBudget::Depth));
    let count = JSON_COMPARISON_DEPTH_MAX / 2 - 1;
    assert_eq!(problems(&long(count, "string"), &long(count, "integer"), Policy::Strict).len(), 1);
}

#[test]
fn proof_works_at_the_greatest_depth() {
    let schema = |name: &str| {
        let item = nested(21, json!({"type": name}), |it| json!({"items": it}));
        parse(&chain(JSON_COMPARISON_DEPTH_MAX - 2, json!({"contains": item}), |it| json!({"items": it})))
    };
    let (narrow, wide) = (schema("integer"), schema("number"));
    let found = narrow.check_reads(&wide, Policy::Strict, &Budget::default()).unwrap();
    assert_eq!(found[0].rule, "CONTAINS_CHANGED");
    let found = wide.check_reads(&narrow, Policy::Strict, &Budget::default()).unwrap();
    assert_eq!(found, []);
}

#[test]
fn recursion_of_validation_is_bounded() {
    let chain_length = JSON_VALIDATION_DEPTH_MAX / 20;
    let items = nested(chain_length - 2, json!({"$ref": "#"}), |it| json!({"anyOf": [it, {"type": "null"}]}));
    let schema = parse(&json!({"type": "array", "items": items}));
    assert_eq!(validate(&schema, &nested(19, json!(null), in_array)), Ok(()));
    assert!(validate(&schema, &nested(19, json!(1), in_array)).unwrap_err().starts_with("at /0/0"));
    assert!(
        validate(&schema, &nested(99, json!(1), in_array)).unwrap_err().contains("more than 400 subschemas")
    );
}

#[test]
fn exponential_fan_out_takes_linear_time() {
    let verdict = |schema: &Value, value: Value| {
        let budget = Budget::new(200_000, 1 << 20);
        parse(schema).validate(value.to_string().as_bytes(), &budget).map_err(|it| it.0)
    };
    assert_eq!(verdict(&chain(40, json!({}), |it| json!({"allOf": [it, it]})), json!(1)), Ok(()));
    let branch = |minimum| json!({"type": "array", "items": {"$ref": "#"}, "minItems": minimum});
    let deep = |innermost| nested(60, innermost, in_array);
    for keyword in ["allOf", "anyOf"] {
        let mut doubling = json!({"$schema": DRAFT_2020, keyword: [branch(0), branch(0)]});
        for rest in [true, false] {
            doubling["unevaluatedItems"] = json!(rest);
            assert_eq!(verdict(&doubling, deep(json!([]))), Ok(()));
            assert!(verdict(&doubling, deep(json!(1))).unwrap_err().starts_with("at /0/0"));
        }
    }
}

#[test]
fn deepest_validation_fits_the_stack() {
    let wraps = [
        |it| json!({"oneOf": [it, false]}),
        |it| json!({"not": {"not": it}}),
        |it| json!({"if": it, "unevaluatedProperties": {"$ref": "#"}}),
    ];
    for wrap in wraps {
        let mut schema = nested(4, json!({"additionalProperties": {"$ref": "#"}}), wrap);
        schema["$schema"] = json!(DRAFT_2020);
        let deep = nested(PAYLOAD_DEPTH_MAX, json!(1), |it| json!({"a": it}));
        assert!(validate(&parse(&schema), &deep).unwrap_err().contains("more than 400 subschemas"));
    }
}

#[test]
fn deepest_proof_on_top_of_the_deepest_comparison_fits_the_stack() {
    let schema = |depth, name: &str, (levels, wrap): Wrap| {
        let listed = nested(30, json!(1), |it| json!({"a": it}));
        let members = json!({"anyOf": [{"additionalProperties": {"$ref": "#/$defs/any"}}]});
        let last = json!({"type": name, "enum": [listed, 1.5], "$ref": "#/$defs/any"});
        let item = nested(depth, last, |it| json!({"additionalProperties": it}));
        let mut schema = chain((JSON_COMPARISON_DEPTH_MAX - 2) / levels, json!({"contains": item}), wrap);
        (schema["$schema"], schema["$defs"]) = (json!(DRAFT_2020), json!({"any": members}));
        parse(&schema)
    };
    let wraps: [Wrap; 4] = [
        (1, |it| json!({"properties": {"a": it}})),
        (1, |it| json!({"additionalProperties": it})),
        (3, |it| json!({"items": {"anyOf": [{"anyOf": [it]}]}})),
        (2, |it| json!({"items": {"if": {"minItems": 1}, "then": it}})),
    ];
    for (wrap, depth) in wraps.into_iter().zip([30, 31, 29, 60]) {
        let [reader, writer] = ["number", "object"].map(|name| schema(depth, name, wrap));
        let result = reader.check_reads(&writer, Policy::Strict, &Budget::new(1_500_000, 64 << 20));
        assert_ne!(result, Ok(Vec::new()));
    }
}

#[test]
fn patterns_are_bounded_in_size_and_backtracking() {
    assert_rejected(&json!({"pattern": "a".repeat(PATTERN_BYTES_MAX + 1)}), "is too large");
    assert_rejected(&json!({"patternProperties": {"(((ab){999}){999}){999}x*y": {}}}), "too large");
    let check = |pattern: &str, text: &str| validate(&parse(&json!({"pattern": pattern})), &json!(text));
    let almost = format!("{}!", "a".repeat(100));
    assert!(check("^(a+)+$", &almost).is_err());
    let exponential = parse(&json!({"pattern": "^(a|aa)+\\1(?=b)"}));
    let error = exponential.validate(json!(almost).to_string().as_bytes(), &Budget::new(100_000, 1 << 20));
    assert_eq!(error, Err(OverBudget::Steps.into()));
    assert_eq!(check("^(?!\\s*$).+", "a"), Ok(()));
    assert_eq!(check("^[\\w.-]+@\\p{L}{1,20}\\.[a-z]{2,}$", "a.b@é.de"), Ok(()));
    // A group that is nested as deeply as the length allows.
    let groups = format!("{}a{}", "(".repeat(4_000), ")".repeat(4_000));
    assert_rejected(&json!({"pattern": groups}), "#/pattern: the pattern");
}

#[test]
fn explosive_schemas_are_not_compatible() {
    let product = |shift: usize| {
        let choice =
            |n: usize| json!({"anyOf": [{"required": [format!("a{n}")]}, {"required": [format!("b{n}")]}]});
        parse(&json!({"allOf": (shift..shift + 30).map(choice).collect::<Vec<_>>()}))
    };
    let budget = Budget::default();
    budget.spend(crate::limits::REQUEST_STEPS_MAX / 100 * 98).unwrap();
    assert_eq!(product(100).check_reads(&product(0), Policy::Strict, &budget), Err(OverBudget::Steps));
}

#[test]
fn ordinary_large_schemas_take_a_small_part_of_the_budget() {
    let large = |length_max: usize| {
        let nullable = json!({"oneOf": [{"type": "null"}, {"type": "string", "maxLength": length_max}]});
        let properties: Value = (0..30).map(|n| (format!("p{n}"), nullable.clone())).collect();
        let event = |n| json!({"type": "object", "properties": properties, "required": [format!("p{n}")]});
        parse(&json!({"anyOf": (0..30).map(event).collect::<Vec<_>>()}))
    };
    let budget = Budget::default();
    budget.spend(crate::limits::REQUEST_STEPS_MAX / 100 * 98).unwrap();
    assert_eq!(large(20).check_reads(&large(10), Policy::Strict, &budget), Ok(Vec::new()));
    let found = problems(&large(10), &large(20), Policy::Strict);
    assert_eq!(found[0], "MAX_LENGTH_DECREASED #/anyOf/0/properties/p0/oneOf/1/maxLength");
}
