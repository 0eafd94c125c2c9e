//! Schemas and payloads that nest, repeat, refer to themselves and expand. Their work must stay within their charges.

use ottla_metered::{Random, metered, seeds};

use super::*;
use crate::format::Import;
use crate::limits::REQUEST_BYTES_MAX;

/// Returns a schema of about `size` parts, and a value for it.
fn example(shape: usize, size: usize, random: &mut Random) -> (Value, Value) {
    let name = format!("{}.R", "n".repeat(random.size(1000)));
    let each = |part: &dyn Fn(usize) -> Value| Vec::from_iter((0..size).map(part));
    let of_fields =
        |part: &dyn Fn(String) -> Value| (record(&name, &each(&|n| part(format!("f{n}")))), json!({}));
    match shape {
        0 => of_fields(&|it| optional(&it, "int", 1)),
        1 => of_fields(&|it| optional(&it, json!(["null", "R"]), Value::Null)),
        2 => of_fields(&|it| with(optional(&it, symbols(&it, &["A"]), "A"), "aliases", json!(["a"]))),
        3 => of_fields(&|it| with(optional(&it, "string", "\u{1}"), "p", json!([{"a": [[]]}, {}, 1e300]))),
        4 => of_fields(&|it| optional(&it, record(&it, &[]), json!({}))),
        5 => (record(&name, &[field("f", each(&|n| format!("U{n}").into()))]), json!({})),
        6 => (array(each(&|n| record(&format!("{name}{n}"), &[field("f", "long")]))), json!([{"f": "x"}])),
        7 => (with(symbols(&name, &[]), "symbols", each(&|n| format!("S{n}").into())), json!("S0")),
        8 => (with(json!({"type": "int"}), "p", each(&|_| json!(0))), json!(1)),
        9 => {
            let link = |next: &str| {
                vec![optional("a", array(next), json!([])), optional("b", array(next), json!([]))]
            };
            (chain(size, "int", link), json!({"top": {}}))
        }
        10 => (
            array(record("R", &[optional(&"n".repeat(name.len()), "string", &*name)])),
            each(&|_| json!({})).into(),
        ),
        11 => (
            array(json!(["bytes", "float"])),
            each(&|n| if n % 2 == 0 { json!("\0ÿ") } else { json!(0.1) }).into(),
        ),
        12 => {
            let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 1000});
            (array(decimal), each(&|_| json!("1e50")).into())
        }
        _ => {
            let fields = |last| [field("next", json!(["null", "A", "B"])), field("last", last)];
            let nest = (0..size.min(90)).fold(json!(1), |next, _| json!({"next": next, "last": "b"}));
            (json!([record("A", &fields("int")), record("B", &fields("string"))]), nest)
        }
    }
}

const SHAPES: usize = 14;

/// Runs every operation, and returns the steps of all.
fn run(what: &str, (schema, value): (Value, Value)) -> u64 {
    let (text, value) = (schema.to_string(), value.to_string());
    let mut steps = metered(what, |budget| AvroSchema::sketch(&text, budget)).1.steps_spent();
    let import = [Import { name: "R", text: &text }];
    steps +=
        metered(what, |budget| AvroSchema::parse("\"int\"", &import, Origin::New, budget)).1.steps_spent();
    let (Ok(schema), budget) = metered(what, |budget| AvroSchema::parse(&text, &[], Origin::New, budget))
    else {
        return steps;
    };
    steps += budget.steps_spent();
    for print in [AvroSchema::text, AvroSchema::normalized, AvroSchema::resolved_identity] {
        let (text, budget) = metered(what, |budget| print(&schema, budget));
        assert_eq!(budget.bytes_held(), text.map_or(0, |it| it.len()), "{what}");
        steps += budget.steps_spent();
    }
    let (_, budget) = metered(what, |budget| {
        budget.spend(budget.steps_left() - 2_000_000)?;
        schema.check_reads(&schema, budget)
    });
    assert_eq!(budget.bytes_held(), 0, "{what}");
    let mut payload = Vec::new();
    steps += metered(what, |budget| schema.encode(&value, &mut payload, budget)).1.steps_spent();
    steps + metered(what, |budget| schema.decode(&payload, budget)).1.steps_spent()
}

#[test]
fn generated_schemas_and_values_stay_within_their_charges() {
    for mut random in seeds(2 * SHAPES as u64) {
        let (shape, size) = (random.seed as usize % SHAPES, 2000 + random.size(6000));
        run(&format!("seed {}", random.seed), example(shape, size, &mut random));
    }
}

#[test]
fn ten_times_the_size_takes_about_ten_times_the_steps() {
    for shape in 0..SHAPES {
        let steps =
            |size| run(&format!("shape {shape}"), example(shape, size, &mut seeds(1).next().unwrap()));
        assert!(steps(900) < 14 * steps(90), "shape {shape}");
    }
}

#[test]
fn short_names_in_a_long_namespace_exhaust_the_budget() {
    let space = "n".repeat(1000);
    let undefined = Vec::from_iter((0..165_000).map(|n| format!("a{n:x}")));
    let text = record(&format!("{space}.R"), &[field("f", undefined)]).to_string();
    let (result, budget) = metered("undefined", |budget| AvroSchema::parse(&text, &[], Origin::New, budget));
    assert!(result.unwrap_err().0.contains("too large") && budget.bytes_peak() <= REQUEST_BYTES_MAX);

    // A type that has the same short name without a namespace makes each use a full name.
    let uses = Vec::from_iter((0..20_000).map(|n| field(&format!("f{n}"), json!(["F", "G"]))));
    let definitions = ["F", "G", ".F", ".G"].map(|name| field(&name.replace('.', "_"), fixed(name, 1)));
    let schema = parse(&record(&format!("{space}.R"), &[&definitions[..], &uses].concat()));
    assert_eq!(metered("expanding", |budget| schema.text(budget)).0, Err(OverBudget::Memory));
}
