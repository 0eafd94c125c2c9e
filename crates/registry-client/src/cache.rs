//! The parsed schemas that records name.
//!
//! Any record that starts with a zero byte seems to name a schema, so a topic of other binary data would cause a
//! request per record. Failed lookups are therefore remembered, and limited in rate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_schemas::store::{Definition, Subject};
use ottla_schemas::{Budget, Cache, Schema, SchemaError, SchemaKey};
use parking_lot::Mutex;

use crate::client::RegistryClient;
use crate::error::{RegistryError, optional};

/// The memory of the parsed schemas.
const PARSED_BYTES_MAX: usize = 64 << 20;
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

#[derive(Debug)]
struct State {
    parsed: Cache<Key, Entry>,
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
        let state =
            State { parsed: Cache::new(PARSED_BYTES_MAX), failures: Default::default(), outage: None };
        Self { client, state: Mutex::new(state) }
    }

    /// Returns a schema, and blocks if it must be fetched. `hint` is the subject under which it is expected.
    ///
    /// # Errors
    /// Fails if the registry cannot be used at all.
    pub fn get(&self, key: SchemaKey, hint: &Subject) -> Result<Lookup, RegistryError> {
        let (mut state, key) = (self.state.lock(), (key, hint.clone()));
        let known = state.parsed.get(&key).cloned();
        if let Some(entry) = known.as_ref().filter(|it| it.fetched.elapsed() < SCHEMA_AGE_MAX) {
            return Ok(Lookup::Found(entry.schema.clone()));
        }
        match (self.refresh(&mut state, &key), known) {
            (Err(_), Some(old)) => Ok(state.insert(key, Entry { fetched: Instant::now(), ..old })),
            (result, _) => result,
        }
    }

    /// Returns a schema and its memory like [`Self::get`], for a caller that stores the verdict. Failures are neither
    /// remembered nor limited in rate, so an error is always the registry's response to this call.
    pub fn get_or_fetch(
        &self,
        key: SchemaKey,
        hint: &Subject,
    ) -> Result<(Arc<Schema>, usize), RegistryError> {
        let key = (key, hint.clone());
        if let Some(entry) =
            self.state.lock().parsed.get(&key).filter(|it| it.fetched.elapsed() < SCHEMA_AGE_MAX)
        {
            return Ok((entry.schema.clone(), entry.bytes));
        }
        let mut entry = self.parse(&key, &self.client.schema(key.0, hint)?)?;
        let budget = Budget::default();
        entry.schema.prepare(&budget).map_err(SchemaError::from)?;
        entry.bytes += budget.bytes_held();
        self.state.lock().insert(key, entry.clone());
        Ok((entry.schema, entry.bytes))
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

    fn fetch(&self, key: &Key) -> Result<Option<Entry>, RegistryError> {
        optional(self.client.schema(key.0, &key.1))?
            .map(|definition| self.parse(key, &definition))
            .transpose()
    }

    fn parse(&self, (key, hint): &Key, definition: &Definition) -> Result<Entry, RegistryError> {
        // References without a qualifier are in the schema's own context, which only its subjects reveal.
        let users = if definition.references.is_empty() {
            Vec::new()
        } else {
            self.client.versions_of(*key, hint)?
        };
        let context = users.first().map_or(hint, |(subject, _)| subject).context();
        let (schema, bytes) = self.client.parse(definition, context)?;
        Ok(Entry { schema: Arc::new(schema), bytes, fetched: Instant::now() })
    }
}

impl State {
    fn insert(&mut self, key: Key, entry: Entry) -> Lookup {
        let (found, bytes) = (Lookup::Found(entry.schema.clone()), entry.bytes);
        self.parsed.insert(key, entry, bytes);
        found
    }
}
