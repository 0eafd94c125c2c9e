//! How `ottla consume` prints a record: by a template, as columns, as JSON, or decoded.

use std::io::Write;

use anyhow::{Context, Result};
use ottla_admin::decode::{Decoded, Number, PARTS, RecordDecoder, Source, UNDECODABLE};
use ottla_admin::envelope::{self, Line};
use ottla_admin::filter::Document;
use ottla_admin::internal_records::InternalTopic;
use ottla_client::{ClientConfig, RecordRef};
use ottla_schemas::Part;

use super::Args;
use super::format::Template;
use super::search::Search;
use crate::escape;
use crate::print::labelled;
use crate::registry_option::{Found, note_missing};
use crate::table::Format;

/// Returns the parser of `--key-as` and `--value-as`.
pub fn number() -> impl clap::builder::TypedValueParser<Value = Number> {
    use clap::builder::{PossibleValuesParser, TypedValueParser};
    PossibleValuesParser::new(Number::ALL.map(|(name, _)| name)).try_map(|word| {
        Number::ALL
            .into_iter()
            .find(|(name, _)| *name == word)
            .map(|(_, number)| number)
            .ok_or("unknown type")
    })
}

pub struct Layout {
    pub search: Search,
    style: Style,
    decoder: RecordDecoder,
    /// With `--pretty`, decodes the values to indent.
    pretty: Option<RecordDecoder>,
    null: String,
    /// Why there is no registry to decode with, until that has been reported.
    no_registry: Option<String>,
    /// Whether a record that cannot be decoded has been reported.
    has_warned: bool,
}

enum Style {
    Template(Template),
    Columns,
    Json,
    Decoded,
}

impl Style {
    fn of(args: &Args, internal: usize) -> Self {
        match (args.connection.output, &args.format) {
            (Format::Table, None) if args.pretty && args.key_as.is_some() => {
                Self::Template(Template::with_key())
            }
            (Format::Table, None) if args.pretty => Self::Template(Template::default()),
            _ if args.decode => Self::Decoded,
            (Format::Json, _) if args.key_as.or(args.value_as).is_some() => Self::Decoded,
            (Format::Json, _) => Self::Json,
            (Format::Table, _) if !args.search.fields.is_empty() => Self::Columns,
            (Format::Table, Some(template)) => {
                template.advice().into_iter().for_each(|advice| labelled("hint", advice));
                Self::Template(template.clone())
            }
            (Format::Table, None) if args.key_as.is_some() => Self::Template(Template::with_key()),
            (format, None)
                if internal == args.topics.len() && format.is_for_person() && args.to.is_none() =>
            {
                Self::Decoded
            }
            (Format::Table, None) => {
                if internal > 0 {
                    note!("the records of internal topics are binary; --decode prints their fields");
                }
                Self::Template(Template::default())
            }
        }
    }
}

impl Layout {
    pub fn of(args: &Args, config: &ClientConfig) -> Result<Self> {
        let internal = args.topics.iter().filter(|it| InternalTopic::named(&it.topic).is_some()).count();
        let prints_decoded = args.decode || args.pretty;
        let (registry, no_registry) = match () {
            () if internal == args.topics.len() => (None, None),
            () if prints_decoded || args.search.reads_content() => match args.registry.find(config)? {
                Found::Registry(client) => (Some(client), None),
                Found::Missing(why) => (None, Some(why)),
            },
            () => (None, None),
        };
        let mut searching = RecordDecoder::new(registry);
        let mut decoder = if args.decode { searching.clone() } else { RecordDecoder::new(None) };
        decoder.numbers = [args.key_as, args.value_as];
        searching.numbers = decoder.numbers;
        Ok(Self {
            pretty: args.pretty.then(|| searching.clone()),
            search: Search::new(&args.search, searching, no_registry.clone()),
            style: Style::of(args, internal),
            decoder,
            null: args.null.clone(),
            no_registry: no_registry.filter(|_| prints_decoded),
            has_warned: false,
        })
    }

    /// Writes a record. One that cannot be decoded is written as it is.
    pub fn write(&mut self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        let place = || format!("{} at offset {}", record.topic_partition(), record.offset());
        let (mut reason, mut document) = (None, None);
        // Many integer keys begin like a schema id.
        if let Some(why) = self.no_registry.take_if(|_| Source::from(record).schemas()[1].is_some()) {
            note_missing(&place(), &why);
        }
        if let Some(decoder) = &self.pretty {
            let source = Source::from(record);
            let value =
                decoder.decode_part(&source, Part::Value).with_context(|| format!("decode {}", place()))?;
            if let Decoded::Failed(cause) = &value {
                reason = Some(format!("value: {cause}"));
            }
            document = Document::of_value(&source, &value);
        }
        match &self.style {
            Style::Template(template) if self.decoder.numbers == [None; 2] => {
                let indented = document.map(|it| it.whole().indented());
                template.write(record, [None, indented.as_deref()], &self.null, out)?;
            }
            Style::Template(template) => {
                let mut texts = [None, document.map(|it| it.whole().indented())];
                for (at, decoded) in self.decoder.decode(&Source::from(record))?.into_iter().enumerate() {
                    match decoded {
                        Decoded::Json(..) if texts[at].is_some() => {}
                        Decoded::Json(it, _) => {
                            texts[at] = Some(it.json().as_str().unwrap_or(it.text().into()).into_owned())
                        }
                        Decoded::Failed(cause) => reason = Some(format!("{}: {cause}", PARTS[at].name())),
                        Decoded::Raw => {}
                    }
                }
                template.write(record, texts.each_ref().map(Option::as_deref), &self.null, out)?;
            }
            Style::Columns => self.search.write_columns(record, &self.null, out)?,
            Style::Json => {
                self.write_line(record, envelope::object(&record.to_shared()).into(), document, out)?
            }
            Style::Decoded => {
                let line =
                    self.decoder.line(&record.to_shared()).with_context(|| format!("decode {}", place()))?;
                let cause =
                    line.fields.get(UNDECODABLE).filter(|_| InternalTopic::named(record.topic()).is_none());
                reason = cause.and_then(|it| it.as_str().map(str::to_owned));
                self.write_line(record, line, document, out)?;
            }
        }
        if let Some(reason) = reason.filter(|_| !self.has_warned) {
            self.has_warned = true;
            warning!(
                "records that cannot be decoded are printed as they are, first {}: {}",
                place(),
                escape::line(&reason)
            );
        }
        Ok(())
    }

    /// Writes a line of JSON. The value of `--pretty` is appended as text, which keeps the digits of its numbers.
    fn write_line(
        &mut self,
        record: &RecordRef<'_>,
        line: Line,
        value: Option<Document<'_>>,
        out: &mut impl Write,
    ) -> Result<()> {
        let Some(value) = value else { return self.search.write_json(record, line, out) };
        let mut head = serde_json::to_string(&line)?;
        head.pop();
        Ok(writeln!(out, "{head},\"json\":{}}}", value.whole().json())?)
    }
}
