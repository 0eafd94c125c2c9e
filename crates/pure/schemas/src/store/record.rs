//! The records of the registry's topic, as Confluent's registry, Karapace and Redpanda write them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::definition::Definition;
use super::settings::{Config, Mode};
use super::subject::Subject;
use crate::frame::Guid;

/// The key of the record that a writer appends before it reads to the end of the topic. It has no value.
pub const BARRIER_KEY: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;

/// A record of the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// JSON. Compaction compares its bytes.
    pub key: Bytes,
    /// JSON, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The reason why a record was skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(String);

/// The meaning of a key, which different registries spell with different bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(Subject, i32),
    Config(Subject),
    Mode(Subject),
    DeleteSubject(Subject),
    ClearSubject(Subject),
    /// The highest id that was ever given in the context of this scope. To other registries it is a NOOP.
    HighestId(Subject),
}

/// The meaning of a value.
pub(super) enum Content {
    Tombstone,
    Schema {
        id: i32,
        guid: Guid,
        definition: Definition,
        is_deleted: bool,
    },
    Config(Config),
    Mode(Mode),
    /// The last version that a DELETE_SUBJECT covers, or the highest id.
    Number(i32),
    Clear,
}

impl Key {
    /// Returns the bytes that Confluent's registry writes today.
    pub fn bytes(&self) -> Bytes {
        let (keytype, subject) = match self {
            Self::Schema(subject, version) => {
                let subject = Value::from(subject.as_str());
                return format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#
                )
                .into();
            }
            // The space keeps a barrier from replacing this record.
            Self::HighestId(scope) if scope.is_global() => return [BARRIER_KEY, b" "].concat().into(),
            Self::HighestId(scope) => ("NOOP", scope),
            Self::Config(scope) => ("CONFIG", scope),
            Self::Mode(scope) => ("MODE", scope),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", scope),
        };
        let (subject, end) = (subject_json(subject), if keytype == "NOOP" { " " } else { "" });
        format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}{end}"#).into()
    }

    pub fn record(&self, value: &Value) -> Record {
        Record { key: self.bytes(), value: Some(value.to_string().into()) }
    }
}

/// Returns the subject, or null for the whole registry.
pub(super) fn subject_json(scope: &Subject) -> Value {
    if scope.is_global() { Value::Null } else { scope.as_str().into() }
}

/// Returns the record of a version. It has the guid only if that cannot be computed from the rest.
pub(super) fn schema_record(
    (subject, version): (&Subject, i32),
    (id, guid, definition): (i32, Guid, &Definition),
    is_deleted: bool,
) -> Record {
    let mut value = Map::from_iter(
        [("subject", json!(subject.as_str())), ("version", json!(version)), ("id", json!(id))]
            .map(|(name, value)| (name.to_owned(), value)),
    );
    if guid != definition.guid() {
        value.insert("md5".into(), STANDARD.encode(guid.0).into());
    }
    definition.write_json(&mut value);
    value.insert("deleted".into(), is_deleted.into());
    Key::Schema(subject.clone(), version).record(&value.into())
}

/// Decodes the record at `offset`. Returns `None` for one that has no effect on the catalog.
pub(super) fn decode(
    offset: i64,
    key_bytes: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(Key, Content)>, Unreadable> {
    // Karapace removes a key with an empty value.
    let value = value.filter(|value| !value.is_empty());
    if key_bytes == BARRIER_KEY {
        return Ok(None);
    }
    let fields = object(key_bytes, "key")?;
    // A writer of Redpanda names the offset that it expects. Its record is void if another came first.
    if value.is_some() && fields.get("seq").and_then(Value::as_i64).is_some_and(|seq| seq != offset) {
        return Ok(None);
    }
    let subject = Subject::new(fields.get("subject").and_then(Value::as_str).unwrap_or_default());
    let key = match fields.get("keytype").and_then(Value::as_str).unwrap_or_default() {
        "SCHEMA" => Key::Schema(subject, number(&fields, "version")?),
        "CONFIG" => Key::Config(subject),
        "MODE" => Key::Mode(subject),
        "DELETE_SUBJECT" => Key::DeleteSubject(subject),
        "CLEAR_SUBJECT" => Key::ClearSubject(subject),
        "NOOP" if key_bytes.ends_with(b" ") => Key::HighestId(subject),
        "NOOP" | "CONTEXT" | "ASSOC" => return Ok(None),
        other => return Err(Unreadable(format!("its keytype `{other:.40}` is unknown"))),
    };
    let content = match (&key, value) {
        (_, None) => Content::Tombstone,
        (Key::Schema(..), Some(value)) => decode_schema(object(value, "value")?)?,
        (Key::Config(_), Some(value)) => Content::Config(Config::from_record(object(value, "value")?)),
        (Key::Mode(_), Some(value)) => {
            let fields = object(value, "value")?;
            let name = fields.get("mode").and_then(Value::as_str).unwrap_or_default();
            Content::Mode(
                Mode::parse(name).map_err(|_| Unreadable(format!("its mode `{name:.40}` is unknown")))?,
            )
        }
        (Key::DeleteSubject(_), Some(value)) => Content::Number(number(&object(value, "value")?, "version")?),
        (Key::ClearSubject(_), Some(_)) => Content::Clear,
        (Key::HighestId(_), Some(value)) => Content::Number(
            serde_json::from_slice(value)
                .map_err(|_| Unreadable("its value is not a schema id".to_owned()))?,
        ),
    };
    Ok(Some((key, content)))
}

/// Returns the context and the id of a SCHEMA record that is otherwise unreadable. That id must not be given again.
pub(super) fn salvage_id(key: &[u8], value: Option<&[u8]>) -> Option<(Subject, i32)> {
    let (key, value) = (object(key, "key").ok()?, object(value?, "value").ok()?);
    let subject = key.get("subject").filter(|_| key.get("keytype").is_some_and(|it| it == "SCHEMA"))?;
    Some((Subject::new(subject.as_str()?), number(&value, "id").ok()?))
}

fn decode_schema(mut fields: Map<String, Value>) -> Result<Content, Unreadable> {
    let (id, is_deleted) = (number(&fields, "id")?, fields.get("deleted").is_some_and(|it| it == true));
    let definition = Definition::from_json(&mut fields).map_err(|error| Unreadable(error.message))?;
    if definition.text.is_empty() {
        return Err(Unreadable("its value has no schema".to_owned()));
    }
    let text = |name| fields.get(name).and_then(Value::as_str);
    let md5 = || Some(Guid(STANDARD.decode(text("md5")?).ok()?.try_into().ok()?));
    let guid = text("guid").and_then(|it| it.parse().ok()).or_else(md5).unwrap_or_else(|| definition.guid());
    Ok(Content::Schema { id, guid, definition, is_deleted })
}

fn object(bytes: &[u8], part: &str) -> Result<Map<String, Value>, Unreadable> {
    serde_json::from_slice(bytes)
        .map_err(|error| Unreadable(format!("its {part} is not a JSON object: {error}")))
}

fn number(fields: &Map<String, Value>, name: &str) -> Result<i32, Unreadable> {
    let number = fields.get(name).and_then(Value::as_i64).and_then(|it| i32::try_from(it).ok());
    number.filter(|it| *it >= 0).ok_or_else(|| Unreadable(format!("its {name} is missing or out of range")))
}
