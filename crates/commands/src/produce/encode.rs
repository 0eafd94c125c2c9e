//! `ottla produce --schema` and `--key-schema`: encodes the JSON of each record with the latest version of a subject.

use anyhow::{Context, Result};
use ottla_admin::decode::PARTS;
use ottla_admin::json::first_document;
use ottla_client::ClientConfig;
use ottla_model::text;
use ottla_registry_client::Encoder;
use ottla_schemas::store::Subject;

use super::Args;
use super::input::{OwnedRecord, Text};
use crate::exit::{Usage, with_hint};
use crate::registry_option::{Found, HINT};

/// The encoders of the key and of the value.
#[derive(Default)]
pub struct Encoders([Option<Encoder>; 2]);

impl Encoders {
    /// Fetches the schemas that the arguments name.
    pub fn fetch(args: &Args, config: &ClientConfig) -> Result<Self> {
        if args.key_schema.is_none() && args.schema.is_none() {
            return Ok(Self::default());
        }
        let client = match args.registry.find(config)? {
            Found::Registry(client) => client,
            Found::Missing(why) => {
                return Err(with_hint(Usage(format!("a schema needs a registry, and {why}")), HINT));
            }
        };
        let [key, value] = [&args.key_schema, &args.schema].map(|subject| {
            let fetch = |name: &str| -> Result<_> {
                let wanted = Subject::new(name);
                let encoder = Encoder::latest(&client, &wanted).context(format!("subject {name}"))?;
                if *encoder.subject() != wanted {
                    let found = encoder.subject().as_str().escape_debug();
                    eprintln!("note: the registry resolves {name} to {found}; the records get the id of that subject");
                }
                Ok(encoder)
            };
            subject.as_deref().map(fetch).transpose()
        });
        Ok(Self([key?, value?]))
    }

    /// Returns for the key and for the value whether it has a schema.
    pub fn parts(&self) -> [bool; 2] {
        self.0.each_ref().map(Option::is_some)
    }

    /// Builds a record from a line like [`OwnedRecord::of_line`]. A key in JSON may contain the separator.
    pub fn split(&self, line: Vec<u8>, separator: Option<&Text>, null: Option<&str>) -> OwnedRecord {
        let after_key = self.0[0].as_ref().zip(separator).and_then(|(_, Text(separator))| {
            let (_, rest) = first_document(&line).ok()?;
            let value =
                rest.strip_prefix(&separator[..]).or(rest.trim_ascii_start().strip_prefix(&separator[..]))?;
            Some((line.len() - rest.len(), line.len() - value.len()))
        });
        let Some((key_end, value_start)) = after_key else {
            return OwnedRecord::of_line(line, separator, null);
        };
        let part = |bytes: &[u8]| OwnedRecord::of_line(bytes.to_vec(), None, null).value;
        OwnedRecord::of(part(&line[..key_end]), part(&line[value_start..]))
    }

    /// Replaces the JSON of the parts that have a schema. Null stays null. `key` is the key for all records.
    pub fn encode(&self, mut record: OwnedRecord, key: Option<&str>) -> Result<OwnedRecord> {
        if self.0[0].is_some() && record.key.is_none() {
            record.key = key.map(Vec::from);
        }
        let methods = [Encoder::encode_key, Encoder::encode_text];
        for (at, bytes) in [&mut record.key, &mut record.value].into_iter().enumerate() {
            let (Some(encoder), Some(bytes), part) = (&self.0[at], bytes, PARTS[at]) else { continue };
            let encoded = methods[at](encoder, &text::decode(bytes));
            *bytes = encoded.map_err(|reason| Usage(format!("the {} {reason}", part.name())))?;
            // The header would take precedence over the new id.
            record.own_headers.retain(|(name, _)| name != part.header());
        }
        Ok(record)
    }
}
