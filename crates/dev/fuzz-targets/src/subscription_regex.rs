//! Compiles the first line of arbitrary text as a regular expression in each dialect, and matches the rest as a name.
//!
//! A quoted name must match exactly itself, and a group around a consumer's expression must not change its result.

use ottla_patterns::{Dialect, Pattern, match_budget};

pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (pattern, name) = text.split_once('\n').unwrap_or((&text, ""));
    let matches = |pattern: &str| Pattern::new(pattern, Dialect::Re2).ok()?.matches_name(name).ok();
    if let Some(is_match) = matches(pattern)
        && let Some(is_match_in_group) = matches(&format!("(?:{pattern})"))
    {
        assert_eq!(is_match_in_group, is_match);
    }
    for dialect in [Dialect::Ecma, Dialect::Java, Dialect::Re2, Dialect::Rust] {
        if let Ok(compiled) = Pattern::new(pattern, dialect)
            && compiled.matches_name(name) == Ok(true)
        {
            assert_ne!(compiled.is_found_in(name, &match_budget(name.len())), Ok(false));
        }
        if dialect != Dialect::Rust && name.len() < 10_000 && !name.contains('\\') {
            let quoted = Pattern::new(&format!(r"\Q{name}\E"), dialect).expect("a quoted name compiles");
            assert_eq!([name, pattern].map(|it| quoted.matches_name(it)), [Ok(true), Ok(name == pattern)]);
        }
    }
}
