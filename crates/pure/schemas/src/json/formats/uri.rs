//! URIs (RFC 3986), IRIs (RFC 3987) and URI templates (RFC 6570).

use core::net::Ipv6Addr;

/// The characters that an identifier may have without an escape.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Alphabet {
    Ascii,
    Unicode,
}

/// Checks an identifier that has a scheme.
pub fn is_absolute(text: &str, alphabet: Alphabet) -> bool {
    scheme(text).is_some() && is_reference(text, alphabet)
}

/// Checks an identifier that may be relative.
pub fn is_reference(text: &str, alphabet: Alphabet) -> bool {
    let is_plain = |it| is_unreserved(it) || (alphabet == Alphabet::Unicode && is_international(it));
    let in_path = |it| is_plain(it) || matches!(it, ':' | '@' | '/' | '?');
    let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let mut path = text;
    if let Some(scheme) = scheme(text) {
        let in_scheme = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'+' | b'-' | b'.');
        if !scheme.starts_with(|it: char| it.is_ascii_alphabetic()) || !scheme.bytes().all(in_scheme) {
            return false;
        }
        path = &text[scheme.len() + 1..];
    }
    if let Some(rest) = path.strip_prefix("//") {
        let authority;
        (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if !is_authority(authority, is_plain) {
            return false;
        }
    }
    consists_of(path, in_path)
        && consists_of(query, |it| in_path(it) || (alphabet == Alphabet::Unicode && is_private(it)))
        && consists_of(fragment, in_path)
}

/// Checks a URI template.
pub fn is_template(text: &str) -> bool {
    let is_literal = |text| {
        consists_of(text, |it| {
            (it.is_ascii_graphic() && !matches!(it, '"' | '<' | '>' | '\\' | '^' | '`' | '|' | '}'))
                || is_international(it)
                || is_private(it)
        })
    };
    let mut pieces = text.split('{');
    pieces.next().is_some_and(is_literal)
        && pieces.all(|piece| {
            let Some((expression, literal)) = piece.split_once('}') else { return false };
            let operators = ['+', '#', '.', '/', ';', '?', '&', '=', ',', '!', '@', '|'];
            expression.strip_prefix(operators).unwrap_or(expression).split(',').all(is_variable)
                && is_literal(literal)
        })
}

fn is_variable(text: &str) -> bool {
    let (name, length) = text.split_once(':').unwrap_or((text.strip_suffix('*').unwrap_or(text), "1"));
    let is_part =
        |part: &str| !part.is_empty() && consists_of(part, |it| it.is_ascii_alphanumeric() || it == '_');
    matches!(length.as_bytes(), [b'1'..=b'9', rest @ ..] if rest.len() < 4 && rest.iter().all(u8::is_ascii_digit))
        && name.split('.').all(is_part)
}

/// Returns what precedes a colon in the first segment.
fn scheme(text: &str) -> Option<&str> {
    let end = text.bytes().position(|it| matches!(it, b':' | b'/' | b'?' | b'#'))?;
    text[end..].starts_with(':').then(|| &text[..end])
}

fn is_authority(text: &str, is_plain: impl Fn(char) -> bool) -> bool {
    let (user, address) = text.split_once('@').unwrap_or(("", text));
    let (is_host, port) = match address.strip_prefix('[').and_then(|it| it.split_once(']')) {
        Some((literal, port)) => (is_address_literal(literal), port),
        None => {
            let (host, port) = address.split_at(address.find(':').unwrap_or(address.len()));
            (consists_of(host, &is_plain), port)
        }
    };
    let is_port =
        port.is_empty() || port.strip_prefix(':').is_some_and(|it| it.bytes().all(|it| it.is_ascii_digit()));
    is_host && is_port && consists_of(user, |it| is_plain(it) || it == ':')
}

fn is_address_literal(text: &str) -> bool {
    match text.strip_prefix(['v', 'V']).and_then(|it| it.split_once('.')) {
        Some(("", _) | (_, "")) => false,
        Some((version, address)) => {
            version.bytes().all(|it| it.is_ascii_hexdigit())
                && address.chars().all(|it| is_unreserved(it) || it == ':')
        }
        None => text.parse::<Ipv6Addr>().is_ok(),
    }
}

/// Returns whether a text has only allowed characters and percent escapes.
fn consists_of(text: &str, is_allowed: impl Fn(char) -> bool) -> bool {
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        let mut is_digit = || chars.next().is_some_and(|it| it.is_ascii_hexdigit());
        if !(if char == '%' { is_digit() && is_digit() } else { is_allowed(char) }) {
            return false;
        }
    }
    true
}

/// Returns whether a character is `unreserved` or one of the `sub-delims`, which every component allows.
fn is_unreserved(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '!' | '$' | '&'..='.' | ';' | '=' | '_' | '~')
}

/// Returns whether a character is a `ucschar`.
fn is_international(char: char) -> bool {
    match u32::from(char) {
        0xa0..=0xd7ff | 0xf900..=0xfdcf | 0xfdf0..=0xffef => true,
        code @ (0x1_0000..=0xd_ffff | 0xe_1000..=0xe_ffff) => code & 0xffff < 0xfffe,
        _ => false,
    }
}

fn is_private(char: char) -> bool {
    matches!(u32::from(char), 0xe000..=0xf8ff | 0xf_0000..=0xf_fffd | 0x10_0000..=0x10_fffd)
}
