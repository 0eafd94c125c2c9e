//! The keys, values and control records of `kafka-dump-log` as text.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::Message;
use ottla_protocol::records::control::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use ottla_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_record::Record;
use ottla_record::control::{ControlType, EndTxnMarker};
use serde_json::{Value, json};

use super::super::options::{Exit, Options, Outcome};
use super::super::record_json::{self, Coordinator};

/// The interpretation of keys and values.
pub enum Decoder {
    Plain { key: Plain, value: Plain },
    Coordinator(Coordinator),
    Metadata,
}

/// One of the decoder classes that come with Apache Kafka.
#[derive(Clone, Copy)]
pub enum Plain {
    String,
    Integer,
    Long,
}

/// The texts of a key and a value. A missing one is not printed.
type Texts = (Option<String>, Option<String>);

impl Decoder {
    /// Returns the decoder that the options select, or `None` if keys and values are not printed.
    pub fn new(options: &Options) -> Outcome<Option<Self>> {
        if options.has("remote-log-metadata-decoder") {
            return Err(Exit::Failed(
                "--remote-log-metadata-decoder is not supported; use Apache Kafka's script".into(),
            ));
        }
        let plain = Self::Plain {
            key: Plain::new(options, "key-decoder-class")?,
            value: Plain::new(options, "value-decoder-class")?,
        };
        let internal = [
            ("offsets-decoder", Self::Coordinator(Coordinator::GROUP)),
            ("transaction-log-decoder", Self::Coordinator(Coordinator::TRANSACTION)),
            ("cluster-metadata-decoder", Self::Metadata),
            ("share-group-state-decoder", Self::Coordinator(Coordinator::SHARE)),
        ];
        let internal = internal.into_iter().find(|(name, _)| options.has(name)).map(|(_, decoder)| decoder);
        let is_plain = ["print-data-log", "key-decoder-class", "value-decoder-class"]
            .iter()
            .any(|name| options.has(name));
        Ok(internal.or(is_plain.then_some(plain)))
    }

    pub fn decode(&self, record: &Record) -> Result<Texts> {
        let (offset, key, value) = (record.offset, record.key.as_deref(), record.value.as_deref());
        let skipped =
            |place: String, error: anyhow::Error| Some(format!("Error at {place}, skipping. {error}"));
        let failed = || format!("Failed to decode message at offset {offset}");
        Ok(match self {
            Self::Plain { key: of_key, value: of_value } => {
                (of_key.decode(key).with_context(failed)?, of_value.decode(value).with_context(failed)?)
            }
            Self::Coordinator(coordinator) => {
                let key = key.context("the key is null").with_context(failed)?;
                coordinator_record(*coordinator, record, key)
                    .unwrap_or_else(|error| (skipped(format!("offset {offset}"), error), None))
            }
            Self::Metadata => {
                (None, metadata_record(record).map_or_else(|error| skipped(offset.to_string(), error), Some))
            }
        })
    }
}

impl Plain {
    fn new(options: &Options, name: &str) -> Outcome<Self> {
        let Some(class) = options.value(name)? else { return Ok(Self::String) };
        match class.strip_prefix("org.apache.kafka.tools.api.") {
            Some("StringDecoder") => Ok(Self::String),
            Some("IntegerDecoder") => Ok(Self::Integer),
            Some("LongDecoder") => Ok(Self::Long),
            _ => Err(Exit::Failed(format!(
                "--{name} {class}: cannot load Java classes; only StringDecoder, IntegerDecoder and LongDecoder of \
                 org.apache.kafka.tools.api are supported"
            ))),
        }
    }

    fn decode(self, bytes: Option<&[u8]>) -> Result<Option<String>> {
        let Some(bytes) = bytes else { return Ok(None) };
        let text = match self {
            Self::String => Some(String::from_utf8_lossy(bytes).into_owned()),
            Self::Integer => bytes.first_chunk().map(|bytes| i32::from_be_bytes(*bytes).to_string()),
            Self::Long => bytes.first_chunk().map(|bytes| i64::from_be_bytes(*bytes).to_string()),
        };
        text.map(Some).with_context(|| format!("{} bytes are too few for the number", bytes.len()))
    }
}

fn coordinator_record(coordinator: Coordinator, record: &Record, key: &[u8]) -> Result<Texts> {
    let record_type = record_json::record_type(key)?;
    let Some(decoded) = coordinator.decode(key, record.value.as_deref())? else {
        return Ok((
            Some(format!("Unknown record type {record_type} at offset {}, skipping.", record.offset)),
            None,
        ));
    };
    let value = decoded.value.map_or("<DELETE>".to_owned(), |(version, mut data)| {
        decode_members(&mut data);
        record_json::text(&json!({"version": version.to_string(), "data": data}))
    });
    Ok((Some(record_json::text(&json!({"type": record_type.to_string(), "data": decoded.key}))), Some(value)))
}

/// Replaces the subscriptions and assignments of a classic consumer group with their fields, where they can be decoded.
fn decode_members(group: &mut Value) {
    if group["protocolType"] != "consumer" {
        return;
    }
    for member in group["members"].as_array_mut().into_iter().flatten() {
        for (name, schema) in [
            ("subscription", ConsumerProtocolSubscription::SCHEMA),
            ("assignment", ConsumerProtocolAssignment::SCHEMA),
        ] {
            let bytes = member[name].as_str().and_then(|text| STANDARD.decode(text).ok());
            if let Some((_, fields)) = bytes.and_then(|bytes| record_json::of_versioned(schema, &bytes).ok())
            {
                member[name] = fields;
            }
        }
    }
}

fn metadata_record(record: &Record) -> Result<String> {
    let (version, message) = MetadataRecord::decode(record.value.clone().context("the value is null")?)?;
    let schema =
        record_json::schema_of(MetadataRecord::SCHEMAS, message.record_type()).context("unknown type")?;
    // `TopicRecord` becomes `TOPIC_RECORD`.
    let mut name = String::new();
    for letter in message.name().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    let data = record_json::of_struct(schema.body, message.tree(version));
    Ok(record_json::text(&json!({"type": name, "version": version, "data": data})))
}

/// Returns the end of a control record's line.
pub fn control(record: &Record) -> Result<String> {
    let invalid = || format!("the control record at offset {} is invalid", record.offset);
    let (key, value) =
        (record.key.as_deref().unwrap_or_default(), record.value.as_deref().unwrap_or_default());
    let (label, schema) = match ControlType::from_key(key).with_context(invalid)? {
        kind @ (ControlType::Abort | ControlType::Commit) => {
            let epoch = EndTxnMarker::parse(key, value).with_context(invalid)?.coordinator_epoch;
            let result = if kind == ControlType::Abort { "ABORT" } else { "COMMIT" };
            return Ok(format!(" endTxnMarker: {result} coordinatorEpoch: {epoch}"));
        }
        ControlType::Unknown(id) => return Ok(format!(" controlType: UNKNOWN({id})")),
        ControlType::LeaderChange => ("LeaderChange:", LeaderChangeMessage::SCHEMA),
        ControlType::SnapshotHeader => ("SnapshotHeader", SnapshotHeaderRecord::SCHEMA),
        ControlType::SnapshotFooter => ("SnapshotFooter", SnapshotFooterRecord::SCHEMA),
        ControlType::KraftVersion => ("KRaftVersion", KRaftVersionRecord::SCHEMA),
        ControlType::KraftVoters => ("KRaftVoters", VotersRecord::SCHEMA),
    };
    // The version is also the first field of these messages.
    let versioned = [value.get(..2).unwrap_or_default(), value].concat();
    let (_, fields) = record_json::of_versioned(schema, &versioned).with_context(invalid)?;
    Ok(format!(" {label} {}", record_json::text(&fields)))
}
