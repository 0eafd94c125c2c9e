//! Finds the version or the id that a schema has already.
//!
//! Two definitions are the same schema if their parsed forms, references, metadata and rules are equal. Their texts are
//! never compared, because each registry and each client prints a schema in its own way.

use std::sync::{Arc, OnceLock};

use ottla_budget::{Budget, OverBudget};

use super::candidate::{Candidate, digest};
use super::catalog::{Catalog, Deleted, Selector, Version};
use super::error::StoreError;
use super::request::Registration;
use super::stored::{Fingerprint, Marks, StoredSchema, fingerprint};
use super::subject::Subject;
use crate::format::{Format, SchemaError};
use crate::limits::REQUEST_STEPS_MAX;
use crate::schema::Schema;

/// The ways in which a request's text can be that of a version, in the order in which they are tried.
#[derive(Clone, Copy)]
enum Spelling {
    WithSameReferences,
    /// An Avro schema without references has the types of the version's references written out.
    Resolved,
}

impl Catalog {
    /// Returns the version of a subject that has the request's schema. Errors: 40401, 40403 and 42201.
    pub fn find(
        &self,
        subject: &Subject,
        request: &Registration,
        deleted: Deleted,
        budget: &Budget,
    ) -> Result<&Version, StoreError> {
        self.version(subject, Selector::Latest, deleted)?;
        let _temporary = budget.scope();
        let mut candidate = self.candidate(subject, request, budget)?;
        let versions = self.versions(subject.as_str()).iter().filter(|it| deleted.admits(it));
        let mut found = self.find_among(versions.clone(), &candidate, budget)?;
        // Tools such as Confluent's Maven plugin move maps, and use no index. A serializer, which does, sends a
        // descriptor or spells out the entries.
        let uses_indexes =
            request.definition.is_descriptor() || request.definition.text.contains("map_entry");
        if found.is_none() && !uses_indexes && candidate.numbering.take().is_some() {
            found = self.find_among(versions, &candidate, budget)?;
        }
        found.ok_or_else(StoreError::no_match)
    }

    /// Returns the last of `versions` that is the candidate, or else the candidate without what it has inherited.
    pub(super) fn find_among<'a>(
        &self,
        versions: impl DoubleEndedIterator<Item = &'a Version> + Clone,
        candidate: &Candidate,
        budget: &Budget,
    ) -> Result<Option<&'a Version>, OverBudget> {
        for marks in [&candidate.marks, &candidate.given_marks] {
            for spelling in [Spelling::WithSameReferences, Spelling::Resolved] {
                for version in versions.clone().rev().filter(|it| has_attachments(it, marks)) {
                    if self.has_text(&version.schema, candidate, spelling, budget)? {
                        return Ok(Some(version));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the schema of a context whose id the candidate shares.
    pub(super) fn find_in_context(
        &self,
        context: &str,
        candidate: &Candidate,
        budget: &Budget,
    ) -> Result<Option<&Arc<StoredSchema>>, OverBudget> {
        for stored in self.schemas_in(context) {
            if self.is_candidate(stored, candidate, budget)? {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }

    pub(super) fn is_candidate(
        &self,
        stored: &StoredSchema,
        candidate: &Candidate,
        budget: &Budget,
    ) -> Result<bool, OverBudget> {
        Ok(stored.marks == candidate.marks
            && self.has_text(stored, candidate, Spelling::WithSameReferences, budget)?)
    }

    /// Returns whether a stored schema has the candidate's parsed form.
    fn has_text(
        &self,
        stored: &StoredSchema,
        candidate: &Candidate,
        spelling: Spelling,
        budget: &Budget,
    ) -> Result<bool, OverBudget> {
        let (own, references) = (&stored.definition, (stored.marks.references, candidate.marks.references));
        let identity = match (spelling, references) {
            _ if own.format != candidate.definition.format => None,
            (Spelling::WithSameReferences, (stored_references, given)) if stored_references == given => {
                let sketch =
                    remembered(&stored.sketch, budget, |it| Ok(Schema::sketch(own.format, &own.text, it)?))?;
                if sketch != Some(candidate.sketch) {
                    return Ok(false);
                }
                let identity = remembered(&stored.identity, budget, |it| {
                    let parsed = self.parse_uncached(stored, it)?;
                    stored.numbering.get_or_init(|| parsed.numbering());
                    Ok(parsed.identity(it)?)
                })?;
                let numberings = stored.numbering.get().copied().flatten().zip(candidate.numbering);
                identity.filter(|_| numberings.is_none_or(|(own, given)| own == given))
            }
            (Spelling::Resolved, (Some(_), None)) if own.format == Format::Avro => {
                let print = |it: &Budget| Ok(self.parse_uncached(stored, it)?.resolved_identity(it)?);
                remembered(&stored.resolved_identity, budget, print)?
            }
            _ => None,
        };
        Ok(identity.is_some_and(|identity| candidate.identities.contains(&identity)))
    }
}

/// Returns whether a version has these metadata and rules. If they lack `confluent:version`, the version's is ignored.
/// If the version lacks it, its number counts.
fn has_attachments(Version { schema, number, .. }: &Version, marks: &Marks) -> bool {
    let own = || schema.marks.version.unwrap_or_else(|| fingerprint([number.to_string()]));
    schema.marks.attachments == marks.attachments && marks.version.is_none_or(|wanted| wanted == own())
}

/// Returns the fingerprint of a form of a stored schema, which is computed once. A failure is not remembered, because a
/// missing reference may still arrive.
///
/// A request with a full budget does not pay the steps for that. It would otherwise fail for the number and the size of
/// other users' schemas. A smaller budget is a first attempt, and pays.
fn remembered(
    known: &OnceLock<Fingerprint>,
    budget: &Budget,
    print: impl FnOnce(&Budget) -> Result<String, SchemaError>,
) -> Result<Option<Fingerprint>, OverBudget> {
    if let Some(known) = known.get() {
        return Ok(Some(*known));
    }
    let renewed = budget.renewed();
    let paying = if renewed.steps_left() >= REQUEST_STEPS_MAX { &renewed } else { budget };
    let computed = digest(paying, || print(paying)).ok().map(|it| *known.get_or_init(|| it));
    budget.spend(1).map(|()| computed)
}
