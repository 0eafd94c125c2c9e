//! Decodes text files as editors, spreadsheets and Windows tools save them.
//!
//! A byte order mark selects UTF-8 or UTF-16 and is not part of the text. Line endings are left as they are.

/// The UTF-8 encoding of the byte order mark.
pub const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Decodes a file as its byte order mark says. Without one it is UTF-8, or ISO 8859-1 if it is not valid UTF-8.
pub fn decode(bytes: &[u8]) -> String {
    utf16(bytes).unwrap_or_else(|| {
        let bytes = bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes);
        str::from_utf8(bytes).map_or_else(|_| latin1(bytes), str::to_owned)
    })
}

/// Decodes a file as its byte order mark says. Without one it is ISO 8859-1, as for Java's `Properties.load`.
pub fn decode_as_java(bytes: &[u8]) -> String {
    if bytes.starts_with(UTF8_MARK) {
        return decode(bytes);
    }
    // Concatenating files leaves a mark at the start of a later line.
    utf16(bytes).unwrap_or_else(|| latin1(bytes).replace("\n\u{ef}\u{bb}\u{bf}", "\n"))
}

/// Returns what `text` means in UTF-8, if it is non-ASCII UTF-8 that was decoded as ISO 8859-1.
pub fn reread_as_utf8(text: &str) -> Option<String> {
    let bytes: Vec<u8> = text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|utf8| utf8 != text)
}

/// Returns whether `bytes` start with a UTF-16 byte order mark.
pub fn has_utf16_mark(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Decodes UTF-16, which is recognised by its mark or by the zero byte of an initial ASCII character. Invalid sequences
/// become U+FFFD.
fn utf16(bytes: &[u8]) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (pairs, rest) = bytes[if has_utf16_mark(bytes) { 2 } else { 0 }..].as_chunks();
    let mut text = String::from_utf16_lossy(&pairs.iter().copied().map(unit).collect::<Vec<_>>());
    if !rest.is_empty() {
        text.push(char::REPLACEMENT_CHARACTER);
    }
    Some(text)
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_dropped() {
        let text = "a=ü😀\r\n";
        let marked = format!("\u{feff}{text}");
        let wide = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        for bytes in [
            marked.clone().into_bytes(),
            wide(&marked, u16::to_le_bytes),
            wide(&marked, u16::to_be_bytes),
            wide(text, u16::to_le_bytes),
            wide(text, u16::to_be_bytes),
        ] {
            assert_eq!((decode(&bytes), decode_as_java(&bytes)), (text.into(), text.into()), "{bytes:x?}");
        }
        assert_eq!(decode(b"\xff\xfea\0b"), "a\u{fffd}");
        assert_eq!(decode(b"\xef\xbb\xbfcaf\xe9"), "café");
        assert_eq!(decode(b""), "");
    }

    #[test]
    fn unmarked_utf8_is_iso_8859_1_only_to_java() {
        assert_eq!(decode("zürich".as_bytes()), "zürich");
        assert_eq!(decode_as_java("zürich".as_bytes()), "zÃ¼rich");
        assert_eq!((decode(b"z\xfcrich"), decode_as_java(b"z\xfcrich")), ("zürich".into(), "zürich".into()));
        assert_eq!(decode_as_java("a=1\n\u{feff}b=2".as_bytes()), "a=1\nb=2");
        assert_eq!(reread_as_utf8("zÃ¼rich").as_deref(), Some("zürich"));
        for text in ["zurich", "zürich", "東京"] {
            assert_eq!(reread_as_utf8(text), None, "{text}");
        }
    }
}
