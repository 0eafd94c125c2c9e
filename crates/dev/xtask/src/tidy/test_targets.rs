//! Checks that `test = false` and `doctest = false` hide no test.
//!
//! A library without unit tests or examples sets them, because cargo would otherwise compile it again to find none.

use std::path::Path;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

/// Returns a problem for each kind of test that a source file has, and that the manifest of its library turns off.
pub fn check(manifest: &str, path: &Path, text: &str) -> Vec<String> {
    let library = manifest.split("\n[").find(|table| table.starts_with("lib]")).unwrap_or_default();
    let is_set = |setting: &str| library.lines().any(|line| line == setting);
    let kinds = [("test = false", has_test(text)), ("doctest = false", has_example(text))];
    let hidden = kinds.into_iter().filter(|(setting, is_present)| *is_present && is_set(setting));
    hidden
        .map(|(setting, _)| {
            format!("{}: its tests never run; remove `{setting}` from Cargo.toml", path.display())
        })
        .collect()
}

fn has_test(text: &str) -> bool {
    text.contains("#[test]") || text.contains("#[tokio::test")
}

fn has_example(text: &str) -> bool {
    let lines = text.lines().map(str::trim_start).map(|line| {
        let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")).unwrap_or_default();
        comment.strip_prefix(' ').unwrap_or(comment)
    });
    let is_rust = |event| match event {
        Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => &*language != "text",
        Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)) => true,
        _ => false,
    };
    text.contains("[doc = include_str!") || Parser::new(&lines.collect::<Vec<_>>().join("\n")).any(is_rust)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_that_the_manifest_turns_off_are_reported() {
        let count = |library: &str, text| {
            check(&format!("[package]\n[lib]\n{library}\n"), Path::new("a.rs"), text).len()
        };
        let (example, diagram, test) =
            ("/// ```\n/// f();\n/// ```", "//! ```text\n//! a\n//! ```", "#[test]");
        assert_eq!([example, diagram, test].map(|text| count("doctest = false", text)), [1, 0, 0]);
        assert_eq!([example, diagram, test].map(|text| count("test = false", text)), [0, 0, 1]);
    }
}
