//! Checks that only `ottla-patterns` uses a library for regular expressions, because no other place bounds the work of
//! compiling a user's expression.

use std::path::Path;

const LIBRARIES: [&str; 4] = ["regex", "regex-automata", "regex-syntax", "fancy-regex"];
/// The manifests that may list one. `admin` parses times with a constant expression.
const ALLOWED: [&str; 3] = ["crates/pure/patterns", "crates/admin", "crates/dev"];

/// Returns a problem if a shipped crate's manifest depends on such a library.
pub fn check(path: &Path, text: &str) -> Option<String> {
    if !path.starts_with("crates")
        || !path.ends_with("Cargo.toml")
        || ALLOWED.iter().any(|it| path.starts_with(it))
    {
        return None;
    }
    let shipped = text.split("\n[").filter(|table| !table.contains("dev-dependencies]")).flat_map(str::lines);
    let library =
        shipped.filter_map(|line| line.split(['.', ' ', '=']).next()).find(|it| LIBRARIES.contains(it))?;
    Some(format!("{}: compile regular expressions with ottla-patterns instead of {library}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_may_use_a_regex_library_outside_the_patterns_crate() {
        let problem = |folder: &str, table| {
            check(&Path::new(folder).join("Cargo.toml"), &format!("\n[{table}]\nregex.workspace = true"))
        };
        assert!(problem("crates/server", "dependencies").is_some());
        assert_eq!(problem("crates/server", "dev-dependencies"), None);
        assert_eq!(problem("crates/pure/patterns", "dependencies"), None);
    }
}
