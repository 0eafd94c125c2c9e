//! Checks that the pure crates use no I/O, clock, threads or randomness, so that scenarios and simulations can be
//! repeated.

use super::modules::Module;

/// Paths that a pure crate must not mention, with everything below them.
const IMPURE_PATHS: &[&str] = &[
    "std::env",
    "std::fs",
    "std::io::stderr",
    "std::io::stdin",
    "std::io::stdout",
    "std::net",
    "std::os",
    "std::process",
    "std::thread",
    "getrandom",
    "rand",
    "rustix",
    "tokio",
];

/// Names that a pure crate must not mention in any path.
const IMPURE_NAMES: &[&str] = &["Instant", "SystemTime", "RandomState", "println", "eprintln"];

/// Returns a problem for each impure path in `modules`.
pub fn check(modules: &[Module]) -> Vec<String> {
    let is_impure = |path: &&Vec<String>| {
        let is_below = |impure: &&str| {
            // A lone identifier is a local name, not a crate.
            path.len() > 1 && impure.split("::").eq(path.iter().take(impure.split("::").count()))
        };
        IMPURE_PATHS.iter().any(is_below) || path.iter().any(|name| IMPURE_NAMES.contains(&name.as_str()))
    };
    let problems = modules.iter().flat_map(|module| {
        let impure = module.paths.iter().filter(is_impure);
        impure.map(|path| format!("{}: a pure crate must not use {}", module.file, path.join("::")))
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::super::modules::parsed;
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        check(&[parsed("m", text)])
    }

    #[test]
    fn code_after_a_test_item_is_checked() {
        let text =
            "#[cfg(test)] mod walk; #[cfg(test)] fn t() { std::fs::read(p); } fn f() { std::fs::write(p); }";
        assert_eq!(problems(text), ["m: a pure crate must not use std::fs::write"]);
        assert!(parsed("m", text).children.is_empty());
    }

    #[test]
    fn grouped_and_renamed_imports_are_found() {
        assert_eq!(
            problems("use std::{fmt, fs::{self as files}};"),
            ["m: a pure crate must not use std::fs"]
        );
        assert_eq!(problems("use std::time::{Duration, Instant as Now};").len(), 1);
        assert_eq!(problems("fn f() { ::tokio::spawn(g()); }").len(), 1);
    }

    #[test]
    fn comments_strings_and_longer_names_do_not_match() {
        let text =
            "// std::fs\n/// tokio::spawn\nfn f(rand: u8) { operand::g(\"Instant::now\"); std::network(); }";
        assert_eq!(problems(text), Vec::<String>::new());
    }
}
