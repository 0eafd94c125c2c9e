//! Splits JVM options into words.

use crate::value::unquoted;

/// Splits a variable that a start script expands. Quotes inside an option are part of its value.
pub fn of_script_variable(options: &str) -> Vec<String> {
    let word = |word: &str| match word.strip_prefix(['"', '\'']) {
        Some(rest) => rest.strip_suffix(&word[..1]).unwrap_or(rest).to_owned(),
        None => word.to_owned(),
    };
    without_outer_quotes(options).split_whitespace().map(word).collect()
}

/// Splits a variable or a line of an argument file that the JVM reads. Quotes group words, and `#` starts a comment.
pub fn of_jvm(options: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    for next in without_outer_quotes(options).chars().chain([' ']) {
        match quote {
            Some(open) if next == open => quote = None,
            None if matches!(next, '"' | '\'') => quote = Some(next),
            None if next == '#' && word.is_empty() => break,
            None if next.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(next),
        }
    }
    // A quote that is never closed must not hide the options after it.
    if quote.is_some() { of_script_variable(options) } else { words }
}

/// Removes the quotes that environment files of Docker and systemd leave around several options.
fn without_outer_quotes(options: &str) -> &str {
    let has_several = |inner: &&str| inner.split_whitespace().skip(1).any(|word| word.starts_with('-'));
    let are_separate = |inner: &&str| inner.contains(&format!(" {}-", &options.trim()[..1]));
    unquoted(options).filter(|inner| has_several(inner) && !are_separate(inner)).unwrap_or(options)
}
