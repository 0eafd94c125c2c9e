//! How `ottla consume` prints a record: by a template, as columns, as JSON, or decoded.

use std::io::Write;

use anyhow::{Context, Result};
use ottla_admin::decode::{Decoded, Number, PARTS, RecordDecoder, Source, UNDECODABLE};
use ottla_admin::envelope;
use ottla_admin::internal_records::InternalTopic;
use ottla_client::{ClientConfig, RecordRef};

use super::Args;
use super::format::Template;
use super::search::Search;
use crate::escape;
use crate::print::labelled;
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
    null: String,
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
        let uses_schemas = (args.decode || args.search.reads_content()) && internal < args.topics.len();
        let mut searching =
            RecordDecoder::new(if uses_schemas { args.registry.client(config)? } else { None });
        let mut decoder = if args.decode { searching.clone() } else { RecordDecoder::new(None) };
        decoder.numbers = [args.key_as, args.value_as];
        searching.numbers = decoder.numbers;
        let search = Search::new(&args.search, searching);
        Ok(Self {
            search,
            style: Style::of(args, internal),
            decoder,
            null: args.null.clone(),
            has_warned: false,
        })
    }

    /// Writes a record. One that cannot be decoded is written as it is.
    pub fn write(&mut self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        let place = || format!("{} at offset {}", record.topic_partition(), record.offset());
        let mut reason = None;
        match &self.style {
            Style::Template(template) if self.decoder.numbers == [None; 2] => {
                template.write(record, [None; 2], &self.null, out)?;
            }
            Style::Template(template) => {
                let mut texts = [None, None];
                for (at, decoded) in self.decoder.decode(&Source::from(record))?.into_iter().enumerate() {
                    match decoded {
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
                self.search.write_json(record, envelope::object(&record.to_shared()).into(), out)?
            }
            Style::Decoded => {
                let line =
                    self.decoder.line(&record.to_shared()).with_context(|| format!("decode {}", place()))?;
                let cause =
                    line.fields.get(UNDECODABLE).filter(|_| InternalTopic::named(record.topic()).is_none());
                reason = cause.and_then(|it| it.as_str().map(str::to_owned));
                self.search.write_json(record, line, out)?;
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
}
