//! The parsed schemas that records name.
//!
//! Any record that starts with a zero byte seems to name a schema, so a topic of other binary data would cause a
//! request per record. Failed lookups are therefore remembered, and limited in rate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_schemas::store::Subject;
use ottla_schemas::{Schema, SchemaKey};
use parking_lot::Mutex;

use super::client::RegistryClient;
use super::error::RegistryError;

/// The most bytes of text, with the references, whose schemas are in each of the two generations.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// The least that a schema counts for. The cache therefore holds at most 2,048.
const ENTRY_BYTES_MIN: usize = 4 << 10;
/// The age at which a schema is fetched again, in case the registry has been replaced.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(5 * 60);
/// How long a failed lookup, or an outage, is remembered.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);
/// The most lookups that may fail within that time, for the low ids and for the others.
const FAILURES_MAX: usize = 100;
/// Registries count ids up from 1, and random bytes rarely yield one below this. So they cannot crowd real ids out.
const LOW_ID_MAX: i32 = 1 << 20;

/// The schemas of one registry by id and guid.
#[derive(Debug)]
pub struct SchemaCache {
    client: RegistryClient,
    /// Locked during a lookup, so that concurrent callers share it.
    state: Mutex<State>,
}

/// The result of a lookup in a registry that works.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// The schema.
    Found(Arc<Schema>),
    /// The registry has no such schema.
    Unknown,
    /// The schema cannot be used or was not looked up, for this reason.
    Unusable(String),
}

type Key = (SchemaKey, Subject);

#[derive(Debug, Default)]
struct State {
    /// The newer generation comes first. When it is full, the older one is dropped.
    generations: [HashMap<Key, Entry>; 2],
    newer_bytes: usize,
    /// For the low ids and the guids, and for the other ids.
    failures: [HashMap<Key, (Instant, Lookup)>; 2],
    outage: Option<(Instant, RegistryError)>,
}

#[derive(Clone, Debug)]
struct Entry {
    schema: Arc<Schema>,
    bytes: usize,
    fetched: Instant,
}

impl SchemaCache {
    /// Returns an empty cache.
    pub fn new(client: RegistryClient) -> Self {
        Self { client, state: Mutex::default() }
    }

    /// Returns a schema, and blocks if it must be fetched. `hint` is the subject under which it is expected.
    ///
    /// # Errors
    /// Fails if the registry cannot be used at all.
    pub fn get(&self, key: SchemaKey, hint: &Subject) -> Result<Lookup, RegistryError> {
        let (mut state, key) = (self.state.lock(), (key, hint.clone()));
        let known = state.find(&key);
        if let Some(entry) = known.as_ref().filter(|it| it.fetched.elapsed() < SCHEMA_AGE_MAX) {
            return Ok(Lookup::Found(entry.schema.clone()));
        }
        match (self.refresh(&mut state, &key), known) {
            (Err(_), Some(old)) => Ok(state.insert(key, Entry { fetched: Instant::now(), ..old })),
            (result, _) => result,
        }
    }

    fn refresh(&self, state: &mut State, key: &Key) -> Result<Lookup, RegistryError> {
        let is_recent = |at: &Instant| at.elapsed() < FAILURE_AGE_MAX;
        let failures = &mut state.failures[usize::from(matches!(key.0, SchemaKey::Id(LOW_ID_MAX..)))];
        if let Some((_, failure)) = failures.get(key).filter(|(at, _)| is_recent(at)) {
            return Ok(failure.clone());
        }
        if let Some((_, error)) = state.outage.as_ref().filter(|(at, _)| is_recent(at)) {
            return Err(error.clone());
        }
        let now = Instant::now();
        failures.retain(|_, (at, _)| now.duration_since(*at) < FAILURE_AGE_MAX);
        if failures.len() >= FAILURES_MAX {
            return Ok(Lookup::Unusable("it was not looked up, because too many ids were unknown".into()));
        }
        let failure = match self.fetch(key) {
            Ok(Some(entry)) => return Ok(state.insert(key.clone(), entry)),
            Ok(None) => Lookup::Unknown,
            Err(error) if error.is_specific() => Lookup::Unusable(error.to_string()),
            Err(error) => return Err(state.outage.insert((Instant::now(), error)).1.clone()),
        };
        failures.insert(key.clone(), (Instant::now(), failure.clone()));
        Ok(failure)
    }

    fn fetch(&self, (key, hint): &Key) -> Result<Option<Entry>, RegistryError> {
        let definition = match self.client.schema(*key, hint) {
            Err(error) if error.is_absent() => return Ok(None),
            found => found?,
        };
        // References without a qualifier are in the schema's own context, which only its subjects reveal.
        let users = if definition.references.is_empty() {
            Vec::new()
        } else {
            self.client.versions_of(*key, hint)?
        };
        let context = users.first().map_or(hint, |(subject, _)| subject).context();
        let (schema, bytes) = self.client.parse(&definition, context)?;
        Ok(Some(Entry { schema: Arc::new(schema), bytes, fetched: Instant::now() }))
    }
}

impl State {
    fn find(&mut self, key: &Key) -> Option<Entry> {
        if let Some(entry) = self.generations[0].get(key) {
            return Some(entry.clone());
        }
        let entry = self.generations[1].remove(key)?;
        self.insert(key.clone(), entry.clone());
        Some(entry)
    }

    fn insert(&mut self, key: Key, entry: Entry) -> Lookup {
        if self.newer_bytes >= GENERATION_BYTES_MAX {
            self.generations[1] = std::mem::take(&mut self.generations[0]);
            self.newer_bytes = 0;
        }
        self.newer_bytes += entry.bytes.max(ENTRY_BYTES_MIN);
        let found = Lookup::Found(entry.schema.clone());
        self.generations[0].insert(key, entry);
        found
    }
}
