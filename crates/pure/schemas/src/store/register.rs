//! Registers schemas, in two steps.
//!
//! [`Catalog::plan`] parses and compares, which can take seconds, and needs no lock. [`Catalog::commit`] gives the id
//! on the newest state, and is quick. So one user's large schema does not delay the changes of others.

use std::sync::Arc;

use ottla_budget::Budget;

use super::attachments;
use super::candidate::{Candidate, adds_attachments};
use super::catalog::{Catalog, Deleted, Outcome, Selector, Version};
use super::config::Config;
use super::contract::{check_metadata, check_rule_set};
use super::definition::Definition;
use super::delete::{Deletion, check_unreferenced};
use super::error::{Code, StoreError};
use super::record::schema_record;
use super::request::{Normalize, Registration, WantedVersion};
use super::settings::{Force, Mode};
use super::stored::StoredSchema;
use super::subject::Subject;
use crate::frame::Guid;

/// The first id that only an administrator may import. New ids follow the highest one, even after its deletion, so the
/// writer of one subject could otherwise use up the ids of all.
const RESERVED_ID_MIN: i32 = 1 << 30;

/// The rights that the caller is known to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// It may change the subject.
    Subject,
    /// It may change the whole registry.
    Registry,
}

/// A registration that has passed its checks.
#[derive(Debug)]
pub struct Plan {
    subject: Subject,
    basis: Basis,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Existing(Version),
    /// Adds a version, with the caller's id if it is imported.
    Add {
        number: i32,
        id: Option<i32>,
        guid: Guid,
        candidate: Box<Candidate>,
    },
}

/// The state on which the checks of a plan depend.
#[derive(Debug)]
struct Basis {
    /// Any change of the subject replaces this list, because it is shared.
    versions: Option<Arc<Vec<Version>>>,
    config: Config,
    mode: Mode,
    references: Vec<(Subject, Version)>,
}

impl Plan {
    /// Returns the version that has the schema already, so that nothing is to change.
    pub fn existing(&self) -> Option<&Version> {
        if let Step::Existing(version) = &self.step { Some(version) } else { None }
    }
}

impl Catalog {
    /// Plans and commits a registration.
    pub fn register(
        &self,
        subject: &Subject,
        request: &Registration,
        authority: Authority,
        budget: &Budget,
    ) -> Result<Outcome<Version>, StoreError> {
        let outcome = self.commit(&self.plan(subject, request, budget)?, authority, budget)?;
        Ok(outcome.expect("invariant: a plan fits the catalog that has made it"))
    }

    /// Decides whether a schema becomes a version of a subject. Errors: 409, and 42201, 42205, 42207, 42208 to 42210.
    pub fn plan(
        &self,
        subject: &Subject,
        request: &Registration,
        budget: &Budget,
    ) -> Result<Plan, StoreError> {
        subject.check()?;
        let step = match request.id.filter(|_| self.mode(subject) == Mode::Import) {
            Some(id) => self.plan_import(subject, request, id, budget)?,
            None => self.plan_next(subject, request, budget)?,
        };
        let references = match &step {
            Step::Add { candidate, .. } => &candidate.definition.references[..],
            Step::Existing(_) => &[],
        };
        let references = references.iter().map(|it| {
            let target = Subject::relative(&it.subject, subject.context());
            let version = self.version(&target, Selector::Number(it.version), Deleted::Included)?;
            Ok((target, version.clone()))
        });
        let basis = Basis {
            references: references.collect::<Result<_, StoreError>>()?,
            versions: self.subjects.get(subject).cloned(),
            config: self.config(subject),
            mode: self.mode(subject),
        };
        Ok(Plan { subject: subject.clone(), basis, step })
    }

    fn plan_next(
        &self,
        subject: &Subject,
        request: &Registration,
        budget: &Budget,
    ) -> Result<Step, StoreError> {
        let mut candidate = self.candidate(subject, request, budget)?;
        if adds_attachments(&self.config(subject)) {
            // A version from before that config lacks its rules, so it must not count as this schema.
            candidate.given_marks = candidate.marks.clone();
        }
        let live = self.versions(subject.as_str()).iter().filter(|it| !it.is_deleted);
        let (latest, given_id) =
            (live.clone().next_back().map(|it| it.number), request.id.filter(|id| *id > 0));
        let wanted = live.filter(|it| match request.version {
            WantedVersion::Any => true,
            WantedVersion::Latest => Some(it.number) == latest,
            WantedVersion::Number(number) => it.number == number,
        });
        let existing = self.find_among(wanted, &candidate, budget)?;
        if let Some(existing) = existing.filter(|it| given_id.is_none_or(|id| id == it.schema.id)) {
            return Ok(Step::Existing(existing.clone()));
        }
        self.check_writable(subject)?;
        if self.mode(subject) == Mode::Import {
            let message = format!("Subject {subject} is in import mode, so the request needs an id");
            return Err(StoreError::not_permitted(message));
        } else if given_id.is_some() {
            let message =
                format!("Subject {subject} is not in import mode, so the request cannot give an id");
            return Err(StoreError::not_permitted(message));
        }
        attachments::charge(request.definition.attachment_bytes(), budget)?;
        let [metadata, rule_set] = request.definition.attachments();
        check_metadata("metadata", metadata)?;
        check_rule_set("ruleSet", rule_set)?;
        let number = self.next_version(subject)?;
        if matches!(request.version, WantedVersion::Number(given) if given != number) {
            return Err(StoreError::invalid_schema(format!("the next version of the subject is {number}")));
        }
        candidate.number(request, number, budget)?;
        let guid = guid_to_store(&candidate.definition, request, budget)?;
        let temporary = budget.scope();
        let parsed = self.parse_new(subject, request, budget)?;
        if request.force == Force::No {
            let problems = self.check_next(subject, &candidate.definition, &parsed, budget)?;
            if !problems.is_empty() {
                let start = "Schema being registered is incompatible with an earlier schema for subject";
                let message = format!("{start} \"{subject}\", details: [{}]", problems.join("; "));
                return Err(StoreError::new(Code::Incompatible, message));
            }
        }
        drop((parsed, temporary));
        // This computes the fingerprints that the commit will compare.
        self.find_in_context(subject.context(), &candidate, budget)?;
        Ok(Step::Add { number, id: None, guid, candidate: candidate.into() })
    }

    /// Plans a version with the caller's id. Its text is kept, and with it the guid that it had in its source.
    fn plan_import(
        &self,
        subject: &Subject,
        request: &Registration,
        id: i32,
        budget: &Budget,
    ) -> Result<Step, StoreError> {
        let given = &request.definition;
        let definition = self.with_resolved_references(given, subject, Deleted::Included)?;
        let imports = self.imports(&definition, subject.context(), budget)?;
        let mut candidate =
            Candidate::new(definition, subject.context(), &imports, Normalize::AsConfigured, budget)?;
        if !given.is_descriptor() {
            candidate.definition.text = given.text.clone();
        }
        let wanted = if let WantedVersion::Number(number) = request.version { Some(number) } else { None };
        let live = self.versions(subject.as_str()).iter().rev().filter(|it| !it.is_deleted);
        for version in live.filter(|it| wanted.is_none_or(|number| it.number == number)) {
            let (number, known_id) = (version.number, version.schema.id);
            return match self.is_candidate(&version.schema, &candidate, budget)? {
                false if wanted.is_none() => continue,
                false => Err(StoreError::not_permitted(format!(
                    "Version {number} of subject {subject} has another schema"
                ))),
                true if known_id == id => Ok(Step::Existing(version.clone())),
                true => {
                    let message =
                        format!("Schema already registered with id {known_id} instead of input id {id}");
                    Err(StoreError::new(Code::IdMismatch, message))
                }
            };
        }
        self.holder_of(subject, id, &candidate, budget)?;
        let number = wanted.map_or_else(|| self.next_version(subject), Ok)?;
        let guid = guid_to_store(&candidate.definition, request, budget)?;
        Ok(Step::Add { number, id: Some(id), guid, candidate: candidate.into() })
    }

    /// Returns the schema that has an imported id already. It must be the candidate.
    fn holder_of(
        &self,
        subject: &Subject,
        id: i32,
        candidate: &Candidate,
        budget: &Budget,
    ) -> Result<Option<&Arc<StoredSchema>>, StoreError> {
        match self.schema(subject.context(), id) {
            Some(known) if !self.is_candidate(known, candidate, budget)? => Err(StoreError::not_permitted(
                format!("Overwrite new schema with id {id} is not permitted: another schema has it"),
            )),
            known => Ok(known),
        }
    }

    /// Returns the records of a plan, or `None` if the state that it has checked has changed.
    ///
    /// Errors: 40301, 42205 and 42206.
    pub fn commit(
        &self,
        plan: &Plan,
        authority: Authority,
        budget: &Budget,
    ) -> Result<Option<Outcome<Version>>, StoreError> {
        let (subject, context) = (&plan.subject, plan.subject.context());
        let (number, id, guid, candidate) = match &plan.step {
            _ if !self.still_has(subject, &plan.basis) => return Ok(None),
            Step::Existing(version) => {
                return Ok(Some(Outcome { records: Vec::new(), response: version.clone() }));
            }
            Step::Add { number, id, guid, candidate } => (*number, *id, *guid, candidate),
        };
        let known = match id {
            Some(id) => self.holder_of(subject, id, candidate, budget)?,
            None => self.find_in_context(context, candidate, budget)?,
        };
        let schema = match known {
            Some(known) => known.clone(),
            None => {
                let id = self.new_id(context, id, authority)?;
                self.check_guid(subject, guid, candidate, authority)?;
                StoredSchema::new(context, id, guid, candidate.definition.clone(), candidate.marks.clone())
            }
        };
        // An import can replace a soft-deleted version, which may have the highest id.
        let replaced = self.version(subject, Selector::Number(number), Deleted::Included).ok();
        if replaced.is_some_and(|old| old.schema.id != schema.id) {
            let name = format!("Subject '{subject}' Version {number}");
            check_unreferenced(&name, self.referrers(subject, |it| it == number), Deletion::Permanent)?;
        }
        let mut records = Vec::from_iter(replaced.and_then(|_| self.keep_highest_id(context)));
        records.push(schema_record((subject, number), (schema.id, schema.guid, &schema.definition), false));
        Ok(Some(Outcome { records, response: Version { number, schema, is_deleted: false } }))
    }

    fn still_has(&self, subject: &Subject, basis: &Basis) -> bool {
        let is_unchanged = |(target, old): &(Subject, Version)| {
            let new = self.version(target, Selector::Number(old.number), Deleted::Included);
            new.is_ok_and(|new| Arc::ptr_eq(&new.schema, &old.schema) && new.is_deleted == old.is_deleted)
        };
        self.subjects.get(subject).map(Arc::as_ptr) == basis.versions.as_ref().map(Arc::as_ptr)
            && self.mode(subject) == basis.mode
            && self.config(subject) == basis.config
            && basis.references.iter().all(is_unchanged)
    }

    /// Returns the next id, or checks an imported one that no schema has. Records that still exist may carry any id up
    /// to the highest, also that of a deleted schema.
    fn new_id(&self, context: &str, imported: Option<i32>, authority: Authority) -> Result<i32, StoreError> {
        let highest = self.highest_id(context);
        let reason = match imported {
            None => {
                return highest
                    .max(self.deleted_records)
                    .checked_add(1)
                    .ok_or_else(|| StoreError::not_permitted("The context has no ids left"));
            }
            Some(id) if authority == Authority::Registry => return Ok(id),
            Some(id @ RESERVED_ID_MIN..) => format!("id {id} is reserved"),
            Some(id) if id <= highest && highest > 0 => {
                format!("id {id} may have belonged to another schema")
            }
            Some(id) => return Ok(id),
        };
        Err(StoreError::new(Code::NeedsAuthority, reason))
    }

    /// Checks that a new schema does not change what a guid means for the records of other subjects. A guid is the
    /// digest of several texts without separators, so different schemas can be built to share one.
    fn check_guid(
        &self,
        subject: &Subject,
        guid: Guid,
        Candidate { definition, marks, .. }: &Candidate,
        authority: Authority,
    ) -> Result<(), StoreError> {
        let differs = |known: &&Arc<StoredSchema>| {
            let own = &known.definition;
            (own.format, &own.text, &own.references)
                != (definition.format, &definition.text, &definition.references)
                || (known.marks.attachments, known.marks.version) != (marks.attachments, marks.version)
        };
        let mut users =
            self.schemas_with_guid(guid).iter().filter(differs).flat_map(|it| self.versions_of(it));
        if authority == Authority::Subject && users.any(|(user, _)| user.name() != subject.name()) {
            let reason = format!("another schema has the guid {guid}");
            return Err(StoreError::new(Code::NeedsAuthority, reason));
        }
        Ok(())
    }

    fn next_version(&self, subject: &Subject) -> Result<i32, StoreError> {
        let next = self.versions(subject.as_str()).last().map_or(Some(1), |last| last.number.checked_add(1));
        next.ok_or_else(|| {
            StoreError::new(Code::InvalidVersion, format!("Subject {subject} has no versions left"))
        })
    }
}

/// Checks the size of a definition as it would be stored, and returns its guid.
fn guid_to_store(
    definition: &Definition,
    request: &Registration,
    budget: &Budget,
) -> Result<Guid, StoreError> {
    if definition.bytes() > request.bytes_max {
        let what = "Printed, and with the metadata and rules that it inherits, the schema has";
        return Err(StoreError::too_large(what, definition.bytes(), request.bytes_max));
    }
    budget.spend(definition.bytes() as u64 / 4)?;
    attachments::charge(definition.attachment_bytes(), budget)?;
    Ok(definition.guid())
}
