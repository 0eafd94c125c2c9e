//! Distinguished names as Java's `X500Principal.getName()` prints them, and as Java compares them. ACLs and mapping
//! rules match the printed text.

use crate::ber::{self, Element, Malformed, Reader};

const COMMON_NAME: &str = "2.5.4.3";
const MAIL_ADDRESS: &str = "1.2.840.113549.1.9.1";
const UTF8_STRING: u8 = 0x0c;

/// The attribute types that RFC 2253 gives a keyword. Any other is written as its OID, with the value in hex.
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// An attribute's OID and value.
type Attribute<'a> = (String, Element<'a>);

/// Formats an encoded Name as in RFC 2253: the last part first, without spaces.
pub fn format(name: &[u8]) -> Result<String, Malformed> {
    let format_part =
        |part: &Vec<Attribute<'_>>| part.iter().map(format_attribute).collect::<Vec<_>>().join("+");
    Ok(parts(name)?.iter().rev().map(format_part).collect::<Vec<_>>().join(","))
}

/// Returns the most specific common name of an encoded Name.
pub fn common_name(name: &[u8]) -> Option<String> {
    let (_, value) = parts(name).ok()?.into_iter().rev().flatten().find(|(oid, _)| oid == COMMON_NAME)?;
    text(value)
}

/// Returns the values of the emailAddress attributes of an encoded Name.
pub fn mail_addresses(name: &[u8]) -> Result<impl Iterator<Item = &[u8]>, Malformed> {
    Ok(parts(name)?
        .into_iter()
        .flatten()
        .filter(|(oid, _)| oid == MAIL_ADDRESS)
        .map(|(_, value)| value.content))
}

/// Returns a SEQUENCE that is the same for encoded Names that differ only in string types, letter case and spacing.
/// A malformed name equals only itself.
pub fn canonical(name: &[u8]) -> Vec<u8> {
    ber::encode(ber::SEQUENCE, &[canonical_parts(name).as_deref().unwrap_or(name)])
}

/// Returns whether an encoded Name starts with all parts of `base`.
pub fn is_within(name: &[u8], base: &[u8]) -> Result<bool, Malformed> {
    Ok(canonical_parts(name)?.starts_with(&canonical_parts(base)?))
}

/// Returns one SET for each part of a name.
fn canonical_parts(name: &[u8]) -> Result<Vec<u8>, Malformed> {
    let attribute = |(oid, value): &Attribute<'_>| {
        let folded = text(*value).map(|text| {
            let words: Vec<_> = text.split_ascii_whitespace().collect();
            ber::encode(UTF8_STRING, &[words.join(" ").to_lowercase().as_bytes()])
        });
        [&ber::encode(UTF8_STRING, &[oid.as_bytes()]), folded.as_deref().unwrap_or(value.encoded)].concat()
    };
    let part = |part: &Vec<Attribute<'_>>| {
        let mut attributes: Vec<_> = part.iter().map(attribute).collect();
        attributes.sort();
        ber::encode(ber::SET, &[&attributes.concat()])
    };
    Ok(parts(name)?.iter().flat_map(part).collect())
}

fn parts(name: &[u8]) -> Result<Vec<Vec<Attribute<'_>>>, Malformed> {
    let mut name = Reader::of_sequence(name)?;
    let mut parts = Vec::new();
    while !name.is_empty() {
        let mut set = name.enter(ber::SET)?;
        let mut part = Vec::new();
        while part.is_empty() || !set.is_empty() {
            let mut attribute = set.enter(ber::SEQUENCE)?;
            part.push((attribute.oid()?, attribute.any()?));
            attribute.finish()?;
        }
        parts.push(part);
    }
    Ok(parts)
}

fn format_attribute((oid, value): &Attribute<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| known == oid).map(|&(_, keyword)| keyword);
    match (keyword, text(*value)) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escape(&text)),
        _ => {
            let hex: Vec<_> = value.encoded.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{}", keyword.unwrap_or(oid), hex.concat())
        }
    }
}

/// Decodes a value of one of the string types that Java prints as text.
fn text(value: Element<'_>) -> Option<String> {
    match value.tag {
        UTF8_STRING => Some(String::from_utf8_lossy(value.content).into_owned()),
        // PrintableString, TeletexString, IA5String, GeneralString
        0x13 | 0x14 | 0x16 | 0x1b => Some(value.content.iter().copied().map(char::from).collect()),
        // BMPString
        0x1e => Some(utf16(value.content)),
        _ => None,
    }
}

/// Decodes UTF-16BE. Invalid parts become U+FFFD.
pub fn utf16(bytes: &[u8]) -> String {
    let unit = |pair: &[u8]| pair.try_into().map_or(0xfffd, u16::from_be_bytes);
    String::from_utf16_lossy(&bytes.chunks(2).map(unit).collect::<Vec<_>>())
}

fn escape(text: &str) -> String {
    const PADDING: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(PADDING).len()..text.trim_end_matches(PADDING).len();
    let mut escaped = String::with_capacity(text.len());
    for (index, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}
