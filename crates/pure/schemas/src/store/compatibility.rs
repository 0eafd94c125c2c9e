//! Compares a schema with the versions of a subject, as the subject's config requires.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ottla_budget::{Budget, OverBudget};

use super::attachments;
use super::catalog::{Catalog, Deleted, Selector, Version};
use super::definition::Definition;
use super::error::{Code, StoreError};
use super::request::Registration;
use super::settings::Level;
use super::subject::Subject;
use crate::format::Format;
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::schema::Schema;

/// The property that lists the names which no field may have.
const RESERVED_PROPERTY: &str = "confluent:reserved";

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
        budget: &Budget,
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
        let _temporary = budget.scope();
        let parsed = self.parse_new(subject, request, budget)?;
        let definition = self.completed(subject, request, budget)?;
        match version {
            Some(version) => self.check_against(subject, &definition, &parsed, [version].into_iter(), budget),
            None => self.check_next(subject, &definition, &parsed, budget),
        }
    }

    /// Returns the reasons why a schema cannot become the next version.
    pub(super) fn check_next(
        &self,
        subject: &Subject,
        definition: &Definition,
        parsed: &Schema,
        budget: &Budget,
    ) -> Result<Vec<String>, StoreError> {
        let newest_first = self.versions(subject.as_str()).iter().rev().filter(|it| !it.is_deleted);
        self.check_against(subject, definition, parsed, newest_first, budget)
    }

    /// Returns the problems with the fields, or else with the first of `versions` that has any.
    fn check_against<'a>(
        &self,
        subject: &Subject,
        definition: &Definition,
        new: &Schema,
        versions: impl Iterator<Item = &'a Version> + Clone,
        budget: &Budget,
    ) -> Result<Vec<String>, StoreError> {
        let config = self.config(subject);
        if config.flag("validateFields") == Some(true) {
            let previous = versions.clone().next().map(|it| &it.schema.definition);
            let problems = check_fields(definition, new, previous, budget)?;
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        let (level, group_name) = (config.level(), config.text("compatibilityGroup"));
        let group_of = |it: &Definition| match &group_name {
            Some(name) => budget
                .spend(it.attachment_bytes() as u64 / 2)
                .map(|()| it.property(name).map(Cow::into_owned)),
            None => Ok(None),
        };
        let group = group_of(definition)?;
        for (compared, Version { number, schema, .. }) in
            versions.take_while(|_| level != Level::None).enumerate()
        {
            let too_large = |cause| too_large(cause, *number, compared);
            if group_of(&schema.definition).map_err(too_large)? != group {
                continue;
            }
            let _temporary = budget.scope();
            let old = match (self.parse(schema, budget), budget.failure()) {
                (Ok(parsed), _) => parsed,
                (Err(_), Some(cause)) => return Err(too_large(cause)),
                (Err(error), None) => {
                    return Ok(vec![format!("version {number} cannot be parsed for a comparison: {error}")]);
                }
            };
            let mut problems = Vec::new();
            let directions = [
                (level.is_backward(), new, &*old, format!("the new schema cannot read version {number}")),
                (level.is_forward(), &*old, new, format!("version {number} cannot read the new schema")),
            ];
            for (_, reader, writer, summary) in directions.into_iter().filter(|(applies, ..)| *applies) {
                let found = reader.check_reads(writer, config.policy(), budget).map_err(too_large)?;
                problems.extend(found.iter().map(|it| format!("{it} ({}: {summary})", level.name())));
            }
            if !problems.is_empty() || !level.is_transitive() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}

/// The budget has ended at version `number`, after `compared` newer ones.
fn too_large(cause: OverBudget, number: i32, compared: usize) -> StoreError {
    let remedy = match compared {
        0 => String::new(),
        _ => format!(
            "; {compared} newer versions came first, so delete old ones or use a level that is not transitive"
        ),
    };
    StoreError::new(
        Code::TooLarge,
        format!("Cannot check compatibility with version {number}: {cause}{remedy}"),
    )
}

/// Applies `validateFields`: no field has a reserved name, and the names of the previous version stay reserved.
fn check_fields(
    definition: &Definition,
    parsed: &Schema,
    previous: Option<&Definition>,
    budget: &Budget,
) -> Result<Vec<String>, StoreError> {
    attachments::charge(definition.bytes() + previous.map_or(0, Definition::attachment_bytes), budget)?;
    let fields = parsed.top_level_fields();
    if let Some(name) = fields.iter().find(|it| parsed.format() == Format::Json && it.starts_with("$$")) {
        return Err(StoreError::invalid_schema(format!(
            "validateFields rejects the field '{name:.100}', as it starts with $$"
        )));
    }
    let lists = [Some(definition), previous]
        .map(|it| it.and_then(|it| it.property(RESERVED_PROPERTY)).unwrap_or_default());
    let [reserved, earlier] = lists.each_ref().map(|list| {
        let mut names = BTreeSet::new();
        names.extend(list.split(',').map(str::trim).filter(|it| !it.is_empty()));
        names
    });
    let dropped = earlier.difference(&reserved).map(|name| {
        format!("RESERVED_FIELD_REMOVED at {name:.100}: {RESERVED_PROPERTY} must keep the names of the previous version")
    });
    let used = fields.iter().filter(|it| reserved.contains(*it)).map(|name| {
        format!("FIELD_CONFLICTS_WITH_RESERVED_FIELD at {name:.100}: {RESERVED_PROPERTY} has this name")
    });
    Ok(dropped.chain(used).map(|it| it + " (validateFields)").take(INCOMPATIBILITIES_MAX).collect())
}
