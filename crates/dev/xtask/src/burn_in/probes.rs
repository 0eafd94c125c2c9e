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
