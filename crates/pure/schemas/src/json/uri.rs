//! Takes references apart and joins them. They need not be valid URIs, because Confluent's registry accepts any `$id`.

use std::borrow::Cow;

use ottla_budget::{Budget, OverBudget};

/// The longest URI that is joined. A longer `$id` identifies nothing.
const URI_BYTES_MAX: usize = 1024;

/// Splits a reference into its URI and its fragment.
pub fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

/// Resolves a URI against a base, as in RFC 3986, section 5.2. It charges enough to look the result up too.
pub fn join(base: &str, uri: &str, budget: &Budget) -> Result<Option<String>, OverBudget> {
    if uri.len() > 2 * URI_BYTES_MAX {
        return Ok(None);
    }
    budget.spend(30 + (base.len() + uri.len()) as u64 * 3 / 4)?;
    Ok(Some(joined(base, uri)).filter(|it| it.len() <= URI_BYTES_MAX))
}

fn joined(base: &str, uri: &str) -> String {
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    } else if let (true, Some((scheme, _))) = (uri.starts_with("//"), base.split_once(':')) {
        return format!("{scheme}:{uri}");
    }
    let host = base.find("://").map_or(0, |at| at + 3);
    let (origin, path) = base.split_at(base[host..].find('/').map_or(base.len(), |at| host + at));
    let directory = if uri.starts_with('/') { "" } else { path.rsplit_once('/').map_or("", |it| it.0) };
    let mut segments = vec![origin];
    for segment in directory.split('/').skip(1).chain(uri.trim_start_matches('/').split('/')) {
        match segment {
            "." => {}
            ".." => segments.truncate((segments.len() - 1).max(1)),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

/// Decodes the escapes of a fragment. A percent sign without two digits stands for itself.
pub fn percent_decoded(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    let (mut pieces, mut bytes) = (text.split('%'), Vec::with_capacity(text.len()));
    bytes.extend_from_slice(pieces.next().unwrap_or_default().as_bytes());
    for piece in pieces {
        // `from_str_radix` accepts a sign.
        let digits = piece.get(..2).filter(|digits| !digits.starts_with('+'));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend_from_slice(&piece.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    Cow::Owned(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::percent_decoded;

    #[test]
    fn only_two_hexadecimal_digits_make_an_escape() {
        assert_eq!(percent_decoded("a%2Fb%+1%2"), "a/b%+1%2");
    }
}
