//! Recognises shell syntax in values that no shell has read, as in an environment file or a properties file.

const QUOTES: [char; 2] = ['"', '\''];

/// Returns the text inside the single or double quotes around a whole value, or `None` if there are none.
pub fn unquoted(value: &str) -> Option<&str> {
    QUOTES.into_iter().find_map(|quote| value.trim().strip_prefix(quote)?.strip_suffix(quote))
}

/// Returns a path, or a list of paths, without a comment after it. A `#` inside quotes or a word starts no comment.
pub fn without_comment(value: &str) -> &str {
    let value = value.trim();
    let quote = value.chars().next().filter(|first| QUOTES.contains(first));
    let starts_comment = |before: &&str| {
        before.chars().next_back().is_none_or(char::is_whitespace)
            && quote.is_none_or(|quote| before.matches(quote).count().is_multiple_of(2))
    };
    value.match_indices('#').map(|(at, _)| &value[..at]).find(starts_comment).unwrap_or(value).trim_end()
}

/// Returns the directory that `path` means, without quotes at its ends.
///
/// # Errors
/// Returns the reason if the path is empty, or has a part that a shell or a config provider should have replaced.
pub fn directory(path: &str) -> Result<&str, &'static str> {
    match path.trim().trim_matches(QUOTES).trim() {
        "" => Err("the path is empty"),
        path if path.starts_with(['~', '$']) || path.contains("${") || path.contains("$(") => {
            Err("nothing has replaced the ~ or the $ reference in the path; write the full path")
        }
        path => Ok(path),
    }
}

/// Returns whether a value turns its setting off, so that the setting asks for no protection.
pub fn is_off(value: &str) -> bool {
    let value = unquoted(value).unwrap_or(value).trim();
    ["", "false", "no", "none", "off"].iter().any(|off| value.eq_ignore_ascii_case(off))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_loses_its_quotes_and_comment_and_keeps_other_hashes() {
        for (written, meant) in [
            ("'data'\r", "data"),
            ("\"data\"\t# the \"volume\"", "data"),
            ("\"disk #1\" # first", "disk #1"),
            ("o'neil/a#b #c", "o'neil/a#b"),
        ] {
            assert_eq!(directory(without_comment(written)), Ok(meant));
        }
        for written in ["~/data", "$HOME/data", "/a/${env:B}", "''", "# none"] {
            assert!(directory(without_comment(written)).is_err(), "{written}");
        }
    }
}
