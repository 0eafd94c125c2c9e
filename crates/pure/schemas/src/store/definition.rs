//! A schema as the API and the topic carry it: its text, its references, its metadata and its rules.

use md5::{Digest, Md5};
use serde_json::{Map, Value, json};

use super::error::StoreError;
use crate::format::Format;
use crate::frame::Guid;

/// The lists of a rule set, in the order in which they count for the guid.
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
/// The fields of a rule, in the order in which they count for the guid.
const RULE_FIELDS: [&str; 10] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure"];

/// A schema that has not been parsed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definition {
    /// `schemaType`.
    pub format: Format,
    /// `schema`.
    pub text: String,
    /// `references`.
    pub references: Vec<Reference>,
    /// `metadata`, an object. It is stored for the clients, and has no effect here apart from `compatibilityGroup`.
    pub metadata: Option<Box<Value>>,
    /// `ruleSet`, an object. The clients run the rules.
    pub rule_set: Option<Box<Value>>,
}

/// A version of a subject that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The import path, the Avro full name or the `$ref`.
    pub name: String,
    /// The subject, which without a qualifier is in the context of the referencing schema.
    pub subject: String,
    /// The version. In a request, -1 is the latest.
    pub version: i32,
}

impl Definition {
    /// Takes the fields of a definition out of a request, a response or a record. Null counts as absent, and other
    /// fields are ignored. A missing text is empty.
    pub fn from_json(object: &mut Map<String, Value>) -> Result<Self, StoreError> {
        let mut take = |name| object.get_mut(name).map_or(Value::Null, Value::take);
        let invalid = |cause: &str| StoreError::invalid_schema(cause);
        let format = match take("schemaType") {
            Value::Null => Format::Avro,
            Value::String(name) if name.is_empty() => Format::Avro,
            name => (name.as_str().and_then(Format::from_name))
                .ok_or_else(|| invalid("schemaType must be AVRO, PROTOBUF or JSON"))?,
        };
        let text = match take("schema") {
            Value::Null => String::new(),
            Value::String(text) => text,
            _ => return Err(invalid("the field schema must be a string")),
        };
        let references = match take("references") {
            Value::Null => Some(Vec::new()),
            list => list.as_array().and_then(|list| list.iter().map(Reference::from_json).collect()),
        };
        let references = references
            .ok_or_else(|| invalid("references must be a list of objects with name, subject and version"))?;
        let [metadata, rule_set] = [take("metadata"), take("ruleSet")].map(|value| match value {
            Value::Null => Ok(None),
            Value::Object(_) => Ok(Some(Box::new(value))),
            _ => Err(invalid("metadata and ruleSet must be objects")),
        });
        Ok(Self { format, text, references, metadata: metadata?, rule_set: rule_set? })
    }

    /// Adds the fields to an object. Those that have their default are left out, as Confluent's registry does.
    pub fn write_json(&self, object: &mut Map<String, Value>) {
        if self.format != Format::Avro {
            object.insert("schemaType".into(), self.format.name().into());
        }
        if !self.references.is_empty() {
            let write =
                |it: &Reference| json!({ "name": it.name, "subject": it.subject, "version": it.version });
            object.insert("references".into(), self.references.iter().map(write).collect());
        }
        for (name, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            object.extend(value.as_deref().map(|value| (name.into(), value.clone())));
        }
        object.insert("schema".into(), self.text.as_str().into());
    }

    /// Returns the MD5 of the text, the references, the metadata and the rules.
    pub fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        digest.update(&self.text);
        for Reference { name, subject, version } in &self.references {
            digest.update(name);
            digest.update(subject);
            digest.update(version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            ["tags", "properties", "sensitive"].iter().for_each(|name| hash(&mut digest, &metadata[name]));
        }
        let lists = self.rule_set.iter().flat_map(|set| RULE_LISTS.map(|name| set[name].as_array()));
        for rule in lists.flatten().flatten() {
            RULE_FIELDS.iter().for_each(|name| hash(&mut digest, &rule[name]));
            digest.update([u8::from(rule["disabled"] == true)]);
        }
        Guid(digest.finalize().into())
    }

    /// Returns a property of the metadata.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?["properties"][name].as_str()
    }

    /// Returns whether two definitions have the same metadata and rules, however a client has spelled absent parts.
    pub(super) fn has_attachments_of(&self, other: &Self) -> bool {
        let essence = |value: &Option<Box<Value>>| value.as_deref().and_then(without_defaults);
        essence(&self.metadata) == essence(&other.metadata)
            && essence(&self.rule_set) == essence(&other.rule_set)
    }
}

impl Reference {
    fn from_json(value: &Value) -> Option<Self> {
        let text = |name: &str| value[name].as_str().map(str::to_owned);
        let version = value["version"].as_i64().and_then(|version| i32::try_from(version).ok())?;
        Some(Self { name: text("name")?, subject: text("subject")?, version })
    }
}

/// Hashes the strings in a value. Maps and sets are sorted first.
fn hash(digest: &mut Md5, value: &Value) {
    let mut parts: Vec<(&str, &Value)> = match value {
        Value::String(text) => return digest.update(text),
        Value::Object(map) => map.iter().map(|(key, value)| (key.as_str(), value)).collect(),
        Value::Array(set) => set.iter().filter_map(|it| Some((it.as_str()?, &Value::Null))).collect(),
        _ => return,
    };
    parts.sort_by_key(|(key, _)| *key);
    for (key, value) in parts {
        digest.update(key);
        hash(digest, value);
    }
}

/// Removes null, false, and empty strings, lists and objects.
fn without_defaults(value: &Value) -> Option<Value> {
    match value {
        Value::Null | Value::Bool(false) => None,
        Value::String(text) if text.is_empty() => None,
        Value::Array(list) => Some(list.iter().filter_map(without_defaults).collect::<Vec<_>>())
            .filter(|it| !it.is_empty())
            .map(Value::Array),
        Value::Object(map) => {
            let kept = map.iter().filter_map(|(key, value)| Some((key.clone(), without_defaults(value)?)));
            Some(kept.collect::<Map<_, _>>()).filter(|it| !it.is_empty()).map(Value::Object)
        }
        other => Some(other.clone()),
    }
}

/// Returns `base` with the metadata or rules of `over`. Maps and sets are united, and a rule replaces that of its name.
pub(super) fn merge(base: Option<&Value>, over: Option<&Value>) -> Option<Value> {
    let is_same = |a: &Value, b: &Value| a == b || (a["name"].is_string() && a["name"] == b["name"]);
    match (base, over) {
        (Some(Value::Object(base)), Some(Value::Object(over))) => {
            let mut merged = base.clone();
            for (key, value) in over {
                merged.extend(merge(base.get(key), Some(value)).map(|value| (key.clone(), value)));
            }
            Some(merged.into())
        }
        (Some(Value::Array(base)), Some(Value::Array(over))) => {
            let kept = base.iter().filter(|it| !over.iter().any(|other| is_same(it, other)));
            Some(kept.chain(over).cloned().collect())
        }
        (base, None | Some(Value::Null)) => base.cloned(),
        (_, over) => over.cloned(),
    }
}
