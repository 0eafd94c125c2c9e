//! Makes the text of other users readable. The templates escape it.

/// Returns the symbol of a control character, and any other character unchanged.
pub fn symbol(character: char) -> char {
    match character {
        '\0'..' ' => char::from_u32(0x2400 + u32::from(character)).unwrap_or(character),
        _ if character.is_control() => char::REPLACEMENT_CHARACTER,
        _ => character,
    }
}

/// Returns at most `chars_max` characters, without those that break the line or reorder the text after them.
pub fn line(text: &str, chars_max: usize) -> String {
    let visible = |character| match character {
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => char::REPLACEMENT_CHARACTER,
        _ => symbol(character),
    };
    let mut characters = text.chars();
    let mut line: String = characters.by_ref().take(chars_max).map(visible).collect();
    line.extend(characters.next().map(|_| '…'));
    line
}
