//! The budget counts the memory and the work of generated schemas and payloads.

use ottla_budget::OverBudget;
use ottla_metered::{Random, seeds};

use super::generators::{Size, payload_schema, payloads, schemas};
use super::*;

fn size(random: &mut Random, count: usize) -> Size {
    Size { count, name_bytes: random.size(300), depth: random.size(90) }
}

/// Parses a schema, and checks that about its memory stays charged. Returns the steps too.
fn parse_metered(what: &str, text: &str) -> (ProtobufSchema, u64) {
    load_standard_options();
    let mut kept = 0;
    let (schema, budget) = metered(what, |budget| {
        let mut schema = None;
        let parse = || schema = Some(ProtobufSchema::parse(text, &[], Origin::Stored, budget));
        kept = allocation_counter::measure(parse).bytes_current as usize;
        schema.unwrap().unwrap_or_else(|error| panic!("{what}: {error}"))
    });
    let held = budget.bytes_held();
    assert!(kept <= held && held <= 2 * kept + 4096, "{what}: {held} bytes are charged for {kept}");
    (schema, budget.steps_spent())
}

/// Returns the steps of each operation on a schema.
fn schema_steps(what: &str, text: &str) -> Vec<u64> {
    let (schema, parsing) = parse_metered(what, text);
    let (descriptor, serializing) = metered(what, |budget| schema.serialized(budget).unwrap());
    let (other, reading) = parse_metered(what, &descriptor);
    let steps = |work: &dyn Fn(&Budget) -> bool| {
        let (is_ok, budget) = metered(what, work);
        assert!(is_ok, "{what}");
        budget.steps_spent()
    };
    vec![
        parsing,
        serializing.steps_spent(),
        reading,
        steps(&|budget| schema.text(budget).is_ok()),
        steps(&|budget| other.normalized(budget).is_ok()),
        steps(&|budget| ProtobufSchema::sketch(text, budget).is_ok()),
        steps(&|budget| schema.check_reads(&other, budget) == Ok(Vec::new())),
    ]
}

/// Returns the steps of validating, decoding and encoding a payload.
fn payload_steps(what: &str, schema: &ProtobufSchema, payload: &[u8]) -> Vec<u64> {
    let validating = metered(what, |budget| schema.validate(&[0], payload, budget).unwrap()).1;
    let (json, decoding) = metered(what, |budget| schema.decode(&[0], payload, budget).unwrap());
    let encoding = metered(what, |budget| schema.encode(&json, &mut Vec::new(), budget)).1;
    [validating, decoding, encoding].iter().map(Budget::steps_spent).collect()
}

/// Sorting and searching add a logarithm.
#[track_caller]
fn assert_linear(what: &str, small: &[u64], large: &[u64]) {
    assert!(
        small.iter().zip(large).all(|(small, large)| *large <= 16 * small),
        "{what}: {small:?} {large:?}"
    );
}

#[test]
fn ten_times_the_schema_takes_about_ten_times_the_steps() {
    for mut random in seeds(2) {
        let small = size(&mut random, 100);
        for ((what, small), (_, large)) in
            schemas(small).into_iter().zip(schemas(Size { count: 1000, ..small }))
        {
            let what = format!("{what}, seed {}", random.seed);
            assert_linear(&what, &schema_steps(&what, &small), &schema_steps(&what, &large));
        }
    }
}

#[test]
fn ten_times_the_payload_takes_about_ten_times_the_steps() {
    for mut random in seeds(2) {
        let small = size(&mut random, 200);
        let schema = parse(&payload_schema(small)).0;
        for ((what, small), (_, large)) in
            payloads(small).into_iter().zip(payloads(Size { count: 2000, ..small }))
        {
            let what = format!("{what}, seed {}", random.seed);
            assert_linear(
                &what,
                &payload_steps(&what, &schema, &small),
                &payload_steps(&what, &schema, &large),
            );
        }
    }
}

#[test]
fn small_budget_gives_the_complete_result_or_its_own_error() {
    for mut random in seeds(2) {
        for (what, text) in schemas(size(&mut random, 20)) {
            let run = |budget: &Budget| {
                let schema = ProtobufSchema::parse(&text, &[], Origin::Stored, budget)?;
                Ok::<_, SchemaError>([
                    schema.serialized(budget)?,
                    schema.identity(budget)?,
                    ProtobufSchema::sketch(&text, budget)?,
                ])
            };
            let full = Budget::default();
            let expected = run(&full);
            for _ in 0..4 {
                let steps = Budget::new(random.below(full.steps_spent() as usize) as u64, usize::MAX);
                assert_eq!(run(&steps), Err(OverBudget::Steps.into()), "{what}");
                let memory = Budget::new(u64::MAX, random.below(full.bytes_peak()));
                assert_eq!(run(&memory), Err(OverBudget::Memory.into()), "{what}");
            }
            assert_eq!(run(&Budget::new(full.steps_spent(), full.bytes_peak())), expected);
        }
    }
}

#[test]
fn deepest_schemas_and_payloads_fit_a_small_stack() {
    let work = || {
        let size = Size { count: 2, name_bytes: 1, depth: 90 };
        schemas(size).iter().for_each(|(what, text)| drop(schema_steps(what, text)));
        let schema = parse(&payload_schema(size)).0;
        payloads(size).iter().for_each(|(what, payload)| drop(payload_steps(what, &schema, payload)));
        let groups = format!("message M {{ {} {} }}", "oneof o { group G = 1 {".repeat(99), "}}".repeat(99));
        schema_steps("groups", &groups);
    };
    std::thread::Builder::new().stack_size(3 << 19).spawn(work).unwrap().join().unwrap();
}

#[test]
fn imports_and_a_rejected_schema_leave_only_the_table_charged() {
    let options = "option (a) = 'a long value that no table keeps';".repeat(5000);
    let imports = [Import { name: "a", text: &options }];
    for (text, bytes_max) in [("import 'a';", 4096), ("import 'a'; message M { Nope n = 1; }", 0)] {
        let (_, budget) = metered(text, |budget| ProtobufSchema::parse(text, &imports, Origin::New, budget));
        assert!(budget.bytes_held() <= bytes_max && budget.bytes_peak() > 500_000, "{budget:?}");
    }
}

#[test]
fn validation_allocates_nothing_and_stops_within_a_record() {
    let (schema, payload) = (parse(ORDERS[0]).0, b"\x12\x03\x0a\x01a".repeat(100_000));
    let budget = Budget::default();
    let used = allocation_counter::measure(|| schema.validate(&[0], &payload, &budget).unwrap());
    assert_eq!((used.count_total, budget.steps_spent() / 10_000), (0, 20));
    let malformed_at_the_end = [&payload[..], b"\x00"].concat();
    let error = schema.validate(&[0], &malformed_at_the_end, &Budget::new(50_000, 0));
    assert_eq!(error, Err(OverBudget::Steps.into()));
}
