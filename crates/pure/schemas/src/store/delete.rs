//! Deletes versions and subjects.

use super::catalog::{Catalog, Deleted, Outcome, Selector, Version};
use super::error::{Code, StoreError};
use super::record::{Key, Record, schema_record};
use super::subject::Subject;
use crate::json_text::JsonObject;

/// The most referencing versions that an error names.
const REFERRERS_SHOWN: usize = 5;

/// The two steps of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Hides the version. Its id still resolves, and its number is not given again.
    Soft,
    /// Removes a soft-deleted version.
    Permanent,
}

impl Catalog {
    /// Deletes a version, and responds with its number. Errors: 40401, 40402, 40406, 40407, 42205 and 42206.
    pub fn delete_version(
        &self,
        subject: &Subject,
        selector: Selector,
        deletion: Deletion,
    ) -> Result<Outcome<i32>, StoreError> {
        let is_latest_live = (selector, deletion) == (Selector::Latest, Deletion::Soft);
        let deleted = if is_latest_live { Deleted::Hidden } else { Deleted::Included };
        let Version { number, schema, is_deleted } = self.version(subject, selector, deleted)?;
        self.check_writable(subject)?;
        let name = format!("Subject '{subject}' Version {number}");
        match (deletion, is_deleted) {
            (Deletion::Soft, true) => {
                let message = format!("{name} was soft deleted. Set permanent=true to delete permanently");
                return Err(StoreError::new(Code::VersionSoftDeleted, message));
            }
            (Deletion::Permanent, false) => {
                let message = format!("{name} was not deleted first before being permanently deleted");
                return Err(StoreError::new(Code::VersionNotSoftDeleted, message));
            }
            _ => check_unreferenced(&name, self.referrers(subject, |it| it == *number), deletion)?,
        }
        let records = match deletion {
            Deletion::Soft => {
                vec![schema_record((subject, *number), (schema.id, schema.guid, &schema.definition), true)]
            }
            Deletion::Permanent => self.remove(subject, &[*number]),
        };
        Ok(Outcome { records, response: *number })
    }

    /// Deletes all versions of a subject, and responds with their numbers.
    ///
    /// Errors: 40401, 40404, 40405, 42205 and 42206.
    pub fn delete_subject(
        &self,
        subject: &Subject,
        deletion: Deletion,
    ) -> Result<Outcome<Vec<i32>>, StoreError> {
        let versions = self.visible_versions(subject, Deleted::Included)?;
        self.check_writable(subject)?;
        let all: Vec<_> = versions.iter().map(|it| it.number).collect();
        let live: Vec<_> = versions.iter().filter(|it| !it.is_deleted).map(|it| it.number).collect();
        let name = format!("Subject '{subject}'");
        match (deletion, live.is_empty()) {
            (Deletion::Soft, true) => {
                let message = format!("{name} was soft deleted. Set permanent=true to delete permanently");
                return Err(StoreError::new(Code::SubjectSoftDeleted, message));
            }
            (Deletion::Permanent, false) => {
                let message = format!("{name} was not deleted first before being permanently deleted");
                return Err(StoreError::new(Code::SubjectNotSoftDeleted, message));
            }
            _ => {}
        }
        let affected = if deletion == Deletion::Soft { &live } else { &all };
        let referrers = self.referrers(subject, |it| affected.binary_search(&it).is_ok());
        check_unreferenced(&name, referrers.filter(|(user, _)| *user != subject), deletion)?;
        Ok(match deletion {
            // The record replaces an earlier one of its key, so it covers the versions that are deleted already too.
            Deletion::Soft => {
                let value =
                    JsonObject::default().with("subject", subject.as_str()).with("version", all.last());
                Outcome {
                    records: vec![Key::DeleteSubject(subject.clone()).record(value.into_bytes())],
                    response: live,
                }
            }
            Deletion::Permanent => {
                let mut records = self.remove(subject, &all);
                let config = self.configs.contains_key(subject).then(|| Key::Config(subject.clone()));
                let mode = self.modes.contains_key(subject).then(|| Key::Mode(subject.clone()));
                records.extend(config.iter().chain(&mode).flat_map(|key| self.tombstones(key)));
                Outcome { records, response: all }
            }
        })
    }

    /// Returns the records that remove versions for good.
    fn remove(&self, subject: &Subject, numbers: &[i32]) -> Vec<Record> {
        let tombstones = numbers.iter().flat_map(|it| self.tombstones(&Key::Schema(subject.clone(), *it)));
        self.keep_highest_id(subject.context()).into_iter().chain(tombstones).collect()
    }
}

/// A soft-deleted version prevents only a permanent deletion, because its id must still resolve.
pub(super) fn check_unreferenced<'a>(
    name: &str,
    referrers: impl Iterator<Item = (&'a Subject, &'a Version)>,
    deletion: Deletion,
) -> Result<(), StoreError> {
    let blocking = referrers.filter(|(_, it)| deletion == Deletion::Permanent || !it.is_deleted);
    let shown: Vec<_> =
        blocking.take(REFERRERS_SHOWN).map(|(user, it)| format!("'{user}' version {}", it.number)).collect();
    if shown.is_empty() {
        return Ok(());
    }
    let message =
        format!("One or more references exist to the schema: {name} is used by {}", shown.join(", "));
    Err(StoreError::new(Code::Referenced, message))
}
