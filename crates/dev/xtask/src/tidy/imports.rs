//! Checks that a crate's modules import downwards only.
//!
//! Two rules: no sibling modules import each other in a cycle, and those that have a declared order keep to it. A
//! module includes all files in its folder. Imports between a module and its ancestors do not count. An import counts
//! for the file that defines the item, so a re-export hides nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::modules::{Module, Segments};

/// A parent module, and its children from the lowest to the highest. A child may import only those before it.
pub type Order = (&'static str, &'static [&'static str]);

/// Returns the declared orders of the crate with this folder name.
pub fn orders_of(name: &str) -> &'static [Order] {
    match name {
        "commit-log" => COMMIT_LOG_ORDER,
        "server" => SERVER_ORDER,
        _ => &[],
    }
}

/// The layers of `ottla-commit-log`.
const COMMIT_LOG_ORDER: &[Order] = &[(
    "",
    &[
        "error",
        "names",
        "config",
        "damage",
        "disk",
        "checkpoint",
        "load_progress",
        "text_file",
        "claim",
        "leftovers",
        "reserve",
        "file_cache",
        "index",
        "epoch_cache",
        "producer_state",
        "scan",
        "segment",
        "segment_writer",
        "tail",
        "listing",
        "view",
        "batch_run",
        "integrity",
        "time_limit",
        "backlog",
        "journal",
        "dir_shared",
        "log",
        "cleaner",
        "log_dir",
        "repair",
    ],
)];

/// The layers of `ottla-server`.
const SERVER_ORDER: &[Order] = &[
    (
        "",
        &[
            "config",
            "counters",
            "threads",
            "security",
            "negotiation",
            "quorum",
            "storage",
            "metadata",
            "controller",
            "quotas",
            "authorizer",
            "telemetry",
            "broker",
            "roles",
            "findings",
            "api",
            "net",
            "metrics",
            "http",
            "services",
            "environment",
            "node",
            "development",
            "internals",
        ],
    ),
    (
        "broker",
        &[
            "context",
            "peers",
            "partition",
            "producer",
            "lag",
            "leadership",
            "tiering",
            "remote_replication",
            "fetch_session",
            "replication",
            "mirror",
            "log_dirs",
            "repair",
            "coordinators",
            "share_leader",
            "reconcile",
            "parts",
            "lifecycle",
        ],
    ),
];

/// The modules of one library or binary, by name.
type Tree<'a> = BTreeMap<&'a [String], &'a Module>;

/// The siblings that each module imports, each with one of these imports for the report.
type Graph<'a> = BTreeMap<&'a [String], BTreeMap<&'a [String], String>>;

/// The most re-exports that a path is followed through. Glob imports can form loops.
const REEXPORTS_MAX: usize = 6;

/// Returns a problem for each import that points upwards, and for each cycle.
pub fn check(modules: &[Module], orders: &[Order]) -> Vec<String> {
    let tree: Tree<'_> = modules.iter().map(|module| (&module.name[..], module)).collect();
    let mut graph = Graph::new();
    let mut problems = Vec::new();
    for module in modules {
        let mut imports = BTreeSet::new();
        for path in BTreeSet::from_iter(&module.paths) {
            let Some(found) = resolve(&tree, module, path, REEXPORTS_MAX) else { continue };
            if let Some((importer, imported)) = siblings(&module.name, found[0]) {
                let example = format!("{} uses {}", module.file, path.join("::"));
                graph.entry(importer).or_default().insert(imported, example);
            }
            imports.extend(found);
        }
        for order in orders {
            check_order(module, &imports, order, &mut problems);
        }
    }
    let mut finished = BTreeSet::new();
    for name in graph.keys() {
        find_cycles(&graph, name, &mut Vec::new(), &mut finished, &mut problems);
    }
    problems
}

/// Returns the two sibling modules that contain `one` and `other`, or `None` if either of them contains the other.
fn siblings<'a>(one: &'a [String], other: &'a [String]) -> Option<(&'a [String], &'a [String])> {
    let depth = one.iter().zip(other).position(|(one, other)| one != other)?;
    Some((&one[..=depth], &other[..=depth]))
}

/// Returns the module that defines `path` as seen from `module`, followed by those that re-export it on the way.
/// Returns `None` if `module` does not know the path's first name.
fn resolve<'a>(
    tree: &Tree<'a>,
    module: &'a Module,
    path: &[String],
    hops: usize,
) -> Option<Vec<&'a Segments>> {
    let Some((first, rest)) = path.split_first() else { return Some(vec![&module.name]) };
    let enter = |name: &[String]| {
        let next = *tree.get(name)?;
        // A name that is not found there is defined by a macro or by another crate.
        resolve(tree, next, rest, hops).or_else(|| Some(vec![&next.name]))
    };
    let mut found = match (first.as_str(), module.aliases.get(first)) {
        ("crate", _) => return enter(&[]),
        ("super", _) => return enter(module.name.split_last()?.1),
        _ if module.children.contains(first) => return enter(&[&module.name[..], &path[..1]].concat()),
        (_, Some(alias)) => resolve(tree, module, &[alias, rest].concat(), hops.checked_sub(1)?)?,
        _ if module.items.contains(first) => Vec::new(),
        _ => module.globs.iter().filter(|glob| glob.first() != Some(first)).find_map(|glob| {
            let source = tree[&resolve(tree, module, glob, hops.checked_sub(1)?)?[0][..]];
            // A lone identifier with the name of a module is a variable or a field.
            let is_local = source.name == module.name || (rest.is_empty() && source.children.contains(first));
            if is_local { None } else { resolve(tree, source, path, hops - 1) }
        })?,
    };
    found.push(&module.name);
    Some(found)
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
    name: &'a [String],
    trail: &mut Vec<&'a [String]>,
    finished: &mut BTreeSet<&'a [String]>,
    problems: &mut Vec<String>,
) {
    if let Some(start) = trail.iter().position(|known| *known == name) {
        let cycle = [&trail[start..], &[name]].concat();
        let steps: Vec<&str> = cycle.windows(2).map(|step| graph[step[0]][step[1]].as_str()).collect();
        return problems.push(format!("import cycle: {}", steps.join("; ")));
    }
    if finished.contains(name) {
        return;
    }
    trail.push(name);
    for import in graph.get(name).into_iter().flat_map(BTreeMap::keys) {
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
        check(
            &[
                parsed("", "mod low; mod high;"),
                parsed("low", low),
                parsed("low::child", child),
                parsed("high", high),
            ],
            ORDER,
        )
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
    fn parent_and_child_may_import_each_other() {
        assert_eq!(problems("mod child; use child::B;", "use super::{A};", ""), Vec::<String>::new());
    }

    /// Checks a crate in which `b` imports `a::child`.
    fn cycles(root: &str, child_of_a: &str) -> Vec<String> {
        let root = parsed("", &format!("mod a; mod b; {root}"));
        let b = parsed("b", "use crate::a::A; pub struct B;");
        check(&[root, parsed("a", "mod child; pub use child::A;"), parsed("a::child", child_of_a), b], &[])
    }

    #[test]
    fn cycle_is_reported_with_its_imports() {
        let found = cycles("", "use crate::b::B;");
        assert_eq!(found, ["import cycle: a::child uses crate::b::B; b uses crate::a::A"]);
    }

    #[test]
    fn cycle_behind_a_reexport_is_reported() {
        for (root, child) in [
            ("pub use b::B;", "use crate::B;"),
            ("pub use self::b::{B as C};", "fn f() { super::super::C::new(); }"),
            ("use b as c;", "use crate::c::B;"),
            ("pub use a::*; pub use b::*;", "use crate::B;"),
            ("use b::B;", "use crate::*; fn f(b: &'static B) {}"),
        ] {
            assert_eq!(cycles(root, child).len(), 1, "{root}");
        }
        assert_eq!(cycles("pub use b::*; struct C;", "use crate::*; fn f(b: C) {}").len(), 0);
    }

    #[test]
    fn cycle_through_a_parent_is_reported() {
        let modules = [
            parsed("", "mod a; mod b;"),
            parsed("a", "mod child; use child::C; pub struct A;"),
            parsed("a::child", "use crate::b::B; pub struct C;"),
            parsed("b", "use crate::a::A; pub struct B;"),
        ];
        let expected = "import cycle: a::child uses crate::b::B; b uses crate::a::A";
        assert_eq!(check(&modules, &[]), [expected]);
    }

    /// Checks two folders inside `parent`, each with a low and a high file. `b::high` imports `a::low`.
    fn folder_cycles(parent: &str, high_of_a: &str) -> Vec<String> {
        let file = |name: &str, text: &str| parsed(&format!("{parent}{name}"), text);
        let modules = [
            parsed(parent, "mod a; mod b;"),
            file("a", "mod low; mod high;"),
            file("a::low", "pub struct A;"),
            file("a::high", high_of_a),
            file("b", "mod low; mod high;"),
            file("b::low", "pub struct B;"),
            file("b::high", "use super::super::a::low::A;"),
        ];
        check(&modules, &[])
    }

    #[test]
    fn cycle_between_folders_is_reported_although_their_files_form_none() {
        let expected =
            "import cycle: a::high uses super::super::b::low::B; b::high uses super::super::a::low::A";
        assert_eq!(folder_cycles("", "use super::super::b::low::B;"), [expected]);
        assert_eq!(folder_cycles("outer::inner::", "use super::super::b::low::B;").len(), 1);
    }

    #[test]
    fn folder_may_import_another_in_one_direction() {
        assert_eq!(folder_cycles("", "use super::low::A;"), Vec::<String>::new());
    }

    #[test]
    fn module_missing_from_the_order_is_reported() {
        assert_eq!(check(&[parsed("new", "")], ORDER).len(), 1);
    }
}
