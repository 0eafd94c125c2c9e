//! A schema in the catalog, and the cache that keeps the most recently used ones parsed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::definition::Definition;
use crate::frame::Guid;
use crate::schema::Schema;

/// The most bytes of text, with the imports, whose schemas are in each of the cache's two generations.
const GENERATION_BYTES_MAX: usize = 8 << 20;
/// The least that a schema counts for in the cache, which therefore holds at most 2,048.
const ENTRY_BYTES_MIN: usize = 8 << 10;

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
    /// The fingerprints of the schema's sketch and of its identity, once a lookup has needed them.
    pub(super) sketch: OnceLock<Fingerprint>,
    pub(super) identity: OnceLock<Fingerprint>,
}

/// The SHA-256 of a text.
pub(super) type Fingerprint = [u8; 32];

impl StoredSchema {
    pub(super) fn new(context: Arc<str>, id: i32, guid: Guid, definition: Definition) -> Arc<Self> {
        Arc::new(Self { context, id, guid, definition, sketch: OnceLock::new(), identity: OnceLock::new() })
    }
}

/// Parsed schemas by the address of their [`StoredSchema`], which each entry keeps alive. When the newer generation is
/// full, the older one is dropped.
#[derive(Debug, Default)]
pub(super) struct ParsedCache(Mutex<[Generation; 2]>);

#[derive(Debug, Default)]
struct Generation {
    entries: BTreeMap<usize, Entry>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub stored: Arc<StoredSchema>,
    pub parsed: Arc<Schema>,
    /// The size of the text with its imports.
    pub bytes: usize,
}

impl ParsedCache {
    pub fn get(&self, stored: &Arc<StoredSchema>) -> Option<(Arc<Schema>, usize)> {
        let address = Arc::as_ptr(stored).addr();
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = generations[0].entries.get(&address) {
            return Some((entry.parsed.clone(), entry.bytes));
        }
        let entry = generations[1].entries.remove(&address)?;
        drop(generations);
        Some(self.insert(entry))
    }

    pub fn insert(&self, entry: Entry) -> (Arc<Schema>, usize) {
        let (found, mut dropped) = ((entry.parsed.clone(), entry.bytes), Generation::default());
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if generations[0].bytes >= GENERATION_BYTES_MAX {
            generations.swap(0, 1);
            std::mem::swap(&mut generations[0], &mut dropped);
        }
        generations[0].bytes += entry.bytes.max(ENTRY_BYTES_MIN);
        generations[0].entries.insert(Arc::as_ptr(&entry.stored).addr(), entry);
        found
    }
}
