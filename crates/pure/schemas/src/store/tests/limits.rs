//! The memory of what is stored, and the work of requests with large metadata, rules and references.

use ottla_metered::{metered, seeds};

use super::*;

fn zeros() -> Value {
    json!({ "a": vec![0; 490_000] })
}

#[test]
fn size_limit_applies_to_the_config_and_the_schema_that_would_be_stored() {
    let mut topic = Topic::default();
    topic.configure("s", json!({ "defaultMetadata": zeros() })).unwrap();
    assert_eq!(topic.configure("s", json!({ "defaultRuleSet": zeros() })), Err(42209));
    topic.configure("", json!({ "defaultRuleSet": zeros() })).unwrap();
    assert_eq!(topic.register("s", body(&["x"])), Err(42209));
}

#[test]
fn stored_metadata_and_configs_take_about_their_size_even_above_the_limit() {
    let large = json!({ "id": 1, "schema": "\"int\"", "metadata": zeros(), "ruleSet": zeros() }).to_string();
    let mut topic = Topic::default();
    for key in [r#"{"keytype":"SCHEMA","subject":"s","version":1}"#, r#"{"keytype":"CONFIG","subject":"s"}"#]
    {
        let used = allocation_counter::measure(|| {
            topic.catalog.replay(0, key.as_bytes(), Some(large.as_bytes())).unwrap()
        });
        assert!(
            used.bytes_current < large.len() as i64 * 11 / 10 && used.bytes_max < 4 * large.len() as u64,
            "{used:?}"
        );
    }
    assert_eq!(topic.find("s", json!({ "schema": "\"int\"" })), Some(1));
    assert_eq!(topic.configure("s", json!({ "compatibility": "FULL_TRANSITIVE" })), Ok(()));
    assert_eq!(topic.delete("s", 1, Deletion::Soft), Ok(1));
}

#[test]
fn repeated_references_count() {
    let mut topic = Topic::default();
    topic.register("r", body(&["x"])).unwrap();
    let using = |count| json!({ "schema": "\"R\"", "references": vec![json!({ "name": "R", "subject": "r", "version": 1 }); count] });
    assert!(topic.register("s", using(1024)).is_ok());
    assert!(topic.rejection("s", using(1025)).contains("more than 1024 references"));
}

/// Returns metadata of about `size` parts, whose names start with `prefix`. Only a record can have shapes 3 and 4.
fn metadata(shape: u64, size: usize, prefix: &str) -> Value {
    let names = (0..size).map(|n| format!("{prefix}{n:x}"));
    match shape % SHAPES {
        0 => json!({ "sensitive": Value::from_iter(names) }),
        1 => json!({ "properties": Value::from_iter(names.map(|it| (it, "\n"))) }),
        2 => {
            json!({ "domainRules": Value::from_iter(names.map(|it| json!({ "name": it, "type": "T", "tags": ["t"] }))) })
        }
        3 => json!({ "tags": (0..100).fold(Value::from_iter(0..size), |inner, _| json!({ "a": inner })) }),
        4 => json!({ "sensitive": vec![""; size], "tags": vec![json!({}); size] }),
        _ => {
            json!({ "properties": { "confluent:version": "0", "confluent:reserved": Vec::from_iter(names).join(",") } })
        }
    }
}

const SHAPES: u64 = 6;

/// Registers a schema whose metadata and rules are merged with those of the config, and returns the steps.
fn merged_registration(shape: u64, size: usize) -> u64 {
    let (mut topic, [default, own]) = (Topic::default(), ["d", "o"].map(|it| metadata(shape, size, it)));
    let config = json!({ "defaultMetadata": default, "overrideRuleSet": default, "validateFields": true });
    topic.append(r#"{"keytype":"CONFIG","subject":"s","magic":0}"#, Some(&config.to_string())).unwrap();
    let mut body = json!({ "schema": "\"int\"", "metadata": own, "ruleSet": own }).to_string();
    if matches!(shape % SHAPES, 3 | 4) {
        let stored = json!({ "id": 1, "schema": "\"int\"", "metadata": own, "ruleSet": own }).to_string();
        topic.append(r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#, Some(&stored)).unwrap();
        body = json!({ "schema": "\"long\"" }).to_string();
    }
    let (outcome, budget) = metered(&format!("shape {shape}, size {size}"), |budget| {
        let request = Registration::read(Json::parse(body.as_bytes()).unwrap(), BYTES_MAX, budget)?;
        topic.catalog.register(&Subject::new("s"), &request, Authority::Subject, budget)
    });
    assert_eq!(outcome.unwrap().records.len(), 1);
    budget.steps_spent()
}

#[test]
fn merging_metadata_and_rules_takes_linear_work_within_its_charges() {
    for mut random in seeds(SHAPES) {
        let size = 300 + random.below(300);
        assert!(merged_registration(random.seed, 10 * size) < 13 * merged_registration(random.seed, size));
    }
}

#[test]
fn request_does_not_pay_for_the_schemas_of_other_subjects() {
    let steps = |others: usize| {
        let mut topic = Topic::default();
        for n in 0..others {
            let text = json!({ "type": "int", "n": n, "more": vec![0; 2000] }).to_string();
            topic.register(&n.to_string(), json!({ "schema": text })).unwrap();
        }
        topic.compact_and_restart();
        let (request, budget) = (request(json!({ "schema": "\"int\"" })).unwrap(), Budget::default());
        topic.catalog.register(&Subject::new("s"), &request, Authority::Subject, &budget).unwrap();
        budget.steps_spent()
    };
    assert!(steps(20) < steps(0) + 100);
}
