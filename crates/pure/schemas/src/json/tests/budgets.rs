//! Checks that the budget counts what is allocated, and that the work grows with the size of the input.

use ottla_budget::OverBudget;
use ottla_metered::{Random, metered, seeds};

use super::*;

/// Builds a schema and a payload of a size. The variant 1 is a slightly narrower schema than the variant 0.
type Family = fn(usize, usize) -> (String, String);

/// Nested, repeated, self-referring and widely expanding inputs whose work is about linear.
const FAMILIES: [(&str, Family); 13] = [
    ("ring", |size, variant| {
        let ring = list(size, |n| format!(r##"{{"items":{{"$ref":"#/d/{}"}}}}"##, (n + 1) % size));
        (format!(r##"{{"allOf":[{{"$ref":"#/d/0"}}],"minItems":{variant},"d":[{ring}]}}"##), nests(size))
    }),
    ("unique nests", |size, variant| {
        (format!(r#"{{"uniqueItems":true,"minItems":{variant}}}"#), nests(size))
    }),
    ("enum", |size, variant| {
        let numbers = |first| list(size, |n| format!("{}e-1", n + first));
        (format!(r#"{{"items":{{"enum":[{}]}}}}"#, numbers(variant)), format!("[{}]", numbers(0)))
    }),
    ("properties", |size, variant| {
        let properties = list(size, |n| format!(r#""p{n}":{{"minLength":{variant},"format":"uri"}}"#));
        let required = list(size, |n| format!(r#""p{n}""#));
        let payload = list(size, |n| format!(r#""p{n}":"a:\u0062""#));
        (format!(r#"{{"properties":{{{properties}}},"required":[{required}]}}"#), format!("{{{payload}}}"))
    }),
    ("dependencies", |size, variant| {
        let dependencies = list(size, |n| format!(r#""p{n}":["p{}"]"#, (n + variant) % size));
        (
            format!(r#"{{"dependencies":{{{dependencies}}}}}"#),
            format!("{{{}}}", list(size, |n| format!(r#""p{n}":1"#))),
        )
    }),
    ("branches", |size, variant| {
        let branches = list(size, |n| format!(r#"{{"const":{}}}"#, n.max(variant)));
        (format!(r#"{{"oneOf":[{branches}]}}"#), "7".to_owned())
    }),
    ("identifiers", |size, variant| {
        let base = "a/".repeat(400);
        let items = list(size, |n| format!(r##"{{"$id":"{n}","items":{{"$ref":"{}#"}}}}"##, n / 2));
        (format!(r#"{{"$id":"http://{base}","minItems":{variant},"items":[{items}]}}"#), nests(size))
    }),
    ("patterns", |size, variant| {
        let items = list(size, |n| format!(r#"{{"pattern":"^a{}"}}"#, (n + variant) / 8));
        (format!(r#"{{"items":[{items}]}}"#), format!("[{}]", list(size, |n| format!(r#""a{}""#, n / 8))))
    }),
    ("look-ahead", |size, variant| {
        let schema = json!({"items": {"type": "string", "pattern": "^(?!\\s*$).+", "minLength": variant}});
        (schema.to_string(), json!(vec!["hello world"; size]).to_string())
    }),
    ("digits", |size, variant| {
        let digits = "123456789".repeat(size);
        let schema = format!(r#"{{"multipleOf":3e-{digits},"minimum":{digits}.{variant}}}"#);
        (schema, format!("{digits}e{digits}"))
    }),
    ("unevaluated", |size, variant| {
        let branches = json!([{"contains": {"minimum": variant}}, {"contains": {"multipleOf": 2}}]);
        let schema = json!({"$schema": DRAFT_2020, "anyOf": branches, "unevaluatedItems": false});
        (schema.to_string(), json!(vec![2; size]).to_string())
    }),
    ("inheritance", |size, variant| {
        let heirs = vec![json!({"$ref": "#/$defs/base", "unevaluatedProperties": false}); size];
        let base = json!({"properties": {"a": {"minimum": variant}}});
        let schema = json!({"$schema": DRAFT_2020, "prefixItems": heirs, "$defs": {"base": base}});
        (schema.to_string(), json!(vec![json!({"a": 1}); size]).to_string())
    }),
    ("meta-schema", |size, variant| {
        let schema = json!({"items": {"$ref": DRAFT_2020}, "minItems": variant});
        (schema.to_string(), json!(vec![json!({"not": {"type": "null"}}); size / 10]).to_string())
    }),
];

/// Returns a list of different nests of empty lists.
fn nests(count: usize) -> String {
    let nest = |n: usize| list(1 + (n | 1).ilog2() as usize, |bit| ["[]", "[[]]"][n >> bit & 1].to_owned());
    format!("[{}]", list(count, |n| format!("[{}]", nest(n))))
}

/// Runs every operation with a budget of its own, checks what stays charged, and returns the steps of each.
fn exercise(what: &str, [text, other]: [&str; 2], payload: &str) -> Vec<u64> {
    let imports = [Import { name: "other", text: other }];
    let (new, parsing) = metered(what, |budget| JsonSchema::parse(text, &imports, Origin::New, budget));
    let (stored, loading) = metered(what, |budget| JsonSchema::parse(text, &imports, Origin::Stored, budget));
    let (schema, other) =
        (stored.unwrap(), JsonSchema::parse(other, &[], Origin::Stored, &Budget::default()).unwrap());
    let preparing = metered(what, |budget| schema.prepare(budget).unwrap()).1;
    let held = if new.is_ok() { loading.bytes_held() + preparing.bytes_held() } else { 0 };
    assert_eq!(parsing.bytes_held(), held, "{what}");
    let mut steps = vec![parsing.steps_spent(), loading.steps_spent(), preparing.steps_spent()];
    let mut run = |work: &dyn Fn(&Budget) -> String| {
        let (kept, budget) = metered(what, work);
        assert_eq!(budget.bytes_held(), kept.capacity(), "{what}");
        steps.push(budget.steps_spent());
    };
    run(&|budget| JsonSchema::sketch(text, budget).unwrap());
    run(&|budget| schema.text(budget).unwrap());
    run(&|budget| schema.identity(budget).unwrap());
    run(&|budget| schema.decode(payload.as_bytes(), budget).unwrap());
    run(&|budget| nothing(schema.validate(payload.as_bytes(), budget)));
    run(&|budget| nothing(schema.encode(payload, &mut Vec::new(), budget)));
    run(&|budget| nothing(schema.check_reads(&other, Policy::Lenient, budget)));
    run(&|budget| nothing(other.check_reads(&schema, Policy::Strict, budget)));
    steps
}

fn nothing<T>(_: T) -> String {
    String::new()
}

fn exercise_family(what: &str, family: Family, size: usize) -> Vec<u64> {
    let (text, payload) = family(size, 0);
    exercise(what, [&text, &family(size, 1).0], &payload)
}

#[test]
fn ten_times_the_size_takes_about_ten_times_the_steps() {
    for (name, family) in FAMILIES {
        let (text, payload) = family(200, 0);
        assert_eq!(validate_text(&parse_text(&text), &payload), Ok(()), "{name}");
        let [small, large] = [200, 2000].map(|size| exercise_family(name, family, size));
        // Sorting and searching add a logarithm.
        assert!(
            small.iter().zip(&large).all(|(small, large)| *large < 20 * small),
            "{name}: {small:?} {large:?}"
        );
    }
}

#[test]
fn families_of_any_size_allocate_what_they_charge() {
    for mut random in seeds(3) {
        let (name, family) = *random.pick(&FAMILIES);
        exercise_family(&format!("{name}, seed {}", random.seed), family, random.size(20_000));
    }
}

/// Returns a subschema that may reference any of `definitions`, and in place only those from `first_in_place` on.
fn tangle(random: &mut Random, depth: usize, first_in_place: usize, definitions: usize) -> Value {
    let leaves =
        [json!({"type": "array"}), json!({"enum": [[], 1]}), json!({"uniqueItems": true}), json!(true)];
    if depth == 0 {
        let target = first_in_place + random.below(definitions + 2 - first_in_place);
        let reference = json!({"$ref": format!("#/$defs/{target}")});
        return if target < definitions { reference } else { random.pick(&leaves).clone() };
    }
    let in_place = ["allOf", "anyOf", "oneOf", "not", "if", "then", "dependentSchemas"];
    let others = ["prefixItems", "items", "contains", "unevaluatedItems", "properties", "patternProperties"];
    let mut schema = json!({});
    for _ in 0..random.size(3) {
        let (keywords, first) = *random.pick(&[(&in_place[..], first_in_place), (&others[..], 0)]);
        let (keyword, count) = (*random.pick(keywords), random.size(6));
        let mut children = (0..count).map(|_| tangle(random, depth - 1, first, definitions));
        schema[keyword] = match keyword {
            "allOf" | "anyOf" | "oneOf" | "prefixItems" => children.collect(),
            "dependentSchemas" | "properties" | "patternProperties" => {
                (0..).map(|n| format!("{n}")).zip(children).collect()
            }
            _ => children.next().unwrap(),
        };
    }
    schema
}

#[test]
fn tangled_schemas_allocate_what_they_charge() {
    for mut random in seeds(5) {
        let count = random.size(12);
        let mut definitions: Vec<_> = (0..count).map(|n| tangle(&mut random, 2, n + 1, count)).collect();
        let text =
            |all: &[Value]| json!({"$schema": DRAFT_2020, "$ref": "#/$defs/0", "$defs": all}).to_string();
        let before = text(&definitions);
        definitions[count - 1] = tangle(&mut random, 2, count, count);
        let payload = nested(random.size(20), json!(1), |it| json!([{"0": it}, [], 1]));
        exercise(&format!("seed {}", random.seed), [&before, &text(&definitions)], &payload.to_string());
    }
}

#[test]
fn charge_of_a_schema_is_about_the_memory_that_it_keeps() {
    for (name, family) in FAMILIES {
        let (text, budget, mut kept) = (family(1000, 0).0, Budget::default(), None);
        // The meta-schemas are parsed once for the process.
        parse_text(&text);
        let used =
            allocation_counter::measure(|| kept = Some(JsonSchema::parse(&text, &[], Origin::New, &budget)));
        let (real, charged) =
            (used.bytes_current as usize + 16 * used.count_current as usize, budget.bytes_held());
        assert!(charged.abs_diff(real) < real / 4 + 200, "{name}: {charged} for {real}");
    }
}

#[test]
fn references_into_a_constant_are_rejected_at_once() {
    let constant =
        format!("{}[{}]{}", r#"{"const":"#.repeat(90), list(400_000, |_| "0".to_owned()), "}".repeat(90));
    let references = list(90, |n| format!(r##"{{"$ref":"#/x{}"}}"##, "/const".repeat(n)));
    let text = format!(r#"{{"x":{constant},"anyOf":[{references}]}}"#);
    let (result, budget) = metered("constant", |budget| JsonSchema::parse(&text, &[], Origin::New, budget));
    assert!(
        result.unwrap_err().0.starts_with("a $ref leads to #/x/const, which is a value of const or enum")
    );
    assert!(budget.bytes_peak() < 32 << 20 && budget.steps_spent() < 3_000_000, "{budget:?}");
    let stored = JsonSchema::parse(&text, &[], Origin::Stored, &Budget::default()).unwrap();
    assert_eq!(stored.prepare(&Budget::new(1_000_000, 1 << 30)), Err(OverBudget::Steps));
}

#[test]
fn pattern_that_folds_many_large_classes_is_rejected_before_it_is_compiled() {
    let text = json!({"pattern": format!("(?i){}", r"[\p{Any}]{0}".repeat(100))}).to_string();
    let (result, _) = metered("classes", |budget| JsonSchema::parse(&text, &[], Origin::New, budget));
    assert!(result.unwrap_err().0.ends_with("is too large to compile"));
}

#[test]
fn pattern_is_compiled_once_for_all_its_uses() {
    let steps = |uses| {
        let pattern = r"(?i)^\p{L}+$";
        let branch = json!({"pattern": pattern, "patternProperties": {pattern: {}}});
        let text = json!({"anyOf": vec![branch; uses]}).to_string();
        metered("uses", |budget| JsonSchema::parse(&text, &[], Origin::New, budget).unwrap()).1.steps_spent()
    };
    assert!(steps(10) < 2 * steps(1));
}

#[test]
fn quadratic_look_ahead_ends_with_the_budget() {
    let (schema, payload) =
        (parse(&json!({"pattern": "^(?:(?![a-z]*@)[a-z])*$"})), json!("a".repeat(60_000)));
    let result = schema.validate(payload.to_string().as_bytes(), &Budget::new(1_000_000, 16 << 20));
    assert_eq!(result, Err(OverBudget::Steps.into()));
}

#[test]
fn many_cheap_matches_and_different_nests_are_valid() {
    for ((name, family), size, steps_max) in [(FAMILIES[8], 6000, 500_000), (FAMILIES[1], 30_000, 6_000_000)]
    {
        let (text, payload) = family(size, 0);
        let (result, budget) = metered(name, |budget| parse_text(&text).validate(payload.as_bytes(), budget));
        assert!(result.is_ok() && budget.steps_spent() < steps_max, "{name}: {result:?} {budget:?}");
    }
}

#[test]
fn exhausted_budget_is_not_remembered_and_a_second_preparation_is_free() {
    let (text, payload) = FAMILIES[7].1(100, 0);
    let schema = JsonSchema::parse(&text, &[], Origin::Stored, &Budget::default()).unwrap();
    let (mut budget, mut steps_max) = (Budget::new(0, 1 << 20), 0);
    while let Err(cause) = schema.prepare(&budget) {
        assert_eq!((cause, budget.bytes_held()), (OverBudget::Steps, 0));
        steps_max += 500;
        budget = Budget::new(steps_max, 1 << 20);
    }
    assert_eq!(schema.prepare(&Budget::new(0, 0)), Ok(()));
    assert_eq!(validate_text(&schema, &payload), Ok(()));
}

#[test]
fn ordinary_record_takes_three_allocations_at_most() {
    let properties =
        json!({"id": {"type": "string", "pattern": "^[a-z]+$"}, "state": {"enum": ["new", "paid"]}});
    let (schema, budget) = (parse(&json!({"properties": properties, "required": ["id"]})), Budget::default());
    let record = br#"{"id":"abc","state":"paid","customer":"Ada Lovelace","amount":129.95}"#;
    let used = allocation_counter::measure(|| schema.validate(record, &budget).unwrap());
    assert!(used.count_total <= 3, "{used:?}");
}
