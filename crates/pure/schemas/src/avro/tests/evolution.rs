//! Compatibility.

use ottla_budget::{Budget, OverBudget};

use super::*;
use crate::limits::{INCOMPATIBILITIES_MAX, REQUEST_STEPS_MAX};

/// Returns `RULE at path` for each incompatibility.
fn problems(reader: &Value, writer: &Value) -> Vec<String> {
    let found = parse(reader).check_reads(&parse(writer), &Budget::default()).unwrap();
    found.iter().map(|it| format!("{} at {}", it.rule, it.path)).collect()
}

#[test]
fn specified_evolutions_are_compatible() {
    let renamed = with(field("b", "int"), "aliases", json!(["a", "b"]));
    for (reader, writer) in [
        (json!("double"), json!(["int", "long", "float"])),
        (json!(["null", "bytes"]), json!("string")),
        (record("R", &[optional("new", "int", 1)]), record("other.R", &[field("old", "int")])),
        (with(record("a.S", &[renamed]), "aliases", json!(["R"])), record("a.R", &[field("a", "int")])),
        (with(symbols("E", &["A"]), "default", "A"), symbols("E", &["A", "B"])),
        (json!("int"), json!([])),
    ] {
        assert_eq!(problems(&reader, &writer), [""; 0], "{reader} reads {writer}");
    }
}

#[test]
fn incompatibility_names_the_rule_and_the_field() {
    let order = |item: &[Value]| record("shop.Order", &[field("items", array(record("Item", item)))]);
    let writer = order(&[
        field("price", "long"),
        field("state", symbols("State", &["A", "B"])),
        field("hash", fixed("Hash", 2)),
        field("note", json!(["null", "string"])),
    ]);
    let reader = order(&[
        field("price", "int"),
        field("state", symbols("State", &["A"])),
        field("hash", fixed("Digest", 3)),
        field("note", json!(["null", "int"])),
        field("added", "int"),
        with(field("both", "int"), "aliases", json!(["price", "note"])),
    ]);
    let expected = [
        "TYPE_MISMATCH at Order.items.price",
        "MISSING_ENUM_SYMBOLS at Order.items.state",
        "NAME_MISMATCH at Order.items.hash",
        "FIXED_SIZE_MISMATCH at Order.items.hash",
        "MISSING_UNION_BRANCH at Order.items.note",
        "READER_FIELD_MISSING_DEFAULT_VALUE at Order.items.added",
        "AMBIGUOUS_FIELD_ALIAS at Order.items.both",
    ];
    assert_eq!(problems(&reader, &writer), expected);
    assert_eq!(problems(&json!("int"), &json!("string")), ["TYPE_MISMATCH at the root"]);
}

#[test]
fn cause_within_a_branch_of_a_recursive_union_is_reported() {
    let user = |address: &[Value]| {
        record(
            "User",
            &[
                field("boss", json!(["null", "User"])),
                field("home", json!(["null", record("Address", address)])),
            ],
        )
    };
    let expected =
        ["MISSING_UNION_BRANCH at User.home", "READER_FIELD_MISSING_DEFAULT_VALUE at User.home.zip"];
    assert_eq!(problems(&user(&[field("zip", "int")]), &user(&[])), expected);
    assert_eq!(problems(&user(&[]), &user(&[field("zip", "int")])), [""; 0]);
}

#[test]
fn number_of_incompatibilities_is_limited() {
    let fields: Vec<_> = (0..100).map(|n| field(&format!("f{n}"), "int")).collect();
    assert_eq!(problems(&record("R", &fields), &record("R", &[])).len(), INCOMPATIBILITIES_MAX);
}

#[test]
fn long_chain_of_shared_types_needs_little_stack_and_work() {
    let of = |end| {
        let mut json = chain(10_000, end, |next| vec![field("a", next), field("b", next)]);
        // With different names, the unions that hold the definitions are not compared.
        json["fields"][0]["name"] = format!("types_{end}").into();
        json
    };
    assert_eq!(problems(&of("long"), &of("int")), [""; 0]);
    let narrowed = problems(&of("int"), &of("long"));
    assert_eq!(narrowed[0], format!("TYPE_MISMATCH at Chain.….{}end", "a.".repeat(15)));
}

#[test]
fn comparison_stops_when_the_budget_is_spent() {
    let union = parse(&(0..1000).map(|n| record(&format!("R{n}"), &[])).collect());
    let budget = Budget::default();
    budget.spend(REQUEST_STEPS_MAX - 100_000).unwrap();
    assert_eq!(union.check_reads(&union, &budget), Err(OverBudget::Steps));
    assert_eq!(union.check_reads(&union, &Budget::default()), Ok(Vec::new()));
}
