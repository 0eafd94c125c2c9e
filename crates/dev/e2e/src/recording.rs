//! Output of Apache Kafka, recorded in `testdata/recorded`, that tests compare Ottla with.
//!
//! The standard tier only reads the files. The full tier runs Apache Kafka and rewrites every file whose content
//! differs; the test continues with the new content, and the run fails at its end with the [`changes`].
//!
//! A recording must not depend on the machine, the time or other tests: take it from a fresh node and mask it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};

use crate::{artifacts, tier};

/// The command that records again, for error messages.
pub const RECORD_COMMAND: &str = "cargo xtask e2e --full <test>";

/// What this run has recorded, and how each recording differs from its previous content.
static RECORDED: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());

/// Returns Apache Kafka's output. The full tier calls `live` to record it first, once per run and name.
pub fn apache_output(name: &str, live: impl FnOnce() -> Result<String>) -> Result<String> {
    let path = artifacts::crate_dir().join(format!("testdata/recorded/{name}.txt"));
    let recorded = || RECORDED.lock().expect("no thread panics while it holds the recordings");
    if tier::is_full() && !recorded().contains_key(name) {
        let new = live().with_context(|| format!("record {name} from Apache Kafka"))?;
        let change = match fs::read_to_string(&path) {
            Ok(old) => (old != new).then(|| difference(&old, &new)),
            Err(_) => Some("a new recording\n".to_owned()),
        };
        if change.is_some() {
            fs::write(&path, &new).with_context(|| format!("write {}", path.display()))?;
        }
        recorded().insert(name.to_owned(), change);
    }
    fs::read_to_string(&path)
        .with_context(|| format!("read {}; record it with `{RECORD_COMMAND}`", path.display()))
}

/// Fails unless `actual` equals the lines that Apache Kafka gives, which `live` obtains in the full tier.
pub fn compare(name: &str, actual: &[String], live: impl FnOnce() -> Result<Vec<String>>) -> Result<()> {
    let expected = apache_output(name, || Ok(live()?.join("\n") + "\n"))?;
    let actual = actual.join("\n") + "\n";
    ensure!(
        actual == expected,
        "the output differs from testdata/recorded/{name}.txt (- Apache Kafka, + Ottla). If the test itself changed, \
         record again with `{RECORD_COMMAND}`.\n{}",
        difference(&expected, &actual)
    );
    Ok(())
}

/// Describes every recording that this run has rewritten.
pub fn changes() -> Vec<String> {
    let recorded = RECORDED.lock().expect("no thread panics while it holds the recordings");
    let changed = recorded.iter().filter_map(|(name, change)| Some((name, change.as_ref()?)));
    changed
        .map(|(name, change)| format!("testdata/recorded/{name}.txt (- before, + now):\n{change}"))
        .collect()
}

/// Lists the lines that differ, marked `-` for `old` and `+` for `new`.
pub fn difference(old: &str, new: &str) -> String {
    let diff = similar::TextDiff::from_lines(old, new);
    let mut report = String::new();
    for change in diff.iter_all_changes().filter(|change| change.tag() != similar::ChangeTag::Equal) {
        let _ = writeln!(report, "{} {}", change.tag(), change.value().trim_end_matches('\n'));
    }
    report
}
