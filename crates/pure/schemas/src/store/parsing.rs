//! Resolves the references of a schema, and parses it on first use.
//!
//! Replay parses nothing, so a registry starts quickly and a schema that no longer parses affects only its own users.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::catalog::{Catalog, Deleted, Selector};
use super::definition::Definition;
use super::stored::{Entry, StoredSchema};
use super::subject::Subject;
use crate::format::{Import, Origin, SchemaError};
use crate::limits::{REFERENCE_DEPTH_MAX, REFERENCED_BYTES_MAX, REFERENCES_MAX};
use crate::schema::Schema;

/// The schemas that a schema references, directly or through others. Each follows its own references.
#[derive(Debug, Default)]
pub struct Imports {
    /// The name and the text of each.
    texts: Vec<(String, String)>,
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
        mut fetch: impl FnMut(&Subject, i32) -> Result<Definition, E>,
    ) -> Result<Self, E> {
        let mut imports = Self::default();
        imports.add(definition, context, 1, &mut fetch)?;
        Ok(imports)
    }

    fn add<E: From<SchemaError>>(
        &mut self,
        definition: &Definition,
        context: &str,
        depth: usize,
        fetch: &mut impl FnMut(&Subject, i32) -> Result<Definition, E>,
    ) -> Result<(), E> {
        let fail = |reason: String| Err(SchemaError(reason).into());
        for reference in &definition.references {
            if self.names.contains(&reference.name) {
                continue;
            } else if depth > REFERENCE_DEPTH_MAX {
                return fail(format!("references are nested more than {REFERENCE_DEPTH_MAX} deep"));
            } else if self.names.len() == REFERENCES_MAX {
                return fail(format!("it references more than {REFERENCES_MAX} schemas"));
            }
            let subject = Subject::relative(&reference.subject, context);
            let target = fetch(&subject, reference.version)?;
            self.bytes += target.text.len();
            if target.format != definition.format {
                return fail(format!(
                    "the reference {} is {}, not {}",
                    reference.name, target.format, definition.format
                ));
            } else if self.bytes > REFERENCED_BYTES_MAX {
                return fail(format!("the schemas that it references exceed {REFERENCED_BYTES_MAX} bytes"));
            }
            self.names.insert(reference.name.clone());
            self.add(&target, subject.context(), depth + 1, fetch)?;
            self.texts.push((reference.name.clone(), target.text));
        }
        Ok(())
    }

    /// Parses the schema whose imports these are.
    pub fn parse(&self, definition: &Definition, origin: Origin) -> Result<Schema, SchemaError> {
        let imports: Vec<_> = self.texts.iter().map(|(name, text)| Import { name, text }).collect();
        Schema::parse(definition.format, &definition.text, &imports, origin)
    }

    /// Returns the size of all their texts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Catalog {
    /// Returns a stored schema if it is parsed already. This never takes long.
    pub fn cached(&self, stored: &Arc<StoredSchema>) -> Option<Arc<Schema>> {
        self.parsed.get(stored).map(|(parsed, _)| parsed)
    }

    /// Returns a stored schema, and parses it if necessary. That can take as long as its size justifies.
    pub fn parse(&self, stored: &Arc<StoredSchema>) -> Result<Arc<Schema>, SchemaError> {
        self.parse_sized(stored).map(|(parsed, _)| parsed)
    }

    /// As [`Self::parse`], and also returns the size of the text with its imports.
    pub(super) fn parse_sized(
        &self,
        stored: &Arc<StoredSchema>,
    ) -> Result<(Arc<Schema>, usize), SchemaError> {
        if let Some(found) = self.parsed.get(stored) {
            return Ok(found);
        }
        let imports = self.imports(&stored.definition, &stored.context)?;
        let parsed = Arc::new(imports.parse(&stored.definition, Origin::Stored)?);
        let bytes = stored.definition.text.len() + imports.bytes;
        Ok(self.parsed.insert(Entry { stored: stored.clone(), parsed, bytes }))
    }

    /// Collects the imports of a schema, also from soft-deleted versions.
    pub(super) fn imports(&self, definition: &Definition, context: &str) -> Result<Imports, SchemaError> {
        Imports::resolve(definition, context, |subject, number| {
            let selector = if number == -1 { Selector::Latest } else { Selector::Number(number) };
            let found = self.version(subject, selector, Deleted::Included);
            Ok(found.map_err(|_| missing_reference(subject, number))?.schema.definition.clone())
        })
    }
}

pub(super) fn missing_reference(subject: &Subject, number: i32) -> SchemaError {
    SchemaError(format!("it references version {number} of subject '{subject:.200}', which does not exist"))
}
