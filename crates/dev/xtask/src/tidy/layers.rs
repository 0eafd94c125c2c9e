//! Takes each crate's layer from its folder, and checks the dependencies between crates.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Crates, and the only crates that they may depend on directly.
const ONLY: &[(&str, &str)] = &[
    ("model protocol-derive assignor zk-protocol transport scenario budget timers", ""),
    ("record raft replication delivery", "model"),
    ("runtime", "model timers"),
    ("patterns", "budget"),
    ("auth", "model patterns"),
    ("protocol", "model protocol-derive"),
    ("metadata controller coordinator", "model protocol metadata auth assignor patterns"),
    ("lag", "model protocol record"),
    ("mirroring", "model protocol record metadata auth patterns"),
    ("tables", "schemas"),
    ("znodes", "record zk-protocol"),
    // Storage knows no network.
    ("commit-log", "model record"),
    ("quorum", "model protocol record raft commit-log"),
    // The console reaches a cluster only through the client.
    ("console", "model client admin auth login http schemas registry-client balancer mirror"),
];

/// Crates, and the crates that they must not pull in, not even through others.
const NEVER: &[(&str, &str)] = &[
    // Clients and black-box tests contain no part of a node.
    (
        "client admin console registry mirror iceberg kubernetes zk-client http e2e bench xtask",
        "server commit-log raft runtime znodes",
    ),
    (
        "client admin console registry mirror iceberg kubernetes zk-client http e2e bench xtask",
        "controller coordinator replication delivery",
    ),
    ("client http zk-client ensemble", "metadata"),
    ("tls settings login providers http zk-client", "protocol record"),
    // Kafka and ZooKeeper meet only in the migration and in the binary.
    ("server client admin testing", "zk-protocol"),
    ("ensemble zk-migration", "server"),
    ("server testing ensemble zk-migration", "client"),
    // A restore works on the store and the disks alone.
    ("restore", "server client"),
    // The binary gives a node its validator, so that test brokers need no schema library.
    ("server testing", "schemas"),
    // These two take longest to compile, and must be able to do so at the same time.
    ("commands", "server"),
    ("cli", "testing"),
];

/// The layers from the lowest to the highest. A crate may depend on its own layer and on those below.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Layer {
    Pure,
    Engine,
    Shell,
    Development,
}

/// A member of the workspace.
pub struct Crate {
    /// Relative to the repository's root.
    pub folder: PathBuf,
    pub layer: Layer,
    /// The name of its folder, which is that of the package without `ottla-`.
    pub name: String,
    /// The members that it depends on, apart from those that only its tests use.
    dependencies: Vec<String>,
}

impl Crate {
    /// Returns the crate whose manifest is at `path`, or `None` for any other file.
    pub fn parse(path: &Path, text: &str) -> Option<Self> {
        let (layer, name) = match path.to_str()?.split('/').collect::<Vec<_>>()[..] {
            ["crates", "pure", name, "Cargo.toml"] => (Layer::Pure, name),
            ["crates", "engines", name, "Cargo.toml"] => (Layer::Engine, name),
            ["crates", name, "Cargo.toml"] => (Layer::Shell, name),
            ["crates", "dev", name, "Cargo.toml"] => (Layer::Development, name),
            _ => return None,
        };
        let shipped = text.split("\n[").filter(|table| !table.contains("dev-dependencies]"));
        let dependencies = shipped
            .flat_map(str::lines)
            .filter_map(|line| line.strip_prefix("ottla-")?.split(['.', ' ', '=']).next())
            .map(str::to_owned)
            .collect();
        Some(Self { folder: path.parent()?.to_owned(), layer, name: name.to_owned(), dependencies })
    }
}

/// Returns a problem for each dependency that points to a higher layer, or breaks a rule of `ONLY` or `NEVER`.
pub fn check(crates: &[Crate]) -> Vec<String> {
    let find = |name: &str| crates.iter().find(|known| known.name == name);
    let lists = |names: &str, name: &str| names.split(' ').any(|listed| listed == name);
    let mut problems = Vec::new();
    for Crate { layer, name, dependencies, .. } in crates {
        for used in dependencies {
            if find(used).is_none_or(|used| used.layer > *layer) {
                problems
                    .push(format!("{name} must not depend on {used}, which is not in its layer or below"));
            } else if ONLY.iter().any(|(users, allowed)| lists(users, name) && !lists(allowed, used)) {
                problems.push(format!("{name} must not depend on {used}"));
            }
        }
        let (mut reached, mut pending) = (BTreeSet::new(), Vec::from_iter(dependencies));
        while let Some(used) = pending.pop() {
            if reached.insert(used) {
                pending.extend(find(used).into_iter().flat_map(|used| &used.dependencies));
            }
        }
        reached.retain(|used| NEVER.iter().any(|(users, banned)| lists(users, name) && lists(banned, used)));
        problems.extend(reached.iter().map(|used| format!("{name} must not pull in {used}")));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(manifests: &[(&str, &str)]) -> Vec<String> {
        let parse = |(folder, text): &(&str, &str)| {
            Crate::parse(&Path::new("crates").join(folder).join("Cargo.toml"), text).unwrap()
        };
        check(&manifests.iter().map(parse).collect::<Vec<_>>())
    }

    #[test]
    fn only_tests_may_depend_on_a_higher_layer() {
        for (low, high) in [("pure/a", "engines/b"), ("engines/a", "b"), ("a", "dev/b")] {
            let tests = "\n[dev-dependencies]\nottla-b.workspace = true";
            assert_eq!(problems(&[(low, tests), (high, "ottla-a.workspace = true")]).len(), 0);
            let shipped = format!("{tests}\n[build-dependencies]\nottla-b.workspace = true");
            assert_eq!(problems(&[(low, &shipped), (high, "")]).len(), 1, "{low}");
        }
    }

    #[test]
    fn forbidden_dependencies_are_reported_although_they_point_downwards() {
        let found = problems(&[("pure/raft", "ottla-protocol"), ("pure/protocol", "")]);
        assert_eq!(found, ["raft must not depend on protocol"]);
        let found = problems(&[
            ("client", "ottla-rpc"),
            ("engines/rpc", "ottla-commit-log"),
            ("engines/commit-log", ""),
        ]);
        assert_eq!(found, ["client must not pull in commit-log"]);
    }
}
