//! Compares a schema with the versions of a subject, as the subject's config requires.

use super::catalog::{Catalog, Deleted, Selector, Version};
use super::error::StoreError;
use super::register::{Candidate, Registration};
use super::settings::{Config, Level};
use super::subject::Subject;
use crate::format::Origin;
use crate::limits::Budget;

/// The steps that parsing a stored version is charged per byte, whether or not it is cached.
const PARSE_STEPS_PER_BYTE: u64 = 4;

/// The versions with which a schema is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Against {
    /// Those that a registration would be compared with.
    Subject,
    /// One version.
    Version(Selector),
}

impl Catalog {
    /// Returns the reasons why a schema is incompatible. It is compatible with a subject that has no versions.
    ///
    /// Errors: 40401 or 40402 for a version number that does not exist, and 42201 and 42209.
    pub fn check_compatibility(
        &self,
        subject: &Subject,
        request: &Registration,
        against: Against,
    ) -> Result<Vec<String>, StoreError> {
        let version = match against {
            Against::Subject => None,
            Against::Version(Selector::Latest) => {
                self.version(subject, Selector::Latest, Deleted::Hidden).ok()
            }
            Against::Version(selector @ Selector::Number(number)) => {
                let found = self.version(subject, selector, Deleted::Hidden);
                Some(found.map_err(|_| StoreError::version_not_found(number))?)
            }
        };
        let candidate = self.candidate(subject, request, Origin::New)?;
        match version {
            Some(version) => self.compare(&candidate, &self.config(subject), [version].into_iter()),
            None => self.check_candidate(subject, &candidate),
        }
    }

    /// Returns the reasons why a schema cannot become the next version.
    pub(super) fn check_candidate(
        &self,
        subject: &Subject,
        candidate: &Candidate,
    ) -> Result<Vec<String>, StoreError> {
        let newest_first = self.versions(subject.as_str()).iter().rev().filter(|it| !it.is_deleted);
        self.compare(candidate, &self.config(subject), newest_first)
    }

    /// Returns the problems with the first of `versions` that has any.
    fn compare<'a>(
        &self,
        candidate: &Candidate,
        config: &Config,
        versions: impl Iterator<Item = &'a Version>,
    ) -> Result<Vec<String>, StoreError> {
        let (level, group, mut budget) =
            (config.level(), config.text("compatibilityGroup"), Budget::default());
        let is_in_group = |it: &&Version| {
            group
                .is_none_or(|name| it.schema.definition.property(name) == candidate.definition.property(name))
        };
        let count = if level.is_transitive() { usize::MAX } else { usize::from(level != Level::None) };
        for Version { number, schema, .. } in versions.filter(is_in_group).take(count) {
            let (old, bytes) = match self.parse_sized(schema) {
                Ok(parsed) => parsed,
                Err(error) => {
                    return Ok(vec![format!("version {number} cannot be parsed for a comparison: {error}")]);
                }
            };
            budget.spend(bytes as u64 * PARSE_STEPS_PER_BYTE)?;
            let (new, mut problems) = (&candidate.parsed, Vec::new());
            let directions = [
                (level.is_backward(), new, &*old, format!("the new schema cannot read version {number}")),
                (level.is_forward(), &*old, new, format!("version {number} cannot read the new schema")),
            ];
            for (_, reader, writer, summary) in directions.into_iter().filter(|(applies, ..)| *applies) {
                let found = reader.check_reads(writer, config.policy(), &mut budget)?;
                problems.extend(found.iter().map(|it| format!("{it} ({}: {summary})", level.name())));
            }
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}
