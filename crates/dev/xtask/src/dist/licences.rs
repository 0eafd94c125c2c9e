//! Collects the licences of the crates in the binary, most of which must accompany every copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command::{cargo, root, stdout};

/// The depth at which crates keep the licences of the C libraries that they bundle.
const DEPTH_MAX: usize = 3;
/// The files of other projects that are built into the binary, and the directories with their licences.
const BUILT_IN: [(&str, &str); 2] = [
    ("the meta-schemas of JSON Schema", "crates/pure/schemas/src/json/meta"),
    ("the well-known types of Protocol Buffers", "crates/pure/schemas/src/protobuf/well_known"),
];

/// Returns a list of the crates, followed by each distinct licence text with the crates that contain it.
pub fn of_dependencies() -> Result<String> {
    let tree =
        stdout(&mut cargo("tree --locked --package ottla-cli --edges normal,no-proc-macro --prefix none"))?;
    let linked: BTreeSet<_> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let metadata = stdout(cargo("metadata --locked --format-version 1 --filter-platform").arg(platform))?;
    let metadata: Value = serde_json::from_str(&metadata).context("parse the output of cargo metadata")?;

    let mut notice = String::from(
        "The binary contains the Rust standard library (MIT OR Apache-2.0) and the following crates. A static build \
         also contains the GNU C Library (LGPL-2.1-or-later).\n\n",
    );
    let mut users: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for package in metadata["packages"].as_array().context("cargo metadata lists no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // The line of a crate of this workspace also has its path, so it does not match.
        let Some(name) = linked.get(format!("{} v{}", field("name"), field("version")).as_str()) else {
            continue;
        };
        notice += &format!("{name}: {}\n", field("license"));
        let directory = Path::new(field("manifest_path")).parent().context("a manifest has no directory")?;
        for text in texts(directory, DEPTH_MAX)? {
            users.entry(text).or_default().insert(name);
        }
    }
    for (name, directory) in BUILT_IN {
        for text in texts(&root().join(directory), 1)? {
            users.entry(text).or_default().insert(name);
        }
    }
    for (text, names) in users {
        notice += &format!("\n==== {} ====\n\n{}\n", Vec::from_iter(names).join(", "), text.trim_end());
    }
    Ok(notice)
}

fn texts(directory: &Path, depth: usize) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        if path.is_dir() {
            found.extend(if depth > 1 { texts(&path, depth - 1)? } else { Vec::new() });
        } else if ["LICENSE", "LICENCE", "COPYRIGHT", "NOTICE"].iter().any(|start| name.starts_with(start)) {
            found.push(String::from_utf8_lossy(&super::tree::read(&path)?).into_owned());
        }
    }
    Ok(found)
}
