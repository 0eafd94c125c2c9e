//! Finds the probes: every `warn!` and `error!` in storage, replication, the quorum, the coordinators and the tier.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Result;
use regex::Regex;

const FOLDERS: [&str; 6] = [
    "crates/engines/commit-log/src",
    "crates/engines/quorum/src",
    "crates/engines/remote-log/src",
    "crates/server/src/broker",
    "crates/server/src/controller",
    "crates/server/src/quorum",
];

/// The probes that random seeds rarely reach, each below a crate test that does, or below a reason.
const LISTED: &str = include_str!("probes.txt");

/// Returns the line of the list that explains a probe, which starts with `test:` or `reason:`.
pub fn explanation(place: &str, message: &str) -> Option<&'static str> {
    let entry = entry(place, message);
    listed().find(|(it, _)| *it == entry).map(|(_, explanation)| explanation)
}

/// Returns a probe as the list has it. That is without the line number, which changes too often.
fn entry(place: &str, message: &str) -> String {
    let file = place.split_once(':').map_or(place, |(file, _)| file);
    format!("{file}: {message}").trim_end().to_owned()
}

/// Returns the entries of the list with their explanations.
fn listed() -> impl Iterator<Item = (&'static str, &'static str)> {
    let mut explanation = "";
    LISTED.lines().filter_map(move |line| {
        let entry = line.strip_prefix("    ");
        explanation = if entry.is_some() { explanation } else { line };
        entry.map(|entry| (entry, explanation))
    })
}

/// Returns the start of each probe's message by its place, which is `FILE:LINE`.
pub fn all(root: &Path) -> Result<BTreeMap<String, String>> {
    let probe = Regex::new(r#"\b(?:warn|error)!\([^";]*(?:"([^"\\\n]{0,70}))?"#)?;
    let (mut probes, mut pending) = (BTreeMap::new(), Vec::from(FOLDERS.map(|folder| root.join(folder))));
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = fs::read_to_string(&path)?;
            for found in probe.captures_iter(&text) {
                let line = 1 + text[..found.get(0).map_or(0, |it| it.start())].matches('\n').count();
                let message = found.get(1).map_or("", |it| it.as_str()).to_owned();
                probes.insert(format!("{}:{line}", path.strip_prefix(root)?.display()), message);
            }
        }
    }
    Ok(probes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::command;

    #[test]
    fn list_names_only_probes_and_tests_that_exist() {
        let probes = all(command::root()).unwrap();
        let probes = BTreeSet::from_iter(probes.iter().map(|(place, message)| entry(place, message)));
        for (entry, explanation) in listed() {
            assert!(probes.contains(entry), "no probe is `{entry}`");
            let Some(test) = explanation.strip_prefix("test: ") else {
                assert!(explanation.starts_with("reason: "), "`{entry}` has no explanation");
                continue;
            };
            let (file, name) = test.split_once(' ').unwrap();
            let source = fs::read_to_string(command::root().join(file)).unwrap();
            assert!(source.contains(&format!("fn {name}(")), "{file} has no test {name}");
        }
    }

    #[test]
    fn listed_probe_is_explained_on_any_line() {
        let (entry, explained) = listed().next().unwrap();
        let (file, message) = entry.split_once(": ").unwrap();
        assert_eq!(explanation(&format!("{file}:7"), message), Some(explained));
        assert_eq!(explanation(&format!("{file}:7"), "another message"), None);
    }
}
