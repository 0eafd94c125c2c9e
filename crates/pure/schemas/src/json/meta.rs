//! The drafts of JSON Schema, and their meta-schemas, which a schema can reference without an import.
//!
//! The JSON Schema Specification Authors wrote the meta-schemas. `meta/README.md` has their source and their licence.

use std::sync::LazyLock;

use ottla_budget::Budget;

use super::parse::parse;
use super::tree::{Document, Value};
use crate::limits::SCHEMA_DEPTH_MAX;

/// A version of JSON Schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

/// Each draft with its location, and a text that has one of its meta-schemas on each line.
const DRAFTS: [(Draft, &str, &str); 5] = [
    (Draft::V4, "json-schema.org/draft-04/schema", include_str!("meta/draft-04.jsonl")),
    (Draft::V6, "json-schema.org/draft-06/schema", include_str!("meta/draft-06.jsonl")),
    (Draft::V7, "json-schema.org/draft-07/schema", include_str!("meta/draft-07.jsonl")),
    (Draft::V2019, "json-schema.org/draft/2019-09/schema", include_str!("meta/2019-09.jsonl")),
    (Draft::V2020, "json-schema.org/draft/2020-12/schema", include_str!("meta/2020-12.jsonl")),
];

static DOCUMENTS: LazyLock<Vec<Document<'static>>> = LazyLock::new(|| {
    let parse =
        |line| parse(line, SCHEMA_DEPTH_MAX, &Budget::default()).expect("invariant: a meta-schema is JSON");
    DRAFTS.iter().flat_map(|it| it.2.lines()).map(parse).collect()
});

impl Draft {
    /// Returns the draft that a value of `$schema` names. An unknown one counts as draft 7.
    pub fn named(uri: &str) -> Self {
        let location = location(uri);
        DRAFTS.iter().find(|it| it.1 == location).map_or(Self::V7, |it| it.0)
    }

    /// Returns the location of the draft's main meta-schema.
    pub fn location(self) -> &'static str {
        DRAFTS[self as usize].1
    }
}

/// Returns the meta-schema or vocabulary that an HTTP or HTTPS URI names, and its location.
pub fn find(uri: &str) -> Option<(&'static str, Value<'static>)> {
    let wanted = Some(location(uri)).filter(|it| it.starts_with("json-schema.org/"))?;
    DOCUMENTS.iter().map(Document::root).find_map(|root| {
        let own = location(root.get("$id").or_else(|| root.get("id"))?.text());
        (own == wanted).then_some((own, root))
    })
}

/// Returns a URI without its scheme and without an empty fragment.
fn location(uri: &str) -> &str {
    let uri = uri.strip_suffix('#').unwrap_or(uri);
    uri.strip_prefix("https://").or_else(|| uri.strip_prefix("http://")).unwrap_or(uri)
}
