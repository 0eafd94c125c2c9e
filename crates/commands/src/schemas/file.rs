//! The schema that `ottla schemas register` and `check` read from a file, with its type and its references.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use ottla_registry_client::{RegistryClient, text};
use ottla_schemas::Format;
use ottla_schemas::store::{Definition, Deleted, Reference, Selector, Subject};

use crate::exit::{Usage, usage};

#[derive(clap::Args)]
pub struct SchemaFile {
    /// The subject; serializers use TOPIC-value and TOPIC-key
    #[arg(value_parser = super::subject)]
    pub subject: Subject,
    /// The file with the schema, or with a registry's response that contains it; - is stdin
    #[arg(required_unless_present = "file_option")]
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(long = "file", alias = "schema", value_name = "FILE", hide = true, conflicts_with = "file")]
    file_option: Option<PathBuf>,
    /// avro, protobuf or json [default: by the extension .avsc or .proto, or else by the content]
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    format: Option<Format>,
    /// A schema that this one uses, by its import path, Avro full name or $ref; may be repeated. Without VERSION, it is
    /// the latest
    #[arg(long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    references: Vec<Reference>,
}

pub fn format(name: &str) -> Result<Format, &'static str> {
    match &*name.to_ascii_lowercase() {
        "proto" => Ok(Format::Protobuf),
        "jsonschema" | "json-schema" => Ok(Format::Json),
        name => Format::from_name(name).ok_or("expected avro, protobuf or json"),
    }
}

/// Parses a reference. A `$ref` may contain `=`, and a subject with a context contains `:`.
pub fn reference(text: &str) -> Result<Reference, &'static str> {
    let expected = "expected NAME=SUBJECT:VERSION, with a version from 1 on or latest";
    let (name, target) = text.rsplit_once('=').ok_or(expected)?;
    let is_version = |word: &str| word == "latest" || word.parse::<i64>().is_ok();
    let (subject, version) =
        target.rsplit_once(':').filter(|it| is_version(it.1)).unwrap_or((target, "latest"));
    let version = match Selector::parse(version) {
        _ if name.is_empty() || subject.is_empty() => return Err(expected),
        Ok(Selector::Number(number)) => number,
        Ok(Selector::Latest) => -1,
        Err(_) => return Err(expected),
    };
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version })
}

impl SchemaFile {
    /// Returns the file, or `None` for stdin.
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().or(self.file_option.as_deref()).filter(|path| path.as_os_str() != "-")
    }

    pub fn read(&self, client: &RegistryClient) -> Result<Definition> {
        let read = self.path().map_or_else(crate::text::read_stdin, crate::text::read);
        let text = text::clean(&read.map_err(|error| Usage(format!("read {self}: {error}")))?);
        if text.trim().is_empty() {
            return usage(format!("{self} is empty"));
        }
        let definition = match text::enveloped(&text) {
            Some(saved) => {
                let saved = saved.map_err(|error| Usage(format!("{self}: {}", error.message)))?;
                note!("{self} is a registry's request or response; the schema in its field `schema` is used");
                Definition { format: self.format.unwrap_or(saved.format), ..saved }
            }
            None => Definition {
                format: self.format_of(&text, client)?,
                text: text.into(),
                ..Definition::default()
            },
        };
        let is_replaced = |saved: &Reference| self.references.iter().any(|it| it.name == saved.name);
        let kept = definition.references.iter().filter(|saved| !is_replaced(saved));
        let mut references = Vec::from_iter(kept.chain(&self.references).cloned());
        // Not every registry resolves the version -1.
        for reference in references.iter_mut().filter(|it| it.version == -1) {
            let target = Subject::relative(&reference.subject, self.subject.context());
            reference.version = client.version(&target, Selector::Latest, Deleted::Hidden)?.version;
        }
        Ok(Definition { references: references.into(), ..definition })
    }

    /// Returns the format that the option, the file or else the subject's latest version indicates.
    fn format_of(&self, text: &str, client: &RegistryClient) -> Result<Format> {
        if let Some(format) = self.format {
            return Ok(format);
        }
        if text::lacks_keywords(text) {
            return usage(format!(
                "{self} has no keyword of Avro or JSON Schema; add --type json if it is a JSON Schema that accepts \
                 everything"
            ));
        }
        let extension = self.path().and_then(|path| path.extension()?.to_str()).unwrap_or_default();
        if let Some(format) = text::format_of(extension, text) {
            return Ok(format);
        }
        match client.latest(std::slice::from_ref(&self.subject))?.into_values().next() {
            Some(latest) => Ok(latest.definition.format),
            None => usage(format!("{self} could be Avro or JSON Schema; add --type avro or --type json")),
        }
    }
}

/// Shows the file's name.
impl fmt::Display for SchemaFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path().unwrap_or(Path::new("stdin")).display().fmt(f)
    }
}
