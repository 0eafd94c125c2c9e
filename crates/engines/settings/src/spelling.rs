//! Finds the name that a setting was meant to have.

/// A name of this many letters is recognised with two typing errors, and a shorter one with one.
const LONG_NAME_LETTERS: usize = 12;
/// A longer name gets no [`suggestion`], because comparing two names takes quadratic time.
const SUGGESTED_CHARS_MAX: usize = 255;

/// Returns the letters and digits of a name, in lower case. Names that are equal in this form mean the same.
pub fn fold(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Returns the number of typing errors in `written`, or `None` if it is too far from `right` to be a misspelling.
/// Letter case and punctuation do not count.
pub fn typos(written: &str, right: &str) -> Option<usize> {
    let (written, right) = (fold(written), fold(right));
    let typos_max = if right.len() < LONG_NAME_LETTERS { 1 } else { 2 };
    (written.len().abs_diff(right.len()) <= typos_max)
        .then(|| strsim::osa_distance(&written, &right))
        .filter(|typos| *typos <= typos_max)
}

/// Returns the first of `names` with the fewest [`typos`], and their number.
pub fn nearest<N: AsRef<str>>(written: &str, names: impl IntoIterator<Item = N>) -> Option<(N, usize)> {
    let near = names.into_iter().filter_map(|name| typos(written, name.as_ref()).map(|typos| (name, typos)));
    near.min_by_key(|(_, typos)| *typos)
}

/// Returns the name to offer in a "did you mean", which is never `written` itself. It is more lenient than
/// [`nearest`], because a person decides: a quarter of the characters may differ, but at most three.
pub fn suggestion<N: AsRef<str>>(written: &str, names: impl IntoIterator<Item = N>) -> Option<N> {
    let (lower, length) = (written.to_lowercase(), written.chars().count());
    let edits = |name: &str| {
        let other_length = name.chars().count();
        let edits_max = (length.max(other_length) / 4).min(3);
        (name != written && length.abs_diff(other_length) <= edits_max && length <= SUGGESTED_CHARS_MAX)
            .then(|| strsim::osa_distance(&lower, &name.to_lowercase()))
            .filter(|edits| *edits <= edits_max)
    };
    let near = names.into_iter().filter_map(|name| Some((edits(name.as_ref())?, name)));
    near.min_by(|a, b| (a.0, a.1.as_ref()).cmp(&(b.0, b.1.as_ref()))).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_name_ignores_case_and_punctuation_and_allows_few_typos() {
        let nearest = |written| nearest(written, ["log.dirs", "log.dir", "ssl.client.auth"]);
        assert_eq!(nearest("\u{200b}LOG_dir"), Some(("log.dir", 0)));
        assert_eq!(nearest("ssl.cleint.aut"), Some(("ssl.client.auth", 2)));
        assert_eq!([nearest("log.disk"), nearest("ssl.client.id"), nearest("")], [None; 3]);
    }

    #[test]
    fn suggestion_is_the_closest_other_name_within_a_quarter_of_the_characters() {
        let suggest = |written| suggestion(written, ["t", "orders", "borders", "retention.ms"]);
        assert_eq!(["ordrs", "ORDERS", "odrers"].map(suggest), [Some("orders"); 3]);
        assert_eq!(suggest("retention.msec"), Some("retention.ms"));
        assert_eq!(["t", "u", "offers", ""].map(suggest), [None; 4]);
    }
}
