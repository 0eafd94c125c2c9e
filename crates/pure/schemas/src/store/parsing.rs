//! Resolves the references of a schema, and parses it on first use.
//!
//! Replay parses nothing, so a registry starts quickly and a schema that no longer parses affects only its own users.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};

use ottla_budget::Budget;

use super::catalog::{Catalog, Deleted, ParsedCache, Selector};
use super::definition::Definition;
use super::stored::StoredSchema;
use super::subject::Subject;
use crate::format::{Import, Origin, SchemaError};
use crate::limits::{REFERENCE_DEPTH_MAX, REFERENCED_BYTES_MAX, REFERENCES_MAX};
use crate::schema::Schema;

/// The schemas that a schema references, directly or through others. Each follows its own references.
#[derive(Debug, Default)]
pub struct Imports {
    /// The name and the text of each.
    texts: Vec<(String, Arc<str>)>,
    bytes: usize,
    /// Also has the names of the schemas whose own references are being collected.
    names: BTreeSet<String>,
}

impl Imports {
    /// Collects the imports of a schema in `context`. `fetch` returns a version of a subject.
    ///
    /// If two references have the same name, the first one counts, as in Confluent's registry. That also ends a cycle.
    pub fn resolve<E: From<SchemaError>>(
        definition: &Definition,
        context: &str,
        budget: &Budget,
        mut fetch: impl FnMut(&Subject, i32) -> Result<Definition, E>,
    ) -> Result<Self, E> {
        let mut imports = Self::default();
        imports.add(definition, context, 1, budget, &mut fetch)?;
        Ok(imports)
    }

    fn add<E: From<SchemaError>>(
        &mut self,
        definition: &Definition,
        context: &str,
        depth: usize,
        budget: &Budget,
        fetch: &mut impl FnMut(&Subject, i32) -> Result<Definition, E>,
    ) -> Result<(), E> {
        let fail = |reason: String| Err(SchemaError(reason).into());
        for reference in definition.references.iter() {
            budget.spend(8 + reference.name.len() as u64 / 4).map_err(SchemaError::from)?;
            if self.names.contains(&reference.name) {
                continue;
            } else if depth > REFERENCE_DEPTH_MAX {
                return fail(format!("references are nested more than {REFERENCE_DEPTH_MAX} deep"));
            } else if self.names.len() == REFERENCES_MAX {
                return fail(format!("it references more than {REFERENCES_MAX} schemas"));
            }
            let bytes = 200 + 2 * (reference.name.len() + reference.subject.len() + context.len());
            budget.allocate(bytes).map_err(SchemaError::from)?;
            let subject = Subject::relative(&reference.subject, context);
            let target = fetch(&subject, reference.version)?;
            self.bytes += target.text.len();
            if target.format != definition.format {
                return fail(format!(
                    "the reference {:.200} is {}, not {}",
                    reference.name, target.format, definition.format
                ));
            } else if self.bytes > REFERENCED_BYTES_MAX {
                return fail(format!("the schemas that it references exceed {REFERENCED_BYTES_MAX} bytes"));
            }
            self.names.insert(reference.name.clone());
            self.add(&target, subject.context(), depth + 1, budget, fetch)?;
            self.texts.push((reference.name.clone(), target.text));
        }
        Ok(())
    }

    /// Parses the schema whose imports these are.
    pub fn parse(
        &self,
        definition: &Definition,
        origin: Origin,
        budget: &Budget,
    ) -> Result<Schema, SchemaError> {
        let imports: Vec<_> = self.texts.iter().map(|(name, text)| Import { name, text }).collect();
        Schema::parse(definition.format, &definition.text, &imports, origin, budget)
    }
}

impl Catalog {
    /// Returns a stored schema if it is parsed already. This never takes long.
    pub fn cached(&self, stored: &Arc<StoredSchema>) -> Option<Arc<Schema>> {
        self.cache().get(&Arc::as_ptr(stored).addr()).map(|(_, parsed)| parsed.clone())
    }

    /// Returns a stored schema that is ready to compare and to validate. If it must be parsed, its memory remains
    /// charged.
    pub fn parse(&self, stored: &Arc<StoredSchema>, budget: &Budget) -> Result<Arc<Schema>, SchemaError> {
        if let Some(parsed) = self.cached(stored) {
            return Ok(parsed);
        }
        let held = budget.bytes_held();
        let parsed = Arc::new(self.parse_uncached(stored, budget)?);
        parsed.prepare(budget)?;
        let bytes = budget.bytes_held().saturating_sub(held) + stored.definition.bytes();
        let removed =
            self.cache().insert(Arc::as_ptr(stored).addr(), (stored.clone(), parsed.clone()), bytes);
        // Freeing a large schema takes a while, so it happens after the lock is released.
        drop(removed);
        Ok(parsed)
    }

    pub(super) fn parse_uncached(
        &self,
        stored: &StoredSchema,
        budget: &Budget,
    ) -> Result<Schema, SchemaError> {
        self.imports(&stored.definition, &stored.context, budget)?.parse(
            &stored.definition,
            Origin::Stored,
            budget,
        )
    }

    /// Collects the imports of a schema, also from soft-deleted versions.
    pub(super) fn imports(
        &self,
        definition: &Definition,
        context: &str,
        budget: &Budget,
    ) -> Result<Imports, SchemaError> {
        Imports::resolve(definition, context, budget, |subject, number| {
            let selector = if number == -1 { Selector::Latest } else { Selector::Number(number) };
            let found = self.version(subject, selector, Deleted::Included);
            Ok(found.map_err(|_| missing_reference(subject, number))?.schema.definition.clone())
        })
    }

    fn cache(&self) -> MutexGuard<'_, ParsedCache> {
        self.parsed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn missing_reference(subject: &Subject, number: i32) -> SchemaError {
    SchemaError(format!("it references version {number} of subject '{subject:.200}', which does not exist"))
}
