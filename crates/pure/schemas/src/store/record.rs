//! The records of the registry's topic, as Confluent's registry, Karapace and Redpanda write them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::Value;

use super::config::Config;
use super::definition::Definition;
use super::settings::Mode;
use super::subject::Subject;
use crate::frame::Guid;
use crate::json_text::{Json, JsonObject};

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

/// The contexts to which the config or the mode of the default context applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    DefaultContext,
    /// All, as in Ottla 0.3.0.
    AllContexts,
}

impl Reach {
    /// Recognizes the values of Ottla 0.3.0 by their first field. Confluent's registry leaves it out, and today Ottla
    /// writes it last. Karapace has no contexts.
    pub fn of(value: Option<&[u8]>) -> Self {
        if value.is_some_and(|it| it.starts_with(br#"{"subject":null,"#)) {
            Self::AllContexts
        } else {
            Self::DefaultContext
        }
    }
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

    pub fn record(&self, value: Vec<u8>) -> Record {
        Record { key: self.bytes(), value: Some(value.into()) }
    }
}

/// Returns the subject, or null for the default context.
fn subject_json(scope: &Subject) -> Value {
    if scope.is_global() { Value::Null } else { scope.as_str().into() }
}

/// Returns the record of a config or a mode. See [`Reach::of`] for the place of the subject.
pub(super) fn setting_record(key: fn(Subject) -> Key, scope: &Subject, fields: JsonObject) -> Record {
    key(scope.clone()).record(fields.with("subject", subject_json(scope)).into_bytes())
}

/// Returns the record of a version. It has the guid only if that cannot be computed from the rest.
pub(super) fn schema_record(
    (subject, version): (&Subject, i32),
    (id, guid, definition): (i32, Guid, &Definition),
    is_deleted: bool,
) -> Record {
    let mut value =
        JsonObject::default().with("subject", subject.as_str()).with("version", version).with("id", id);
    if guid != definition.guid() {
        value.put("md5", STANDARD.encode(guid.0));
    }
    Key::Schema(subject.clone(), version)
        .record(definition.write(value).with("deleted", is_deleted).into_bytes())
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
    let [keytype, subject, version, seq] =
        object(key_bytes, "key")?.fields(["keytype", "subject", "version", "seq"]);
    // A writer of Redpanda names the offset that it expects. Its record is void if another came first.
    if value.is_some() && seq.as_scalar::<i64>().is_some_and(|seq| seq != offset) {
        return Ok(None);
    }
    let subject = Subject::new(&subject.as_str().unwrap_or_default());
    let key = match &*keytype.as_str().unwrap_or_default() {
        "SCHEMA" => Key::Schema(subject, number(version, "version")?),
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
            let name = object(value, "value")?.field("mode").as_str().unwrap_or_default();
            Content::Mode(
                Mode::parse(&name).map_err(|_| Unreadable(format!("its mode `{name:.40}` is unknown")))?,
            )
        }
        (Key::DeleteSubject(_), Some(value)) => {
            Content::Number(number(object(value, "value")?.field("version"), "version")?)
        }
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
    let subject = key
        .field("subject")
        .as_str()
        .filter(|_| key.field("keytype").as_str().as_deref() == Some("SCHEMA"))?;
    Some((Subject::new(&subject), number(value.field("id"), "id").ok()?))
}

fn decode_schema(value: Json<'_>) -> Result<Content, Unreadable> {
    let [id, deleted, guid, md5] = value.fields(["id", "deleted", "guid", "md5"]);
    let (id, is_deleted) = (number(id, "id")?, deleted.as_scalar() == Some(true));
    let definition = Definition::read(value).map_err(|error| Unreadable(error.message))?;
    if definition.text.is_empty() {
        return Err(Unreadable("its value has no schema".to_owned()));
    }
    let md5 = || Some(Guid(STANDARD.decode(&*md5.as_str()?).ok()?.try_into().ok()?));
    let guid = guid.as_str().and_then(|it| it.parse().ok()).or_else(md5).unwrap_or_else(|| definition.guid());
    Ok(Content::Schema { id, guid, definition, is_deleted })
}

fn object<'a>(bytes: &'a [u8], part: &str) -> Result<Json<'a>, Unreadable> {
    match Json::parse(bytes) {
        Ok(json) if json.is_object() => Ok(json),
        Ok(_) => Err(Unreadable(format!("its {part} is not a JSON object"))),
        Err(error) => Err(Unreadable(format!("its {part} is not a JSON object: {error}"))),
    }
}

fn number(value: Json<'_>, name: &str) -> Result<i32, Unreadable> {
    value
        .as_scalar()
        .filter(|it| *it >= 0)
        .ok_or_else(|| Unreadable(format!("its {name} is missing or out of range")))
}
