//! Turns the schema of a request into what would be stored: parsed, printed, and with what it inherits.

use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};

use super::attachments::{self, VERSION_PROPERTY, merge};
use super::catalog::{Catalog, Deleted, Selector};
use super::config::Config;
use super::definition::{Definition, Reference};
use super::error::StoreError;
use super::parsing::{Imports, missing_reference};
use super::request::{Normalize, Registration, WantedVersion, unsupported_tags};
use super::stored::{Fingerprint, Marks, fingerprint};
use super::subject::Subject;
use crate::format::{Format, Origin, SchemaError};
use crate::json_text::CompactJson;
use crate::schema::Schema;

/// The fields of a config with the default and the override.
const METADATA_CONFIGS: [&str; 2] = ["defaultMetadata", "overrideMetadata"];
const RULE_CONFIGS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];

/// A request's schema as it would be stored, with the digests by which it is found.
#[derive(Debug)]
pub(super) struct Candidate {
    pub definition: Definition,
    pub marks: Marks,
    /// The marks of the request's own metadata and rules, without those that it inherits.
    pub given_marks: Marks,
    pub sketch: Fingerprint,
    /// The digests of its identity. A normalized schema also has that of the request's text.
    pub identities: Vec<Fingerprint>,
    pub numbering: Option<Fingerprint>,
}

impl Candidate {
    /// Prints and weighs a definition. It keeps none of the memory that it needs for that.
    pub fn new(
        mut definition: Definition,
        context: &str,
        imports: &Imports,
        normalize: Normalize,
        budget: &Budget,
    ) -> Result<Self, StoreError> {
        let temporary = budget.scope();
        let (mut identities, mut numbering) = (Vec::new(), None);
        let mut print = |definition: &Definition, print: Option<Printer>| -> Result<_, SchemaError> {
            let _temporary = budget.scope();
            let parsed = imports.parse(definition, Origin::Stored, budget)?;
            identities.push(digest(budget, || parsed.identity(budget))?);
            numbering = parsed.numbering();
            let text = print.map(|print| print(&parsed, budget)).transpose()?.unwrap_or_default();
            Ok(budget.allocate(text.len()).map(|()| Arc::<str>::from(text))?)
        };
        let is_normalized = normalize == Normalize::Always;
        definition.text =
            print(&definition, Some(if is_normalized { Schema::normalized } else { Schema::text }))?;
        budget.allocate(definition.text.len())?;
        if is_normalized {
            print(&definition, None)?;
            let mut references = definition.references.to_vec();
            references.sort();
            definition.references = references.into();
        }
        let sketch = digest(budget, || Schema::sketch(definition.format, &definition.text, budget))?;
        drop(temporary);
        budget.allocate(definition.bytes())?;
        let marks = marks_of(&definition, context, budget)?;
        Ok(Self { definition, given_marks: marks.clone(), marks, sketch, identities, numbering })
    }

    /// Gives the property `confluent:version` the number of a new version, if the request or the metadata has one.
    pub fn number(&mut self, request: &Registration, number: i32, budget: &Budget) -> Result<(), OverBudget> {
        if request.version != WantedVersion::Any || self.definition.property(VERSION_PROPERTY).is_some() {
            attachments::charge(self.definition.attachment_bytes(), budget)?;
            budget.allocate(self.definition.attachment_bytes())?;
            self.definition.metadata = attachments::with_version(self.definition.metadata.as_ref(), number);
            self.marks.version = Some(fingerprint([number.to_string()]));
        }
        Ok(())
    }
}

type Printer = fn(&Schema, &Budget) -> Result<String, OverBudget>;

/// Returns the fingerprint of the text that `print` returns.
pub(super) fn digest<E: From<OverBudget>>(
    budget: &Budget,
    print: impl FnOnce() -> Result<String, E>,
) -> Result<Fingerprint, E> {
    let _temporary = budget.scope();
    let text = print()?;
    budget.spend(text.len() as u64 / 4)?;
    Ok(fingerprint([text]))
}

fn marks_of(definition: &Definition, context: &str, budget: &Budget) -> Result<Marks, OverBudget> {
    attachments::charge(definition.bytes() - definition.text.len(), budget)
        .map(|()| Marks::of(definition, context))
}

impl Catalog {
    /// Gives a request's schema the metadata and rules of the latest version and of the config.
    pub(super) fn completed(
        &self,
        subject: &Subject,
        request: &Registration,
        budget: &Budget,
    ) -> Result<Definition, StoreError> {
        let (config, given, latest) =
            (self.config(subject), &request.definition, self.latest_definition(subject));
        let mut definition =
            self.with_resolved_references(self.source(subject, request)?, subject, Deleted::Included)?;
        let metadata = given.metadata.as_ref().or(latest.and_then(|it| it.metadata.as_ref()));
        let rule_set = given.rule_set.as_ref().or(latest.and_then(|it| it.rule_set.as_ref()));
        definition.metadata = configured(&config, METADATA_CONFIGS, metadata, budget)?;
        definition.rule_set = configured(&config, RULE_CONFIGS, rule_set, budget)?;
        Ok(definition)
    }

    /// Parses a request's schema as leniently as a stored one, because a producer may go on sending a schema that
    /// today's rules would reject.
    pub(super) fn candidate(
        &self,
        subject: &Subject,
        request: &Registration,
        budget: &Budget,
    ) -> Result<Candidate, StoreError> {
        let (definition, given) = (self.completed(subject, request, budget)?, &request.definition);
        let is_as_given = (&definition.metadata, &definition.rule_set) == (&given.metadata, &given.rule_set);
        let normalize = if self.config(subject).flag("normalize") == Some(true) {
            Normalize::Always
        } else {
            request.normalize
        };
        let imports = self.imports(&definition, subject.context(), budget)?;
        let mut candidate = Candidate::new(definition, subject.context(), &imports, normalize, budget)?;
        if !is_as_given {
            candidate.given_marks = marks_of(given, subject.context(), budget)?;
        }
        Ok(candidate)
    }

    /// Parses a request's schema by the rules for new ones.
    pub(super) fn parse_new(
        &self,
        subject: &Subject,
        request: &Registration,
        budget: &Budget,
    ) -> Result<Schema, StoreError> {
        let latest = self.latest_definition(subject);
        if request.propagates_tags && latest.is_some_and(Definition::may_have_tags) {
            return Err(unsupported_tags("propagateSchemaTags"));
        }
        let definition =
            self.with_resolved_references(self.source(subject, request)?, subject, Deleted::Hidden)?;
        let imports = self.imports(&definition, subject.context(), budget)?;
        let parse = |origin| imports.parse(&definition, origin, budget);
        if definition.format != Format::Avro {
            return Ok(parse(Origin::New)?);
        } else if self.config(subject).flag("validateNewSchemas") == Some(false) {
            return Ok(parse(Origin::Stored)?);
        }
        let lax = |cause: &dyn std::fmt::Display| {
            StoreError::invalid_schema(format!("{cause}; the config validateNewSchemas=false permits that"))
        };
        let parsed = match parse(Origin::New) {
            Err(error) => return Err(if parse(Origin::Stored).is_ok() { lax(&error) } else { error.into() }),
            Ok(parsed) => parsed,
        };
        // Ottla 0.3.0 accepted such names, and its subjects must be able to evolve.
        let has_them_already = || {
            let latest = self.version(subject, Selector::Latest, Deleted::Hidden);
            latest
                .is_ok_and(|it| self.parse(&it.schema, budget).is_ok_and(|it| it.non_ascii_name().is_some()))
        };
        match parsed.non_ascii_name().filter(|_| !has_them_already()) {
            Some(name) => Err(lax(&format_args!("the name '{name}' has characters beyond ASCII"))),
            None => Ok(parsed),
        }
    }

    fn latest_definition(&self, subject: &Subject) -> Option<&Definition> {
        self.version(subject, Selector::Latest, Deleted::Hidden).ok().map(|it| &it.schema.definition)
    }

    /// Returns the definition that has the request's text: its own, or else the latest version.
    fn source<'a>(
        &'a self,
        subject: &Subject,
        request: &'a Registration,
    ) -> Result<&'a Definition, StoreError> {
        let given = &request.definition;
        let changes_latest = given.attachment_bytes() > 0 || request.version != WantedVersion::Any;
        match self.latest_definition(subject) {
            _ if !given.text.trim().is_empty() => Ok(given),
            Some(latest) if changes_latest => Ok(latest),
            _ => Err(StoreError::invalid_schema("Empty schema")),
        }
    }

    /// Returns a definition whose references exist, and name a version instead of -1.
    pub(super) fn with_resolved_references(
        &self,
        definition: &Definition,
        subject: &Subject,
        deleted: Deleted,
    ) -> Result<Definition, SchemaError> {
        let resolve = |reference: &Reference| {
            let target = Subject::relative(&reference.subject, subject.context());
            let found = match reference.version {
                -1 => self.version(&target, Selector::Latest, Deleted::Hidden),
                number => self.version(&target, Selector::Number(number), deleted),
            };
            let version = found.map_err(|_| missing_reference(&target, reference.version))?.number;
            Ok(Reference { version, ..reference.clone() })
        };
        let references = definition.references.iter().map(resolve).collect::<Result<_, SchemaError>>()?;
        Ok(Definition { references, ..definition.clone() })
    }
}

/// Returns whether a config adds metadata or rules to new versions.
pub(super) fn adds_attachments(config: &Config) -> bool {
    METADATA_CONFIGS.iter().chain(&RULE_CONFIGS).any(|name| config.field(name).is_some())
}

/// Returns metadata or rules between the default and the override of a config.
fn configured(
    config: &Config,
    names: [&str; 2],
    own: Option<&CompactJson>,
    budget: &Budget,
) -> Result<Option<CompactJson>, OverBudget> {
    let merge = |base: Option<&CompactJson>, over: Option<&CompactJson>| {
        let bytes = base.zip(over).map_or(0, |(base, over)| base.text().len() + over.text().len());
        attachments::charge(bytes, budget).and_then(|()| budget.allocate(bytes)).map(|()| merge(base, over))
    };
    let [default, forced] = names.map(|name| config.field(name));
    let Some(merged) = merge(merge(default, own)?.as_ref(), forced)? else { return Ok(None) };
    attachments::charge(merged.text().len(), budget)?;
    let completed = attachments::with_defaults(&merged);
    budget.allocate(if completed == merged { 0 } else { completed.text().len() })?;
    Ok(Some(completed))
}
