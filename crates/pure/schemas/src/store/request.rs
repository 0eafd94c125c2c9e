//! The body of a request that registers, finds or checks a schema.

use ottla_budget::Budget;

use super::definition::Definition;
use super::error::StoreError;
use super::settings::Force;
use crate::json_text::Json;
use crate::limits::REFERENCES_MAX;

/// A request with a schema.
#[derive(Clone, Debug)]
pub struct Registration {
    /// The schema. Without a text, it is the latest version with other metadata or rules.
    pub definition: Definition,
    /// The id, which only IMPORT mode accepts for a new schema.
    pub id: Option<i32>,
    /// The version.
    pub version: WantedVersion,
    /// The parameter `normalize`.
    pub normalize: Normalize,
    /// The parameter `force`.
    pub force: Force,
    /// `propagateSchemaTags`.
    pub(super) propagates_tags: bool,
    /// The size of the largest definition that may be stored.
    pub(super) bytes_max: usize,
}

/// The field `version` of a registration. Unless it is `Any`, a new version gets the property `confluent:version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedVersion {
    /// Absent or 0: any version that has the schema, or else the next.
    Any,
    /// -1: the latest version if it has the schema, or else the next.
    Latest,
    /// This version, which outside IMPORT mode must have the schema or be the next.
    Number(i32),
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
    /// Parses a request's body. Clients send -1 for an id that is not given. Errors: 42201, 42202 and 42209.
    pub fn read(body: Json<'_>, bytes_max: usize, budget: &Budget) -> Result<Self, StoreError> {
        budget.allocate(6 * body.text().len())?;
        let [id, version, references, to_add, to_remove, propagates] = body.fields([
            "id",
            "version",
            "references",
            "schemaTagsToAdd",
            "schemaTagsToRemove",
            "propagateSchemaTags",
        ]);
        if references.items().nth(REFERENCES_MAX).is_some() {
            return Err(StoreError::invalid_schema(format!("it has more than {REFERENCES_MAX} references")));
        }
        for (name, tags) in [("schemaTagsToAdd", to_add), ("schemaTagsToRemove", to_remove)] {
            if tags != Json::NULL && (!tags.is_array() || tags.items().next().is_some()) {
                return Err(unsupported_tags(name));
            }
        }
        let definition = Definition::read(body)?;
        if definition.bytes() > bytes_max {
            return Err(StoreError::too_large("The schema has", definition.bytes(), bytes_max));
        }
        budget.release((6 * body.text().len()).saturating_sub(2 * definition.bytes()));
        let id = match id.given().map_or(Some(-1), Json::as_scalar) {
            Some(number @ -1..) => (number >= 0).then_some(number),
            _ => {
                return Err(StoreError::invalid_schema(format!(
                    "the id {:.40} is not between 0 and 2^31-1",
                    id.text()
                )));
            }
        };
        let version = match version.given().map_or(Some(0), Json::as_scalar) {
            Some(0) => WantedVersion::Any,
            Some(-1) => WantedVersion::Latest,
            Some(number @ 1..) => WantedVersion::Number(number),
            _ => return Err(StoreError::invalid_version(format_args!("{:.40}", version.text()))),
        };
        let (normalize, force, propagates_tags) =
            (Normalize::AsConfigured, Force::No, propagates.as_scalar() == Some(true));
        Ok(Self { definition, id, version, normalize, force, propagates_tags, bytes_max })
    }
}

pub(super) fn unsupported_tags(field: &str) -> StoreError {
    StoreError::invalid_schema(format!(
        "{field} is not supported; write the tags into the schema's text instead"
    ))
}
