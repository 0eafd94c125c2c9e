//! Compares the outcomes of both brokers, and reports the differences and the outdated [`Allowed`] entries.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::recording::{RECORD_COMMAND, difference};
use ottla_protocol::ApiKey;
use serde_json::Value;

use super::Series;
use super::allowed::{Allowed, Reason};
use super::outcome::{self, Outcomes};

#[derive(Default)]
pub struct Report {
    /// The APIs that could not be compared, and the outdated entries.
    pub failures: Vec<String>,
    /// The cases that differ, by their differences.
    differences: BTreeMap<String, Vec<String>>,
    /// One line for each allowed case.
    allowed: Vec<String>,
    cases: usize,
}

impl Report {
    /// Compares all cases of one API. Returns the outcomes of the allowed cases in which Ottla succeeds.
    pub fn compare(
        &mut self,
        key: ApiKey,
        allowed: &[Allowed],
        plan: &[Series<'_>],
        theirs: &Outcomes,
        ours: &Outcomes,
    ) -> Result<Outcomes> {
        ensure!(
            theirs.keys().eq(ours.keys()),
            "the cases have changed: record again with `{RECORD_COMMAND}`"
        );
        let mut successes = Outcomes::new();
        let of_api = allowed.iter().filter(|entry| entry.apis.contains(&key));
        let mut entries: Vec<_> = of_api.map(|entry| (entry, entry.pattern(), 0)).collect();
        for (series, (case, request)) in
            plan.iter().flat_map(|it| it.cases.iter().map(move |case| (it, case)))
        {
            self.cases += 1;
            let (id, name) = ((series.name.clone(), case.clone()), format!("{} {case}", series.name));
            let (theirs, ours) = (&theirs[&id], &ours[&id]);
            let differs = !outcome::matches(theirs, ours);
            if let Some((entry, _, uses)) = entries.iter_mut().find(|(_, cases, _)| cases.is_match(&name)) {
                *uses += 1;
                let ottla = summary(ours);
                if differs && has_reason(entry.reason, theirs) && ottla == entry.ottla {
                    self.allowed.push(format!("{name}: {:?}. {}", entry.reason, entry.why));
                    if ottla == "success" {
                        successes.insert(id, ours.clone());
                    }
                    continue;
                }
                let kafka = summary(theirs);
                let cases = entry.cases;
                self.failures
                    .push(format!("{name}: `{cases}` does not apply (Kafka: {kafka}, Ottla: {ottla})"));
            }
            if differs {
                let mut lines = String::new();
                describe("", theirs, ours, &mut lines);
                let cases = self.differences.entry(format!("{key:?}\n{lines}")).or_default();
                cases.push(if cases.is_empty() {
                    format!("{name}, with the request {request}")
                } else {
                    name
                });
            }
        }
        let unused = entries.iter().filter(|(_, _, uses)| *uses == 0);
        self.failures.extend(unused.map(|(entry, ..)| format!("{key:?}: `{}` matches no case", entry.cases)));
        Ok(successes)
    }

    /// Writes the report to `path`. Fails if it has differences that are not allowed, or failures.
    pub fn finish(self, path: &Path) -> Result<()> {
        let mut problems: String = self.failures.iter().map(|failure| format!("{failure}\n")).collect();
        for (difference, cases) in &self.differences {
            problems += &format!("\n{difference}    in {}\n", cases.join("\n    in "));
        }
        let differing: usize = self.differences.values().map(Vec::len).sum();
        let (cases, allowed, failures) = (self.cases, self.allowed.len(), self.failures.len());
        let totals =
            format!("{cases} cases, {differing} differ, {allowed} allowed, {failures} other failures");
        let text = format!("{totals}\n\n{problems}\nAllowed:\n{}\n", self.allowed.join("\n"));
        fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
        let head: Vec<&str> = problems.lines().take(60).collect();
        ensure!(problems.is_empty(), "{totals}; {} begins:\n{}", path.display(), head.join("\n"));
        eprintln!("e2e: {totals}");
        Ok(())
    }
}

/// Compares Ottla's successful outcomes of allowed cases with those in `testdata/allowed/NAME.txt`, because Apache
/// Kafka's cannot vouch for them. `UPDATE_EXPECT=1` rewrites the file.
pub fn compare_successes(name: &str, successes: &Outcomes) -> Result<()> {
    let path = artifacts::crate_dir().join(format!("testdata/allowed/{name}.txt"));
    let (expected, actual) = (fs::read_to_string(&path).unwrap_or_default(), outcome::to_text(successes));
    if expected != actual && std::env::var_os("UPDATE_EXPECT").is_some_and(|value| value == "1") {
        return fs::write(&path, actual).with_context(|| format!("write {}", path.display()));
    }
    ensure!(
        expected == actual,
        "Ottla's outcomes differ from {} (- expected, + actual); UPDATE_EXPECT=1 accepts them:\n{}",
        path.display(),
        difference(&expected, &actual)
    );
    Ok(())
}

/// Returns `closed`, `silence`, `success`, or the error codes of the response.
fn summary(outcome: &Value) -> String {
    let codes: Vec<String> = outcome::errors(&outcome["Response"]).iter().map(i64::to_string).collect();
    match outcome["Response"].as_str() {
        Some(no_response) => no_response.to_owned(),
        None if codes.is_empty() => "success".to_owned(),
        None => codes.join(" "),
    }
}

/// Checks Kafka's outcome for the reasons that can be checked.
fn has_reason(reason: Reason, theirs: &Value) -> bool {
    match reason {
        Reason::UnknownServerError => outcome::errors(&theirs["Response"]).contains(&-1),
        Reason::NoResponse => theirs["Response"].is_string(),
        Reason::PlainlyWrong | Reason::BreaksKafka => true,
    }
}

/// Appends the smallest parts in which two values differ.
fn describe(path: &str, theirs: &Value, ours: &Value, lines: &mut String) {
    match (theirs, ours) {
        _ if outcome::matches(theirs, ours) => {}
        (Value::Object(a), Value::Object(b)) if a.keys().eq(b.keys()) => {
            a.iter().for_each(|(name, theirs)| describe(&format!("{path}.{name}"), theirs, &b[name], lines));
        }
        (Value::Array(a), Value::Array(b)) if a.iter().chain(b).all(Value::is_object) => {
            let only =
                |a: &[Value], b: &[Value]| Value::from_iter(a.iter().filter(|it| !b.contains(it)).cloned());
            match (only(a, b), only(b, a)) {
                (Value::Array(x), Value::Array(y)) if x.len() == 1 && y.len() == 1 && a.len() == b.len() => {
                    describe(path, &x[0], &y[0], lines);
                }
                (x, y) => {
                    let (m, n) = (a.len(), b.len());
                    *lines += &format!("  {path}\n    Kafka: {m}, alone {x}\n    Ottla: {n}, alone {y}\n");
                }
            }
        }
        _ => *lines += &format!("  {path}\n    Kafka: {theirs}\n    Ottla: {ours}\n"),
    }
}
