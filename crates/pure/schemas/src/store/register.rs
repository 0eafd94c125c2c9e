//! Finds and registers schemas.
//!
//! Two definitions are the same schema if their parsed forms, references, metadata and rules are equal. Their texts are
//! never compared, because each registry and each client prints a schema in its own way.

use std::sync::Arc;

use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use super::catalog::{Catalog, Deleted, Outcome, Selector, Version};
use super::definition::{Definition, merge};
use super::error::{Code, StoreError};
use super::parsing::missing_reference;
use super::record::schema_record;
use super::settings::{Config, Mode};
use super::stored::{Fingerprint, StoredSchema};
use super::subject::Subject;
use crate::format::{Format, Origin};
use crate::schema::Schema;

/// The body of a request that registers, finds or checks a schema.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// The schema. Without a text, it is the latest version with other metadata or rules.
    pub definition: Definition,
    /// The id, which only IMPORT mode accepts for a new schema.
    pub id: Option<i32>,
    /// The version, which outside IMPORT mode must be the next one.
    pub version: Option<i32>,
    /// The parameter `normalize`.
    pub normalize: Normalize,
}

/// Whether a schema is stored and found in its normalized form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Normalize {
    /// If the subject's config says so.
    #[default]
    AsConfigured,
    /// In any case.
    Always,
}

impl Registration {
    /// Parses a request's body. Clients send -1 or 0 for a version that is not given, and -1 for such an id.
    pub fn from_json(mut body: Map<String, Value>, normalize: Normalize) -> Result<Self, StoreError> {
        let definition = Definition::from_json(&mut body)?;
        let number = |name: &str, least: i32| match body.get(name).filter(|value| !value.is_null()) {
            None => Ok(None),
            Some(value) => match value.as_i64().and_then(|it| i32::try_from(it).ok()) {
                Some(number @ -1..) => Ok((number >= least).then_some(number)),
                _ => Err(format!("{:.40}", value.to_string())),
            },
        };
        let invalid_id = |id| StoreError::invalid_schema(format!("the id {id} is not between 0 and 2^31-1"));
        let (id, version) = (number("id", 0).map_err(invalid_id)?, number("version", 1));
        Ok(Self { definition, id, version: version.map_err(StoreError::invalid_version)?, normalize })
    }
}

/// A request's schema after parsing, as it would be stored.
pub(super) struct Candidate {
    pub definition: Definition,
    pub parsed: Schema,
    sketch: Fingerprint,
    /// The digests of its identity. A normalized schema also has that of the request's text.
    identities: Vec<Fingerprint>,
    /// The request's own metadata and rules, without those that it inherits.
    given: Definition,
}

impl Catalog {
    /// Returns the version of a subject that has the request's schema. Errors: 40401, 40403 and 42201.
    pub fn find(
        &self,
        subject: &Subject,
        request: &Registration,
        deleted: Deleted,
    ) -> Result<&Version, StoreError> {
        self.version(subject, Selector::Latest, deleted)?;
        let candidate = self.candidate(subject, request, Origin::Stored)?;
        let found = self.find_candidate(subject, &candidate, deleted);
        found.ok_or_else(|| StoreError::new(Code::SchemaNotFound, "Schema not found"))
    }

    /// Adds a version to a subject, unless one has the schema already.
    ///
    /// Errors: 409, and 42201, 42205, 42207, 42208 and 42209.
    pub fn register(
        &self,
        subject: &Subject,
        request: &Registration,
    ) -> Result<Outcome<Version>, StoreError> {
        subject.check()?;
        if self.mode(subject) == Mode::Import && request.id.is_some() {
            return self.import(subject, request);
        }
        // A producer may go on registering a schema that today's rules would reject.
        let candidate = self.candidate(subject, request, Origin::Stored)?;
        let given_id = request.id.filter(|id| *id > 0);
        let existing = self.find_candidate(subject, &candidate, Deleted::Hidden);
        if let Some(existing) = existing.filter(|it| given_id.is_none_or(|id| id == it.schema.id)) {
            return Ok(Outcome { records: Vec::new(), response: existing.clone() });
        }
        self.check_writable(subject)?;
        let not_permitted = |message: String| Err(StoreError::new(Code::NotPermitted, message));
        if self.mode(subject) == Mode::Import {
            return not_permitted(format!("Subject {subject} is in import mode, so the request needs an id"));
        } else if given_id.is_some() {
            return not_permitted(format!(
                "Subject {subject} is not in import mode, so the request cannot give an id"
            ));
        }
        let number = self.next_version(subject)?;
        if request.version.is_some_and(|given| given != number) {
            return Err(StoreError::invalid_schema(format!("the next version of the subject is {number}")));
        }
        let candidate = self.candidate(subject, request, Origin::New)?;
        let problems = self.check_candidate(subject, &candidate)?;
        if !problems.is_empty() {
            let start = "Schema being registered is incompatible with an earlier schema for subject";
            let message = format!("{start} \"{subject}\", details: [{}]", problems.join("; "));
            return Err(StoreError::new(Code::Incompatible, message));
        }
        let schema = match self.find_in_context(subject.context(), &candidate) {
            Some(schema) => schema.clone(),
            None => {
                let id = self.highest_id(subject.context()).checked_add(1);
                let id =
                    id.ok_or_else(|| StoreError::new(Code::NotPermitted, "The context has no ids left"))?;
                StoredSchema::new(
                    subject.context().into(),
                    id,
                    candidate.definition.guid(),
                    candidate.definition,
                )
            }
        };
        Ok(self.add_version(subject, number, schema))
    }

    /// Registers a schema with the caller's id. Its text is kept, and with it the guid that it had in its source.
    fn import(&self, subject: &Subject, request: &Registration) -> Result<Outcome<Version>, StoreError> {
        let (id, given) = (request.id.unwrap_or_default(), &request.definition);
        let definition = self.with_resolved_references(given, subject, Deleted::Included)?;
        let mut candidate = self.parse_candidate(subject, definition, Origin::Stored, false)?;
        let is_descriptor = given.format == Format::Protobuf && !given.text.contains([';', '{']);
        if !is_descriptor {
            candidate.definition.text.clone_from(&given.text);
        }
        let is_wanted = |it: &&Version| match request.version {
            Some(number) => it.number == number,
            None => self.is_candidate(&it.schema, &candidate),
        };
        let not_permitted = |message: String| Err(StoreError::new(Code::NotPermitted, message));
        match self.versions(subject.as_str()).iter().filter(|it| !it.is_deleted).rfind(is_wanted) {
            Some(it) if !self.is_candidate(&it.schema, &candidate) => {
                return not_permitted(format!(
                    "Version {} of subject {subject} has another schema",
                    it.number
                ));
            }
            Some(it) if it.schema.id != id => {
                let message =
                    format!("Schema already registered with id {} instead of input id {id}", it.schema.id);
                return Err(StoreError::new(Code::IdMismatch, message));
            }
            Some(it) => return Ok(Outcome { records: Vec::new(), response: it.clone() }),
            None => {}
        }
        let schema = match self.schema(subject.context(), id) {
            Some(known) if self.is_candidate(known, &candidate) => known.clone(),
            Some(_) => {
                return not_permitted(format!(
                    "Overwrite new schema with id {id} is not permitted: another schema has it"
                ));
            }
            None => StoredSchema::new(
                subject.context().into(),
                id,
                candidate.definition.guid(),
                candidate.definition,
            ),
        };
        let number = request.version.map_or_else(|| self.next_version(subject), Ok)?;
        Ok(self.add_version(subject, number, schema))
    }

    fn add_version(&self, subject: &Subject, number: i32, schema: Arc<StoredSchema>) -> Outcome<Version> {
        // An import can replace a soft-deleted version, which may have the highest id.
        let replaces = self.versions(subject.as_str()).iter().any(|it| it.number == number);
        let mut records = Vec::from_iter(self.keep_highest_id(subject.context()).filter(|_| replaces));
        records.push(schema_record((subject, number), (schema.id, schema.guid, &schema.definition), false));
        Outcome { records, response: Version { number, schema, is_deleted: false } }
    }

    fn next_version(&self, subject: &Subject) -> Result<i32, StoreError> {
        let next = self.versions(subject.as_str()).last().map_or(Some(1), |last| last.number.checked_add(1));
        next.ok_or_else(|| {
            StoreError::new(Code::InvalidVersion, format!("Subject {subject} has no versions left"))
        })
    }

    /// Parses a request's schema, and gives it the metadata and rules of the latest version and of the config.
    pub(super) fn candidate(
        &self,
        subject: &Subject,
        request: &Registration,
        origin: Origin,
    ) -> Result<Candidate, StoreError> {
        let (config, given) = (self.config(subject), &request.definition);
        let latest =
            self.version(subject, Selector::Latest, Deleted::Hidden).ok().map(|it| &it.schema.definition);
        let source = match latest {
            _ if !given.text.trim().is_empty() => given,
            Some(latest) if given.metadata.is_some() || given.rule_set.is_some() => latest,
            _ => return Err(StoreError::invalid_schema("Empty schema")),
        };
        let deleted = if origin == Origin::New { Deleted::Hidden } else { Deleted::Included };
        let mut definition = self.with_resolved_references(source, subject, deleted)?;
        let metadata = given.metadata.as_deref().or(latest.and_then(|it| it.metadata.as_deref()));
        let rule_set = given.rule_set.as_deref().or(latest.and_then(|it| it.rule_set.as_deref()));
        definition.metadata = configured(&config, ["defaultMetadata", "overrideMetadata"], metadata);
        definition.rule_set = configured(&config, ["defaultRuleSet", "overrideRuleSet"], rule_set);
        let normalizes = request.normalize == Normalize::Always
            || config.fields().get("normalize").is_some_and(|it| it == true);
        let mut candidate = self.parse_candidate(subject, definition, origin, normalizes)?;
        (candidate.given.metadata, candidate.given.rule_set) =
            (given.metadata.clone(), given.rule_set.clone());
        Ok(candidate)
    }

    fn parse_candidate(
        &self,
        subject: &Subject,
        mut definition: Definition,
        origin: Origin,
        normalizes: bool,
    ) -> Result<Candidate, StoreError> {
        let imports = self.imports(&definition, subject.context()).map_err(StoreError::invalid_schema)?;
        let mut parsed = imports.parse(&definition, origin).map_err(StoreError::invalid_schema)?;
        let mut identities = vec![digest(&parsed.identity())];
        if normalizes {
            definition.text = parsed.normalized();
            definition.references.sort();
            parsed = imports.parse(&definition, origin).map_err(StoreError::invalid_schema)?;
            identities.push(digest(&parsed.identity()));
        } else {
            definition.text = parsed.text();
        }
        let sketch = digest(&Schema::sketch(definition.format, &definition.text));
        Ok(Candidate { definition, parsed, sketch, identities, given: Definition::default() })
    }

    /// Returns a definition whose references exist, and name a version instead of -1.
    fn with_resolved_references(
        &self,
        definition: &Definition,
        subject: &Subject,
        deleted: Deleted,
    ) -> Result<Definition, StoreError> {
        let mut definition = definition.clone();
        for reference in &mut definition.references {
            let target = Subject::relative(&reference.subject, subject.context());
            let found = match reference.version {
                -1 => self.version(&target, Selector::Latest, Deleted::Hidden),
                number => self.version(&target, Selector::Number(number), deleted),
            };
            let missing = |_| StoreError::invalid_schema(missing_reference(&target, reference.version));
            reference.version = found.map_err(missing)?.number;
        }
        Ok(definition)
    }

    /// Returns the latest version that is the candidate, or else the candidate without what it has inherited.
    pub(super) fn find_candidate(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        deleted: Deleted,
    ) -> Option<&Version> {
        let find = |attachments: &Definition| {
            let versions = self.versions(subject.as_str()).iter().filter(|it| deleted.admits(it));
            let mut similar = versions.filter(|it| it.schema.definition.has_attachments_of(attachments));
            similar.rfind(|it| self.has_text_of(&it.schema, candidate))
        };
        find(&candidate.definition).or_else(|| find(&candidate.given))
    }

    fn find_in_context(&self, context: &str, candidate: &Candidate) -> Option<&Arc<StoredSchema>> {
        self.schemas_in(context).find(|it| self.is_candidate(it, candidate))
    }

    fn is_candidate(&self, stored: &Arc<StoredSchema>, candidate: &Candidate) -> bool {
        self.has_text_of(stored, candidate) && stored.definition.has_attachments_of(&candidate.definition)
    }

    /// Returns whether a stored schema has the candidate's parsed form and references.
    fn has_text_of(&self, stored: &Arc<StoredSchema>, candidate: &Candidate) -> bool {
        let (own, other) = (&stored.definition, &candidate.definition);
        if own.format != other.format
            || own.references.len() != other.references.len()
            || *stored.sketch.get_or_init(|| digest(&Schema::sketch(own.format, &own.text)))
                != candidate.sketch
            || !own.references.iter().all(|it| other.references.contains(it))
        {
            return false;
        }
        // A failure is not remembered, because a missing reference may still arrive.
        let identity = stored.identity.get().copied().or_else(|| {
            let identity = digest(&self.parse(stored).ok()?.identity());
            Some(*stored.identity.get_or_init(|| identity))
        });
        identity.is_some_and(|identity| candidate.identities.contains(&identity))
    }
}

fn digest(text: &str) -> Fingerprint {
    Sha256::digest(text).into()
}

/// Returns metadata or rules between the default and the override of a config.
fn configured(config: &Config, [default, forced]: [&str; 2], own: Option<&Value>) -> Option<Box<Value>> {
    let merged = merge(config.fields().get(default), own);
    merge(merged.as_ref(), config.fields().get(forced)).map(Box::new)
}
