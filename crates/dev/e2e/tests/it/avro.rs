//! Compares the Avro of `ottla-schemas` with Apache Avro for Java, on schemas from fixed seeds. It starts no node.
//!
//! It does not cover references to other schemas, or the differences that `docs/adr/0015-avro-is-parsed-here.md` lists.

mod generator;

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use fastrand::Rng;
use ottla_e2e::{artifacts, process};
use ottla_schemas::limits::INCOMPATIBILITIES_MAX;
use ottla_schemas::{Budget, Format, Framed, Origin, Policy, Schema, SchemaError};
use serde_json::{Value, json};

use self::generator::Model;
use crate::Named;

pub const TESTS: &[Named] = &[
    ("verdicts_equal_those_of_java", verdicts_equal_those_of_java),
    ("schemas_are_accepted_and_printed_as_by_java", schemas_are_accepted_and_printed_as_by_java),
    ("values_written_by_java_are_decoded_and_encoded", values_written_by_java_are_decoded_and_encoded),
];

/// The pairs on which Java must have a verdict.
const PAIRS: usize = 5000;
const RULES: [&str; 6] = [
    "NAME_MISMATCH",
    "FIXED_SIZE_MISMATCH",
    "MISSING_ENUM_SYMBOLS",
    "READER_FIELD_MISSING_DEFAULT_VALUE",
    "TYPE_MISMATCH",
    "MISSING_UNION_BRANCH",
];

/// Corner cases that the generator does not reach, one per line.
const CORNER_CASES: &str = include_str!("../../testdata/avro/corner-cases.txt");

/// Runs a command of `AvroReference.java`, and returns its result for each input.
fn java(command: &str, inputs: impl IntoIterator<Item = Value>) -> Result<Vec<Value>> {
    let directory = tempfile::tempdir()?;
    let (input, output) = (directory.path().join("input"), directory.path().join("output"));
    let lines: Vec<_> = inputs.into_iter().map(|it| it.to_string()).collect();
    fs::write(&input, lines.join("\n"))?;
    let mut java = process::java(&artifacts::avro_reference()?);
    java.args(["AvroReference", command]).args([&input, &output]);
    let ended = process::output(java, Duration::from_secs(300))?;
    ensure!(ended.status.success(), "AvroReference failed: {}", String::from_utf8_lossy(&ended.stderr));
    let results: Vec<_> =
        fs::read_to_string(output)?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(results.len() == lines.len(), "{} results for {} inputs", results.len(), lines.len());
    Ok(results)
}

fn parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(Format::Avro, text, &[], Origin::New, &Budget::default())
}

/// Returns a model's text and schema. It has none if two names clash, or if a namespace hides a type without one.
fn valid(model: &Model) -> Option<(String, Schema)> {
    let text = model.json().to_string();
    parse(&text).ok().map(|schema| (text, schema))
}

fn ensure_none(differences: &mut [String]) -> Result<()> {
    differences.sort_by_key(String::len);
    let shortest = differences[..differences.len().min(12)].join("\n\n");
    ensure!(differences.is_empty(), "{} differences. The shortest are:\n\n{shortest}", differences.len());
    Ok(())
}

/// Returns a pair that is compatible only because Java keeps the verdict on `C` that it has reached while it assumed
/// that `A` reads `B`.
fn pair_with_a_failed_assumption() -> Result<[(String, Schema); 2]> {
    let record = |name: &str, fields: &[(&str, Value)]| {
        let fields: Value = fields.iter().map(|(name, of)| json!({"name": name, "type": of})).collect();
        json!({"type": "record", "name": name, "fields": fields})
    };
    let cycle = |name: &str| record(name, &[("c", record("C", &[("back", json!(name))]))]);
    let root = |first: Value| {
        let text = record("Root", &[("first", first), ("second", json!("C"))]).to_string();
        parse(&text).map(|schema| (text, schema))
    };
    Ok([root(json!([cycle("A"), record("B", &[])]))?, root(cycle("B"))?])
}

fn verdicts_equal_those_of_java() -> Result<()> {
    let mut rng = Rng::with_seed(1);
    let pair = || {
        let old = Model::random(&mut rng);
        let mut new = old.clone();
        (0..rng.u8(1..4)).for_each(|_| new.evolve(&mut rng));
        let mut pair = [valid(&new)?, valid(&old)?];
        rng.shuffle(&mut pair);
        (pair[0].0 != pair[1].0).then_some(pair)
    };
    let mut pairs: Vec<_> =
        std::iter::repeat_with(pair).take(2 * PAIRS).flatten().take(PAIRS + 200).collect();
    pairs.push(pair_with_a_failed_assumption()?);
    let results = java("compare", pairs.iter().map(|[reader, writer]| json!([reader.0, writer.0])))?;

    let (mut counts, mut differences) = (BTreeMap::<&str, usize>::new(), Vec::new());
    for ([reader, writer], java) in pairs.iter().zip(&results) {
        let found = reader.1.check_reads(&writer.1, Policy::Strict, &Budget::default())?;
        let (Some(verdict), Some(rules)) = (java["verdict"].as_str(), java["rules"].as_array()) else {
            ensure!(java.to_string().contains("matches multiple fields"), "{java}");
            continue;
        };
        let rules: Vec<_> = rules.iter().filter_map(Value::as_str).collect();
        rules.iter().chain([&verdict]).for_each(|name| *counts.entry(name).or_default() += 1);
        // Ottla also reports the causes within a union. For Java, a missing field is a type mismatch if it is an enum
        // with a default.
        let has = |rule: &str| found.iter().any(|it| it.rule == rule);
        let is_reported = |rule: &&str| {
            has(rule) || (*rule == "TYPE_MISMATCH" && has("READER_FIELD_MISSING_DEFAULT_VALUE"))
        };
        let has_rules = found.len() == INCOMPATIBILITIES_MAX || rules.iter().all(is_reported);
        if found.is_empty() != (verdict == "COMPATIBLE") || !has_rules {
            differences
                .push(format!("reader {}\nwriter {}\nJava: {java}\nOttla: {found:?}", reader.0, writer.0));
        }
    }
    println!("{counts:?}");
    ensure_none(&mut differences)?;
    ensure!(results[results.len() - 1]["verdict"] == "COMPATIBLE", "Java no longer keeps such a verdict");
    let count = |name: &str| counts.get(name).copied().unwrap_or(0);
    let verdicts = [count("COMPATIBLE"), count("INCOMPATIBLE")];
    ensure!(verdicts[0] + verdicts[1] >= PAIRS, "too few verdicts: {counts:?}");
    ensure!(verdicts.iter().all(|count| *count >= PAIRS * 3 / 10), "a verdict is too rare: {counts:?}");
    ensure!(RULES.iter().all(|rule| count(rule) >= PAIRS / 100), "a rule is too rare: {counts:?}");
    Ok(())
}

fn schemas_are_accepted_and_printed_as_by_java() -> Result<()> {
    let mut rng = Rng::with_seed(2);
    let generated = (0..5000).map(|index| {
        let mut json = Model::random(&mut rng).json();
        if index % 5 > 0 {
            generator::damage(&mut rng, &mut json);
        }
        json.to_string()
    });
    let texts: Vec<_> = CORNER_CASES.lines().map(str::to_owned).chain(generated).collect();
    let results = java("parse", texts.iter().map(|text| json!(text)))?;
    let (mut differences, mut unchecked) = (Vec::new(), 0);
    for (text, java) in texts.iter().zip(&results) {
        let ottla = parse(text).and_then(|schema| Ok(schema.text(&Budget::default())?));
        // Java cannot check an object as the default of a record that it has not finished.
        let has_no_verdict = java["error"].as_str().is_some_and(|it| it.ends_with("fields not set yet"));
        unchecked += usize::from(has_no_verdict);
        if !has_no_verdict && ottla.as_deref().ok() != java["text"].as_str() {
            differences.push(format!("{text}\nJava: {java}\nOttla: {ottla:?}"));
        }
    }
    let accepted = results.iter().filter(|it| it["text"].is_string()).count();
    println!("Java accepts {accepted} of {} schemas, and has no verdict on {unchecked}", texts.len());
    ensure!(unchecked <= texts.len() / 100, "Java has no verdict on {unchecked} schemas");
    ensure_none(&mut differences)?;
    ensure!(accepted.min(texts.len() - accepted) >= texts.len() / 4, "Java accepts {accepted} schemas");
    Ok(())
}

fn values_written_by_java_are_decoded_and_encoded() -> Result<()> {
    let mut rng = Rng::with_seed(3);
    let schemas: Vec<_> = (0..2000).filter_map(|_| valid(&Model::random(&mut rng))).collect();
    let results = java("write", schemas.iter().map(|(text, _)| json!(text)))?;
    let (mut differences, mut wrapped) = (Vec::new(), 0);
    for ((text, schema), java) in schemas.iter().zip(&results) {
        // Avro's JSON has a decimal as bytes, and a wrapper in it can also be read as a map. Java writes no JSON
        // for a value that consists of empty records.
        let is_unambiguous = !text.contains("decimal") && !text.contains("map") && java["avro_json"] != "";
        wrapped += usize::from(is_unambiguous);
        if let Err(error) = check_value(schema, java, is_unambiguous) {
            differences.push(format!("{text}\nJava: {java}\n{error:#}"));
        }
    }
    println!("{} values, {wrapped} of them also from Avro's JSON", schemas.len());
    ensure_none(&mut differences)?;
    ensure!(schemas.len() >= 1500 && wrapped >= 500, "too few values: {} and {wrapped}", schemas.len());
    Ok(())
}

fn check_value(schema: &Schema, java: &Value, is_unambiguous: bool) -> Result<()> {
    let text = |key: &str| java[key].as_str().context("an incomplete result");
    let framed = |key| anyhow::Ok([vec![0, 0, 0, 0, 1], BASE64_STANDARD.decode(text(key)?)?].concat());
    let budget = Budget::default();
    let (plain, encoded) = (framed("plain")?, schema.encode(1, &java["value"].to_string(), &budget)?);
    for (name, bytes) in [("plain", &plain), ("blocks", &framed("blocks")?), ("Ottla's encoding", &encoded)] {
        let record = Framed::parse(bytes, None).context("no schema id")?;
        schema.validate(&record, &budget).context(name)?;
        let decoded: Value = schema.decode(&record, &budget).context(name)?.text().parse()?;
        ensure!(decoded == java["value"], "{name} is decoded to {decoded}");
    }
    if is_unambiguous {
        let encoded = schema.encode(1, text("avro_json")?, &budget)?;
        ensure!(encoded == plain, "Avro's JSON is encoded to {encoded:?}, not {plain:?}");
    }
    Ok(())
}
