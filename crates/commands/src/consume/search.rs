//! The options of `ottla consume` that select records, and fields of their values.

use std::io::Write;

use anyhow::{Context, Result};
use ottla_admin::decode::{Decoded, RecordDecoder, Source};
use ottla_admin::envelope::Line;
use ottla_admin::filter::{Condition, Document, HeaderCondition, Path, RecordFilter};
use ottla_client::RecordRef;
use ottla_schemas::Part;
use serde_json::Value;

use crate::{escape, registry_option};

#[derive(clap::Args)]
#[command(next_help_heading = "Finding records")]
pub struct SearchOptions {
    /// Only records with exactly this key
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    key: Option<String>,
    /// Only records with exactly this header; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<HeaderCondition>,
    /// Only records whose value contains this text; may be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    contains: Vec<String>,
    /// Only records whose value is JSON, or is decoded by a schema, and has a field that compares like this:
    /// 'status=FAILED', 'order.total>=5'. The operators are = != < <= > >=; may be repeated
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<Condition>,
    /// Print these fields of each value, separated by tabs, such as id,order.total. JSON gains the object `fields`
    #[arg(long, value_name = "PATHS", value_delimiter = ',', conflicts_with = "format")]
    pub fields: Vec<Path>,
}

impl SearchOptions {
    pub fn filter(&self) -> RecordFilter {
        RecordFilter {
            keys: self.key.iter().map(|key| key.as_bytes().to_vec()).collect(),
            headers: self.headers.clone(),
            texts: self.contains.iter().map(|text| text.as_str().into()).collect(),
            conditions: self.conditions.clone(),
        }
    }

    /// Returns whether keys and values are to be decoded by their schemas, even if they are printed as they are.
    pub fn reads_content(&self) -> bool {
        self.filter().reads_content() || !self.fields.is_empty()
    }
}

/// Applies the [`SearchOptions`] to records.
pub struct Search {
    filter: RecordFilter,
    fields: Vec<Path>,
    decoder: Decoder,
}

impl Search {
    /// `no_registry` is the reason why `parts` has no registry.
    pub fn new(options: &SearchOptions, parts: RecordDecoder, no_registry: Option<String>) -> Self {
        let decoder = Decoder { parts, no_registry, has_remarked: false };
        Self { filter: options.filter(), fields: options.fields.clone(), decoder }
    }

    pub fn matches(&mut self, record: &RecordRef<'_>) -> Result<bool> {
        self.filter.matches(record, |part| self.decoder.decode(record, part))
    }

    fn document<'a>(&mut self, record: &RecordRef<'a>) -> Result<Option<Document<'a>>> {
        Ok(Document::of_value(&Source::from(record), &self.decoder.decode(record, Part::Value)?))
    }

    /// Writes the fields as one line. `missing` stands for a field that the value does not have.
    pub fn write_columns(
        &mut self,
        record: &RecordRef<'_>,
        missing: &str,
        out: &mut impl Write,
    ) -> Result<()> {
        let document = self.document(record)?;
        for (at, path) in self.fields.iter().enumerate() {
            let text = document.as_ref().and_then(|it| it.get(path)).map(|field| field.text());
            let text = text.as_deref().map_or(missing.into(), escape::line);
            write!(out, "{}{text}", if at == 0 { "" } else { "\t" })?;
        }
        Ok(writeln!(out)?)
    }

    /// Writes the JSON `line` of a record, with the object `fields` if any are selected.
    pub fn write_json(&mut self, record: &RecordRef<'_>, mut line: Line, out: &mut impl Write) -> Result<()> {
        if self.fields.is_empty() {
            return Ok(ottla_admin::envelope::write_object(&line, out)?);
        }
        // The line of an internal topic has all fields of its value under this name.
        line.fields.shift_remove("fields");
        // The fields are appended as text, because a `Value` would round their numbers.
        let (document, mut head) = (self.document(record)?, serde_json::to_string(&line)?);
        head.pop();
        write!(out, "{head},\"fields\":{{")?;
        for (at, path) in self.fields.iter().enumerate().filter(|(at, it)| !self.fields[..*at].contains(it)) {
            let json = document.as_ref().and_then(|it| it.get(path)).map_or("null".into(), |it| it.json());
            write!(out, "{}{}:{json}", if at == 0 { "" } else { "," }, Value::from(path.as_str()))?;
        }
        Ok(writeln!(out, "}}}}")?)
    }
}

/// Decodes for a search, and reports the first part that is searched as bytes although it is encoded.
struct Decoder {
    parts: RecordDecoder,
    no_registry: Option<String>,
    has_remarked: bool,
}

impl Decoder {
    fn decode(&mut self, record: &RecordRef<'_>, part: Part) -> Result<Decoded> {
        let (source, name) = (Source::from(record), part.name());
        let place = || format!("{} at offset {}", record.topic_partition(), record.offset());
        let decoded = self.parts.decode_part(&source, part).with_context(|| format!("decode {}", place()))?;
        match &decoded {
            _ if self.has_remarked => return Ok(decoded),
            Decoded::Failed(reason) => warning!(
                "records that cannot be decoded are searched as they are, first {}: {name}: {}",
                place(),
                escape::line(reason)
            ),
            // Many integer keys begin like a schema id.
            Decoded::Raw if part == Part::Value && source.schemas()[1].is_some() => {
                let Some(why) = &self.no_registry else { return Ok(decoded) };
                registry_option::note_missing(&place(), why);
            }
            _ => return Ok(decoded),
        }
        self.has_remarked = true;
        Ok(decoded)
    }
}
