//! A schema as the API and the topic carry it: its text, its references, its metadata and its rules.

use std::borrow::Cow;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde_json::json;

use super::attachments;
use super::error::StoreError;
use crate::format::Format;
use crate::frame::Guid;
use crate::json_text::{CompactJson, Json, JsonObject};

/// The size of a reference in a record, besides its name and its subject.
const REFERENCE_BYTES: usize = r#"{"name":"","subject":"","version":1},"#.len();

/// A schema that has not been parsed. Clones share its texts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definition {
    /// `schemaType`.
    pub format: Format,
    /// `schema`.
    pub text: Arc<str>,
    /// `references`.
    pub references: Arc<[Reference]>,
    /// `metadata`, an object. It is stored for the clients, and only a few of its properties have an effect here.
    pub metadata: Option<CompactJson>,
    /// `ruleSet`, an object. The clients run the rules.
    pub rule_set: Option<CompactJson>,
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
    /// Reads the fields of a definition from a request, a response or a record. Null counts as absent, and other fields
    /// are ignored. A missing text is empty.
    pub fn read(object: Json<'_>) -> Result<Self, StoreError> {
        let [format, text, references, metadata, rule_set] =
            object.fields(["schemaType", "schema", "references", "metadata", "ruleSet"]).map(Json::given);
        let invalid = |cause: &str| StoreError::invalid_schema(cause);
        let format = match format.map_or(Some("".into()), Json::as_str).as_deref() {
            Some("") => Format::Avro,
            name => (name.and_then(Format::from_name))
                .ok_or_else(|| invalid("schemaType must be AVRO, PROTOBUF or JSON"))?,
        };
        let text = text.map_or(Some("".into()), Json::as_str);
        let text = text.ok_or_else(|| invalid("the field schema must be a string"))?.into();
        let references = match references {
            None => Some(Arc::default()),
            Some(list) => list.is_array().then(|| list.items().map(Reference::read).collect()).flatten(),
        };
        let references = references
            .ok_or_else(|| invalid("references must be a list of objects with name, subject and version"))?;
        if [metadata, rule_set].into_iter().flatten().any(|it| !it.is_object()) {
            return Err(invalid("metadata and ruleSet must be objects"));
        }
        Ok(Self {
            format,
            text,
            references,
            metadata: metadata.map(Into::into),
            rule_set: rule_set.map(Into::into),
        })
    }

    /// Adds the fields to an object. Those that have their default are left out, as Confluent's registry does.
    #[must_use]
    pub fn write(&self, mut object: JsonObject) -> JsonObject {
        if self.format != Format::Avro {
            object.put("schemaType", self.format.name());
        }
        if !self.references.is_empty() {
            let write = |it: &Reference| {
                CompactJson::of(&json!({ "name": it.name, "subject": it.subject, "version": it.version }))
            };
            object.put("references", Vec::from_iter(self.references.iter().map(write)));
        }
        for (name, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            if let Some(value) = value {
                object.put(name, value);
            }
        }
        object.with("schema", &*self.text)
    }

    /// Returns the size that `schema.registry.max.schema.bytes` limits.
    pub fn bytes(&self) -> usize {
        let references = self.references.iter().map(|it| REFERENCE_BYTES + it.name.len() + it.subject.len());
        self.text.len() + references.sum::<usize>() + self.attachment_bytes()
    }

    /// Returns the size of the metadata and the rules.
    pub fn attachment_bytes(&self) -> usize {
        [&self.metadata, &self.rule_set].into_iter().flatten().map(|it| it.text().len()).sum()
    }

    /// Returns the metadata and the rules, or null.
    pub(super) fn attachments(&self) -> [Json<'_>; 2] {
        [&self.metadata, &self.rule_set].map(|it| it.as_ref().map_or(Json::NULL, CompactJson::json))
    }

    /// Returns the MD5 of the text, the references, the metadata and the rules.
    pub fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        digest.update(&*self.text);
        for Reference { name, subject, version } in self.references.iter() {
            digest.update(name);
            digest.update(subject);
            digest.update(version.to_be_bytes());
        }
        let [metadata, rule_set] = self.attachments();
        attachments::hash_for_guid(&mut digest, metadata, rule_set);
        Guid(digest.finalize().into())
    }

    /// Returns the properties of the metadata that have a text. It reads all metadata.
    pub fn properties(&self) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
        self.attachments()[0]
            .field("properties")
            .members()
            .filter_map(|(name, it)| Some((name, it.as_text()?)))
    }

    /// Returns one of [`Self::properties`].
    pub fn property(&self, name: &str) -> Option<Cow<'_, str>> {
        self.attachments()[0].field("properties").field(name).as_text()
    }

    /// Returns whether a rule has this type. It reads all rules.
    pub fn has_rule_of_type(&self, name: &str) -> bool {
        attachments::rules(self.attachments()[1])
            .any(|rule| rule.field("type").as_str().as_deref() == Some(name))
    }

    /// Returns whether the text is a Protobuf descriptor in base64.
    pub(super) fn is_descriptor(&self) -> bool {
        self.format == Format::Protobuf && !self.text.contains([';', '{'])
    }

    /// Returns whether the text may have tags of Confluent's in it.
    pub fn may_have_tags(&self) -> bool {
        match self.format {
            Format::Protobuf => self.text.contains("confluent") && self.text.contains("tags"),
            Format::Avro | Format::Json => self.text.contains("confluent:tags"),
        }
    }
}

impl Reference {
    fn read(object: Json<'_>) -> Option<Self> {
        let [name, subject, version] = object.fields(["name", "subject", "version"]);
        Some(Self {
            name: name.as_str()?.into(),
            subject: subject.as_str()?.into(),
            version: version.as_scalar()?,
        })
    }
}
