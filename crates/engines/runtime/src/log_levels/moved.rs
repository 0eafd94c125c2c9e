//! The former paths of modules that log. A path is also a logger's name, so filters contain the former ones.

/// The modules that have moved since a release: a common ancestor, and the former and the current path below it.
const MOVED: &[(&str, &str, &str)] = &[
    ("ottla_commit_log", "integrity::damage", "damage"),
    ("ottla_commit_log", "journal::replay", "log_dir::journal_replay"),
    ("ottla_commit_log", "listing::checksums", "dir_shared::checksums"),
    ("ottla_commit_log", "listing::extra_segments", "log::extra_segments"),
    ("ottla_coordinator::group", "consumer::resolved_regexes", "request::resolved_regexes"),
    ("ottla_coordinator::group", "modern::memory", "memory"),
    ("ottla_server::broker", "auto_topics", "context::auto_topics"),
    ("ottla_server::broker", "coordinator_runtime", "coordinators::coordinator_runtime"),
    ("ottla_server::broker", "producer_ids", "coordinators::producer_ids"),
    ("ottla_server::broker", "share_groups", "coordinators::share_groups"),
    ("ottla_server::broker::tiering", "claim", "store::claim"),
    ("ottla_server::broker::tiering", "conflict", "recovery::conflict"),
    ("ottla_server::broker::tiering", "continuation", "recovery::continuation"),
    ("ottla_server::broker::tiering", "copier", "replica::copier"),
    ("ottla_server::broker::tiering", "rebuild", "recovery::rebuild"),
    ("ottla_server::broker::tiering", "restart", "replica::restart"),
    ("ottla_server::broker::tiering", "store_watch", "store::store_watch"),
];

/// Returns `filter` with further directives, which give each moved module the level that its former path would have.
///
/// The result relies on two rules of filters: the longest matching target decides, and of two directives for the same
/// target the later one does. A directive for the current path therefore overrides one for the former path.
pub fn with_moved_modules(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter.split(',').map(split_target).collect();
    directives.sort_by_key(|(target, _)| target.len());
    let mut result = String::new();
    for (ancestor, former, current) in MOVED {
        let former = format!("{ancestor}::{former}");
        let current = format!("{ancestor}::{current}");
        for (target, rest) in &directives {
            if let Some(target) = moved_target(target, &former, &current) {
                result += &format!("{target}{rest},");
            }
        }
    }
    result + filter
}

/// Splits a directive into its target, and the span and the level that may follow it.
fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

/// Returns the target that selects the lines which `target` has lost by one move, if there are any.
fn moved_target(target: &str, former: &str, current: &str) -> Option<String> {
    match target.strip_prefix(former) {
        Some(child) if child.starts_with("::") => Some(format!("{current}{child}")),
        _ if former.starts_with(target) && !current.starts_with(target) => Some(current.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Returns the directives that are added to `filter`.
    fn added(filter: &str) -> String {
        with_moved_modules(filter).strip_suffix(filter).expect("the filter comes last").to_owned()
    }

    #[test]
    fn former_path_selects_the_moved_module_and_its_children() {
        let current = "ottla_server::broker::coordinators::coordinator_runtime";
        for rest in ["", "=debug", "::host=off", "[span]=trace"] {
            let filter = format!("info,ottla_server::broker::coordinator_runtime{rest}");
            assert_eq!(added(&filter), format!("{current}{rest},"));
        }
    }

    #[test]
    fn former_parent_selects_the_children_that_have_left_it() {
        assert_eq!(
            added("ottla_commit_log::listing=off"),
            "ottla_commit_log::dir_shared::checksums=off,ottla_commit_log::log::extra_segments=off,"
        );
    }

    #[test]
    fn former_path_overrides_its_former_parent() {
        assert_eq!(
            added("ottla_commit_log::journal::replay=warn,ottla_commit_log::journal=debug"),
            "ottla_commit_log::log_dir::journal_replay=debug,ottla_commit_log::log_dir::journal_replay=warn,"
        );
    }

    #[test]
    fn filter_without_a_former_path_is_unchanged() {
        for filter in ["", "info", "ottla=debug", "[span]=info", "warn,ottla_server::broker::tiering=debug"] {
            assert_eq!(added(filter), "", "{filter}");
        }
    }

    #[test]
    fn every_current_path_is_a_module_and_no_former_one_is() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let is_module = |path: String| {
            let (name, module) = path.strip_prefix("ottla_").unwrap().split_once("::").unwrap();
            let file = format!("{}/src/{}.rs", name.replace('_', "-"), module.replace("::", "/"));
            ["pure", "engines", "."].iter().any(|layer| crates.join(layer).join(&file).exists())
        };
        for (ancestor, former, current) in MOVED {
            assert!(is_module(format!("{ancestor}::{current}")), "{current}");
            assert!(!is_module(format!("{ancestor}::{former}")), "{former}");
        }
    }
}
