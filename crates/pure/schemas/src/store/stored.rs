//! A schema in the catalog, with the digests by which lookups compare it.

use std::sync::{Arc, OnceLock};

use sha2::{Digest, Sha256};

use super::attachments::{VERSION_PROPERTY, essence};
use super::definition::Definition;
use super::subject::Subject;
use crate::frame::Guid;

/// A schema with its id.
#[derive(Debug)]
pub struct StoredSchema {
    /// The context, in which the id is unique.
    pub context: Arc<str>,
    /// The id.
    pub id: i32,
    /// The guid.
    pub guid: Guid,
    /// The schema, exactly as its record has it.
    pub definition: Definition,
    pub(super) marks: Marks,
    /// The fingerprints of the schema's forms, once a lookup has needed them.
    pub(super) sketch: OnceLock<Fingerprint>,
    pub(super) identity: OnceLock<Fingerprint>,
    pub(super) resolved_identity: OnceLock<Fingerprint>,
    /// Set before `identity`.
    pub(super) numbering: OnceLock<Option<Fingerprint>>,
}

/// The SHA-256 of a text.
pub(super) type Fingerprint = [u8; 32];

/// The parts of a definition besides its text. They are computed when it is read, so a lookup pays nothing for the
/// size of what other users have stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks {
    /// Of the references in any order, if there are some.
    pub references: Option<Fingerprint>,
    /// Of the metadata and the rules without `confluent:version`, if anything remains.
    pub attachments: Option<Fingerprint>,
    /// Of the property `confluent:version`.
    pub version: Option<Fingerprint>,
}

impl StoredSchema {
    pub(super) fn new(context: &str, id: i32, guid: Guid, definition: Definition, marks: Marks) -> Arc<Self> {
        let (context, (sketch, identity, resolved_identity, numbering)) =
            (context.into(), Default::default());
        Arc::new(Self {
            context,
            id,
            guid,
            definition,
            marks,
            sketch,
            identity,
            resolved_identity,
            numbering,
        })
    }
}

impl Marks {
    /// A reference is the same whether or not it spells out `context`, which is that of the definition.
    pub fn of(definition: &Definition, context: &str) -> Self {
        let mut references = Vec::from_iter(definition.references.iter());
        references.sort_unstable_by_key(|it| (&it.name, it.version));
        let references = references.iter().flat_map(|it| {
            let subject = Subject::relative(&it.subject, context);
            [it.name.clone(), subject.as_str().to_owned(), it.version.to_string()]
        });
        let attachments = definition.attachments().map(essence);
        Self {
            references: (!definition.references.is_empty()).then(|| fingerprint(references)),
            attachments: attachments.iter().any(|it| !it.is_empty()).then(|| fingerprint(&attachments)),
            version: definition.property(VERSION_PROPERTY).map(|it| fingerprint([it])),
        }
    }
}

/// Returns the digest of a list of texts.
pub(super) fn fingerprint(parts: impl IntoIterator<Item = impl AsRef<str>>) -> Fingerprint {
    let mut digest = Sha256::new();
    for part in parts {
        digest.update(part.as_ref().len().to_le_bytes());
        digest.update(part.as_ref());
    }
    digest.finalize().into()
}
