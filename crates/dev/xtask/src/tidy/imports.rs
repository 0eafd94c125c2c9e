//! Checks that a crate's modules import downwards only.
//!
//! Two rules: no files import each other in a cycle, and sibling modules that have a declared order keep to it.

use std::collections::{BTreeMap, BTreeSet};

use super::modules::{Module, Segments};

/// A parent module, and its children from the lowest to the highest. A child may import only those before it.
pub type Order = (&'static str, &'static [&'static str]);

/// The layers of `ottla-server`.
pub const SERVER_ORDER: &[Order] = &[
    (
        "",
        &[
            "config",
            "counters",
            "security",
            "quorum",
            "storage",
            "metadata",
            "controller",
            "quotas",
            "authorizer",
            "broker",
            "roles",
            "api",
            "net",
            "metrics",
            "http",
            "environment",
            "node",
            "development",
        ],
    ),
    (
        "broker",
        &[
            "context",
            "internal_topics",
            "session",
            "producer_ids",
            "auto_topics",
            "partition",
            "fetch_session",
            "replication",
            "log_dirs",
            "coordinator_runtime",
            "groups",
            "share_state",
            "share_groups",
            "markers",
            "transactions",
            "verification",
            "share_leader",
            "reconcile",
            "parts",
            "lifecycle",
        ],
    ),
];

/// The modules that each module imports.
type Graph<'a> = BTreeMap<&'a Segments, BTreeSet<&'a Segments>>;

/// Returns a problem for each import that points upwards, and for each cycle.
pub fn check(modules: &[Module], orders: &[Order]) -> Vec<String> {
    let graph: Graph<'_> = modules.iter().map(|module| (&module.name, imports_of(module, modules))).collect();
    let mut problems = Vec::new();
    for module in modules {
        for order in orders {
            check_order(module, &graph[&module.name], order, &mut problems);
        }
    }
    let mut finished = BTreeSet::new();
    for name in graph.keys() {
        find_cycles(&graph, name, &mut Vec::new(), &mut finished, &mut problems);
    }
    problems
}

/// Returns the other modules whose items `module` names.
fn imports_of<'a>(module: &Module, modules: &'a [Module]) -> BTreeSet<&'a Segments> {
    let owner = |path: Segments| {
        let containing = modules.iter().map(|known| &known.name).filter(|name| path.starts_with(name));
        containing.max_by_key(|name| name.len())
    };
    let absolute = module.paths.iter().filter_map(|path| absolute(module, path));
    absolute.filter_map(owner).filter(|name| **name != module.name).collect()
}

/// Resolves a path that starts with `crate`, `super` or a child module.
fn absolute(module: &Module, path: &[String]) -> Option<Segments> {
    let levels = path.iter().take_while(|segment| *segment == "super").count();
    match path {
        [first, rest @ ..] if first == "crate" => Some(rest.to_vec()),
        _ if levels > 0 => {
            Some([&module.name[..module.name.len().checked_sub(levels)?], &path[levels..]].concat())
        }
        [first, _, ..] if module.children.contains(first) => Some([&module.name[..], path].concat()),
        _ => None,
    }
}

fn check_order(
    module: &Module,
    imports: &BTreeSet<&Segments>,
    (parent, order): &Order,
    problems: &mut Vec<String>,
) {
    let parent: Segments = parent.split_terminator("::").map(str::to_owned).collect();
    let child_of = |name: &Segments| name.strip_prefix(&parent[..])?.first().cloned();
    let rank = |child: &str| order.iter().position(|known| *known == child);
    let Some(own) = child_of(&module.name) else { return };
    if rank(&own).is_none() {
        return problems
            .push(format!("{}: add `{own}` to the module order in xtask's tidy/imports.rs", module.file));
    }
    for import in imports {
        if child_of(import).is_some_and(|other| rank(&other) > rank(&own)) {
            problems.push(format!(
                "{}: `{own}` must not import the higher module {}",
                module.file,
                import.join("::")
            ));
        }
    }
}

/// Searches depth first from `name`. `trail` holds the modules whose imports led here.
fn find_cycles<'a>(
    graph: &Graph<'a>,
    name: &'a Segments,
    trail: &mut Vec<&'a Segments>,
    finished: &mut BTreeSet<&'a Segments>,
    problems: &mut Vec<String>,
) {
    if let Some(start) = trail.iter().position(|known| *known == name) {
        let cycle: Vec<String> = trail[start..].iter().chain([&name]).map(|name| name.join("::")).collect();
        return problems.push(format!("import cycle: {}", cycle.join(" -> ")));
    }
    if finished.contains(name) {
        return;
    }
    trail.push(name);
    for import in &graph[name] {
        find_cycles(graph, import, trail, finished, problems);
    }
    trail.pop();
    finished.insert(name);
}

#[cfg(test)]
mod tests {
    use super::super::modules::parsed;
    use super::*;

    const ORDER: &[Order] = &[("", &["low", "high"])];

    fn problems(low: &str, child: &str, high: &str) -> Vec<String> {
        check(&[parsed("low", low), parsed("low::child", child), parsed("high", high)], ORDER)
    }

    #[test]
    fn downward_imports_and_test_code_are_accepted() {
        let child = "pub(super) struct B; #[cfg(test)] mod tests { use crate::high::H; }";
        assert_eq!(
            problems("mod child; pub use child::B;", child, "use crate::low::B;"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn upward_import_is_reported_without_a_cycle() {
        let found = problems("mod child;", "fn f() { crate::high::g(); }", "");
        assert_eq!(found, ["low::child: `low` must not import the higher module high"]);
    }

    #[test]
    fn cycle_between_a_parent_and_its_child_is_reported() {
        let found = problems("mod child; use child::B;", "use super::{A};", "");
        assert_eq!(found, ["import cycle: low -> low::child -> low"]);
    }

    #[test]
    fn module_missing_from_the_order_is_reported() {
        assert_eq!(check(&[parsed("new", "")], ORDER).len(), 1);
    }
}
