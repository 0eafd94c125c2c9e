//! Shows keys, values and headers as JSON, text, integers or hex. The result is a list of tokens, which the template
//! escapes.

use std::fmt::Write;
use std::time::Instant;

use askama::Template;
use ottla_admin::decode::{self, Decoded, PARTS};
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_schemas::{Part, SchemaKey};
use serde::de::IgnoredAny;

use super::columns;
use super::excerpt::{Entry, Excerpt};
use super::view::{Format, View, integer};
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::json::{self, Token};
use crate::ui::url::Url;

/// The most characters in the line that stands for a closed record.
const PREVIEW_CHARS_MAX: usize = 200;
/// JSON is shown as text if indentation and styles would inflate it by more than this factor, and beyond 32 KiB.
const INFLATION_MAX: usize = 8;
/// The bytes of markup that a token needs on average.
const MARKUP_BYTES: usize = 14;

/// A key, a value or a header's value.
#[derive(Default)]
pub struct Content {
    /// The format that was applied, or `null`.
    pub kind: &'static str,
    /// The kind, or what the content was decoded from.
    label: &'static str,
    /// The schema that it names.
    schema: Option<Cell>,
    /// The reason why it is not decoded.
    problem: String,
    preview: String,
    /// The formatted text, in pieces with their styles.
    pub tokens: Vec<Token>,
    size: String,
    is_cut: bool,
}

impl Content {
    /// `bytes` is the beginning of a part that has `length` bytes.
    pub fn new(bytes: Option<&[u8]>, length: usize, format: Format) -> Self {
        let Some(bytes) = bytes else {
            return Self { kind: "null", label: "null", preview: "null".into(), ..Self::default() };
        };
        let is_cut = bytes.len() < length;
        let format = match integer(bytes) {
            _ if format != Format::Integer => format,
            Some((label, number)) if !is_cut => {
                let (preview, size) = (number.to_string(), units::bytes(length as f64));
                let tokens = vec![("literal", preview.clone()), ("dim", format!("  {}", hex(bytes)))];
                return Self { kind: "integer", label, preview, tokens, size, ..Self::default() };
            }
            _ => Format::Auto,
        };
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
        Self {
            kind,
            label: kind,
            preview,
            tokens,
            size: units::bytes(length as f64),
            is_cut,
            ..Self::default()
        }
    }

    /// Returns the key or the value of a record, in its decoded form if it has one.
    fn of_part(excerpt: &Excerpt, at: usize, decoded: Decoded, view: &View) -> Self {
        let (source, length) = (excerpt.source(), [excerpt.key_bytes, excerpt.value_bytes][at]);
        let (bytes, key) = (source.parts[at], source.schemas()[at]);
        let mut content = match &decoded {
            Decoded::Json(value, format) => {
                let json = value.text();
                let shown = &json.as_bytes()[..json.len().min(excerpt.part_bytes_max)];
                let label = match format {
                    Some(ottla_schemas::Format::Avro) => "Avro",
                    Some(ottla_schemas::Format::Protobuf) => "Protobuf",
                    Some(ottla_schemas::Format::Json) => "JSON",
                    None => "decoded",
                };
                let size = bytes.map_or(String::new(), |_| units::bytes(length as f64));
                Self { label, size, ..Self::new(Some(shown), json.len(), Format::Json) }
            }
            _ => Self::new(bytes.map(|it| &it[..it.len().min(excerpt.part_bytes_max)]), length, view.format),
        };
        if content.kind == "hex" && view.format == Format::Auto {
            match bytes.and_then(integer) {
                Some(_) if PARTS[at] == Part::Key => content = Self::new(bytes, length, Format::Integer),
                _ => content
                    .preview
                    .insert_str(0, &key.map_or(String::new(), |key| format!("schema {key} · "))),
            }
        }
        // Many integers begin like a schema id.
        if content.kind == "integer" && matches!(decoded, Decoded::Failed(_)) {
            return content;
        }
        let link = |key: SchemaKey| {
            let url = Url::new("/schema/id")
                .with("id", key)
                .with("subject", decode::subject(source.topic, PARTS[at]));
            if view.has_registry {
                Cell::link(format!("schema {key}"), url)
            } else {
                Cell::text(format!("schema {key}"))
            }
        };
        let problem = if let Decoded::Failed(reason) = decoded { visible(&reason) } else { String::new() };
        Self { schema: key.map(link), problem, ..content }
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
        _ => crate::ui::text::symbol(it),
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
pub fn rows(entries: impl IntoIterator<Item = Entry>, view: &View) -> String {
    let start = Instant::now();
    let row = |entry| match entry {
        Entry::Record(excerpt) => RecordView::new(&excerpt, view, start).to_string(),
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
    /// The due time, if it is in the future.
    due: Option<String>,
    partition: i32,
    offset: i64,
    key: Content,
    value: Content,
    /// The path, the style and the text of each chosen field.
    fields: Vec<(String, &'static str, String)>,
    headers: Vec<(String, Content)>,
    lacks_headers: bool,
    href: String,
    download: String,
    /// The URL of the Produce form, prefilled with this record. It is `None` if the console is read-only.
    produce_again: Option<String>,
    /// Whether the record has a page to itself.
    is_alone: bool,
}

impl RecordView {
    /// Decodes a record for a list or page that was begun at `start`. This blocks the thread.
    pub fn new(excerpt: &Excerpt, view: &View, start: Instant) -> Self {
        let (record, format, [key, value]) = (&excerpt.record, view.format, view.decode(excerpt, start));
        let url_of = |page| {
            Url::topic(&record.topic, page).with("partition", record.partition).with("at", record.offset)
        };
        let url = url_of("/record");
        let headers = record.headers.iter().map(|(name, value)| {
            let value = Content::new(value.as_deref(), value.as_ref().map_or(0, |value| value.len()), format);
            (visible(&String::from_utf8_lossy(name)), value)
        });
        let fields = match &value {
            Decoded::Json(..) => columns::read(&view.columns, &excerpt.source(), &value),
            Decoded::Raw | Decoded::Failed(_) => excerpt.fields.clone(),
        };
        let missing = if matches!(value, Decoded::Failed(_)) { "not decoded" } else { "–" };
        let fields = view.columns.iter().zip(fields).map(|(path, text)| match text {
            Some(text) => (path.as_str().to_owned(), "code", text),
            None => (path.as_str().to_owned(), "muted", missing.to_owned()),
        });
        Self {
            fields: fields.collect(),
            time: units::time(record.timestamp.0),
            due: view
                .timing
                .due(record.timestamp)
                .filter(|due| due.0 > Timestamp::now().0)
                .map(|due| Timestamp(due.0).to_seconds().replace('T', " ").replace('Z', "")),
            partition: record.partition,
            offset: record.offset.0,
            key: Content::of_part(excerpt, 0, key, view),
            value: Content::of_part(excerpt, 1, value, view),
            headers: headers.collect(),
            lacks_headers: excerpt.lacks_headers,
            download: url.clone().with("download", "value").into(),
            produce_again: view.can_produce.then(|| url_of("/produce").into()),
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
