//! Checks that a node lists exactly the crates that write to its log, which are those that depend on `tracing`.

use std::collections::BTreeSet;

use super::layers::{Crate, Layer};

/// The file with the list.
pub const FILE: &str = "crates/engines/runtime/src/log_levels.rs";

/// The crates that log only in processes other than a node.
const OUTSIDE_NODES: &[&str] = &["commands", "ensemble", "iceberg"];

/// Returns the logger of a crate, if it logs in a node.
pub fn of(member: &Crate, manifest: &str) -> Option<String> {
    let mut shipped = manifest.split("\n[").filter(|table| !table.contains("dev-dependencies]"));
    let is_tracing = |line: &str| line.split(['.', ' ', '=']).next() == Some("tracing");
    let logs = shipped.any(|table| table.lines().any(is_tracing));
    if !logs || member.layer == Layer::Development || OUTSIDE_NODES.contains(&member.name.as_str()) {
        return None;
    }
    match member.name.as_str() {
        "cli" => Some("ottla".to_owned()),
        name => Some(format!("ottla_{}", name.replace('-', "_"))),
    }
}

/// Returns a problem for each difference between `loggers` and the list in `source`, the text of [`FILE`].
pub fn check(loggers: &BTreeSet<String>, source: &str) -> Vec<String> {
    let list = source.split_once("const CRATES").and_then(|(_, rest)| rest.split_once("];"));
    let list = list.map_or("", |(list, _)| list);
    let listed: BTreeSet<String> = list.split('"').skip(1).step_by(2).map(str::to_owned).collect();
    let missing =
        loggers.difference(&listed).map(|name| format!("{FILE}: add {name} to CRATES, because it logs"));
    let silent = listed
        .difference(loggers)
        .map(|name| format!("{FILE}: remove {name} from CRATES, because it does not log in a node"));
    missing.chain(silent).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn logger(folder: &str, manifest: &str) -> Option<String> {
        let path = Path::new("crates").join(folder).join("Cargo.toml");
        of(&Crate::parse(&path, manifest).unwrap(), manifest)
    }

    #[test]
    fn only_a_crate_of_a_node_that_depends_on_tracing_has_a_logger() {
        let logs = "\n[dependencies]\ntracing.workspace = true";
        assert_eq!(logger("engines/commit-log", logs).as_deref(), Some("ottla_commit_log"));
        assert_eq!(logger("cli", logs).as_deref(), Some("ottla"));
        assert_eq!(logger("ensemble", logs), None);
        assert_eq!(logger("dev/sim", logs), None);
        assert_eq!(logger("pure/raft", "\n[dev-dependencies]\ntracing.workspace = true"), None);
        assert_eq!(logger("pure/raft", "\n[dependencies]\ntracing-subscriber.workspace = true"), None);
    }

    #[test]
    fn missing_and_silent_crates_are_reported() {
        let loggers = BTreeSet::from(["ottla_a".to_owned(), "ottla_b".to_owned()]);
        let source = |list: &str| format!("const CRATES: &[&str] = &[{list}]; const OTHER: &str = \"x\";");
        assert_eq!(check(&loggers, &source(r#""ottla_a", "ottla_b""#)), Vec::<String>::new());
        let found = check(&loggers, &source(r#""ottla_a", "ottla_c""#));
        assert_eq!(found.len(), 2);
        assert!(found[0].contains("add ottla_b") && found[1].contains("remove ottla_c"), "{found:?}");
    }
}
