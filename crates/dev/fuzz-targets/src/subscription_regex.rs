//! Compiles the first line of arbitrary text as a consumer's regular expression, and matches the rest as a topic name.
//!
//! A quoted name must match exactly itself, and a group around an expression must not change its result.

use ottla_coordinator::group::compile_regex;

pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (pattern, name) = text.split_once('\n').unwrap_or((&text, ""));
    let matches = |pattern: &str, name: &str| Some(compile_regex(pattern).ok()?.is_match(name.as_bytes()));
    if let Some(is_match) = matches(pattern, name)
        && let Some(is_match_in_group) = matches(&format!("(?:{pattern})"), name)
    {
        assert_eq!(is_match_in_group, is_match);
    }
    if name.is_ascii() && pattern.is_ascii() && !name.contains('\\') {
        let quoted = compile_regex(&format!(r"\Q{name}\E")).expect("a quoted name compiles");
        assert_eq!([name, pattern].map(|it| quoted.is_match(it.as_bytes())), [true, name == pattern]);
    }
}
