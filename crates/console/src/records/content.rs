//! Shows keys, values and headers as JSON, text or hex. The result is a list of tokens, which the template escapes.

use std::fmt::Write;

use askama::Template;
use ottla_admin::units;
use serde::de::IgnoredAny;

use super::excerpt::{Entry, Excerpt};
use super::json::{self, Token};
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;
use crate::ui::url::Url;

/// The most characters in the line that stands for a closed record.
const PREVIEW_CHARS_MAX: usize = 200;
/// JSON is shown as text if indentation and styles would inflate it by more than this factor, and beyond 32 KiB.
const INFLATION_MAX: usize = 8;
/// The bytes of markup that a token needs on average.
const MARKUP_BYTES: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON if the bytes are an object or an array, else text if they are printable, else hex.
    Auto,
    /// JSON if the bytes are any JSON value, else text.
    Json,
    Text,
    Hex,
}

impl Format {
    /// The values of the parameter `format`, with their labels.
    pub const CHOICES: [(&str, &str); 4] =
        [("", "Automatic"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")];

    pub fn from_name(name: &str) -> Self {
        match name {
            "json" => Self::Json,
            "text" => Self::Text,
            "hex" => Self::Hex,
            _ => Self::Auto,
        }
    }
}

/// A key, a value or a header's value.
struct Content {
    /// The format that was applied, or `null`.
    kind: &'static str,
    preview: String,
    tokens: Vec<Token>,
    size: String,
    is_cut: bool,
}

impl Content {
    /// `bytes` is the beginning of a part that has `length` bytes.
    fn new(bytes: Option<&[u8]>, length: usize, format: Format) -> Self {
        let Some(bytes) = bytes else {
            let (tokens, size) = Default::default();
            return Self { kind: "null", preview: "null".into(), tokens, size, is_cut: false };
        };
        let is_cut = bytes.len() < length;
        let text = match std::str::from_utf8(bytes) {
            // The excerpt ends inside a character.
            Err(error) if is_cut && error.error_len().is_none() => {
                std::str::from_utf8(&bytes[..error.valid_up_to()]).ok()
            }
            text => text.ok(),
        };
        let is_json = |text: &&str| {
            (format == Format::Json || (format == Format::Auto && text.trim_start().starts_with(['{', '['])))
                && !is_cut
                && serde_json::from_str::<IgnoredAny>(text).is_ok()
        };
        let is_printable =
            text.is_some_and(|text| !text.contains(|it: char| it.is_control() && !it.is_whitespace()));
        let one_line = |text: &str| text.chars().take(PREVIEW_CHARS_MAX).collect();
        let (kind, preview, tokens) = if let Some(json) = text.filter(is_json)
            && let tokens = json::tokens(json)
            && !is_inflated(&tokens, length)
        {
            ("JSON", one_line(json), tokens)
        } else if format == Format::Hex || (format == Format::Auto && !is_printable) {
            ("hex", hex(&bytes[..bytes.len().min(PREVIEW_CHARS_MAX / 3)]), hex_tokens(bytes))
        } else {
            let text = visible(&text.map_or_else(|| String::from_utf8_lossy(bytes), Into::into));
            ("text", one_line(&text), vec![("", text)])
        };
        Self { kind, preview, tokens, size: units::bytes(length as f64), is_cut }
    }
}

fn is_inflated(tokens: &[Token], length: usize) -> bool {
    let html_bytes: usize = tokens.iter().map(|(_, text)| MARKUP_BYTES + text.len()).sum();
    html_bytes > INFLATION_MAX * length.max(4 << 10)
}

/// Replaces control characters, except tabs and newlines, by their symbols.
fn visible(text: &str) -> String {
    let symbol = |it: char| match it {
        '\t' | '\n' => it,
        '\0'..' ' => char::from_u32(0x2400 + u32::from(it)).unwrap_or(it),
        _ if it.is_control() => char::REPLACEMENT_CHARACTER,
        _ => it,
    };
    text.chars().map(symbol).collect()
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(3 * bytes.len());
    for byte in bytes {
        let _ = write!(text, "{byte:02x} ");
    }
    text
}

fn hex_tokens(bytes: &[u8]) -> Vec<Token> {
    let lines = bytes.chunks(16).enumerate().flat_map(|(number, line)| {
        let ascii: String =
            line.iter().map(|it| if (b' '..=b'~').contains(it) { char::from(*it) } else { '.' }).collect();
        [("dim", format!("{:06x}  ", 16 * number)), ("", format!("{:49}", hex(line))), ("dim", ascii + "\n")]
    });
    lines.collect()
}

/// Returns the HTML of a list. This blocks the thread.
pub fn rows(entries: impl IntoIterator<Item = Entry>, format: Format) -> String {
    let row = |entry| match entry {
        Entry::Record(excerpt) => RecordView::new(&excerpt, format).to_string(),
        Entry::Oversized(batch) => {
            Notice::new(Tone::Warn, "Batch too large").lines([batch.note()]).to_string()
        }
    };
    entries.into_iter().map(row).collect()
}

/// One record: a line that opens to show its key, value and headers.
#[derive(Template)]
#[template(path = "record.html")]
pub struct RecordView {
    time: String,
    partition: i32,
    offset: i64,
    key: Content,
    value: Content,
    headers: Vec<(String, Content)>,
    lacks_headers: bool,
    href: String,
    download: String,
    /// Whether the record has a page to itself.
    is_alone: bool,
}

impl RecordView {
    pub fn new(excerpt: &Excerpt, format: Format) -> Self {
        let record = &excerpt.record;
        let url = Url::topic(&record.topic, "/record")
            .with("partition", record.partition)
            .with("at", record.offset);
        let headers = record.headers.iter().map(|(name, value)| {
            let value = Content::new(value.as_deref(), value.as_ref().map_or(0, |value| value.len()), format);
            (visible(&String::from_utf8_lossy(name)), value)
        });
        Self {
            time: units::time(record.timestamp.0),
            partition: record.partition,
            offset: record.offset.0,
            key: Content::new(record.key.as_deref(), excerpt.key_bytes, format),
            value: Content::new(record.value.as_deref(), excerpt.value_bytes, format),
            headers: headers.collect(),
            lacks_headers: excerpt.lacks_headers,
            download: url.clone().with("download", "value").into(),
            href: url.into(),
            is_alone: false,
        }
    }

    pub fn alone(self) -> Self {
        Self { is_alone: true, ..self }
    }

    fn parts(&self) -> [(&'static str, &Content); 2] {
        [("Key", &self.key), ("Value", &self.value)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8], length: usize, format: Format) -> (&'static str, String) {
        let content = Content::new(Some(bytes), length, format);
        (content.kind, content.tokens.into_iter().map(|(_, text)| text).collect())
    }

    #[test]
    fn json_is_indented_without_changing_numbers_or_repeated_names() {
        let json = r#" {"a":[12345678901234567890.10,{ }],"a" : "\\\"},é"} "#.as_bytes();
        let expected =
            "{\n  \"a\": [\n    12345678901234567890.10,\n    {}\n  ],\n  \"a\": \"\\\\\\\"},é\"\n}";
        assert_eq!(shown(json, json.len(), Format::Auto), ("JSON", expected.to_owned()));
        let deep = "[".repeat(8000) + &"]".repeat(8000);
        assert_eq!(shown(deep.as_bytes(), deep.len(), Format::Auto), ("text", deep));
    }

    #[test]
    fn format_follows_the_content_unless_it_is_chosen() {
        assert_eq!(shown(b"{no json", 8, Format::Auto), ("text", "{no json".into()));
        assert_eq!(shown(b"12", 2, Format::Auto).0, "text");
        assert_eq!(shown(b"12", 2, Format::Json), ("JSON", "12".into()));
        assert_eq!(shown(b"a\0\xff", 3, Format::Text), ("text", "a\u{2400}\u{fffd}".into()));
        assert_eq!(shown(b"a\0", 2, Format::Auto), ("hex", format!("000000  {:49}a.\n", "61 00")));
        assert_eq!(shown(&"aé".as_bytes()[..2], 3, Format::Auto), ("text", "a".into()));
    }
}
