//! The registry's state: subjects, versions, ids, configs and modes.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use imbl::OrdMap;

use super::config::Config;
use super::definition::Definition;
use super::error::StoreError;
use super::record::{self, Content, Key, Reach, Record, Unreadable};
use super::settings::{Level, Mode};
use super::stored::{Marks, StoredSchema};
use super::subject::{DEFAULT_CONTEXT, Subject};
use crate::cache::Cache;
use crate::frame::Guid;
use crate::limits::{PARSED_BYTES_MAX, SUBJECT_BYTES_MAX};
use crate::schema::Schema;

/// Parsed schemas by the address of their [`StoredSchema`], which each entry keeps alive.
pub(super) type ParsedCache = Cache<usize, (Arc<StoredSchema>, Arc<Schema>)>;

/// The state after a prefix of the topic. A clone is cheap, and is not affected by later records.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The versions of each subject in ascending order, with the soft-deleted ones. No list is empty.
    pub(super) subjects: OrdMap<Subject, Arc<Vec<Version>>>,
    contexts: OrdMap<Arc<str>, Context>,
    guids: OrdMap<Guid, Vec<Arc<StoredSchema>>>,
    pub(super) configs: OrdMap<Subject, Config>,
    pub(super) modes: OrdMap<Subject, Mode>,
    /// The contexts to which the config and the mode of the default context apply.
    pub(super) config_reach: Reach,
    pub(super) mode_reach: Reach,
    /// The bytes of the keys in the topic that differ from [`Key::bytes`]. A deletion must remove each.
    spellings: OrdMap<Key, Vec<Bytes>>,
    /// The level that applies if the topic has none.
    pub(super) default_level: Level,
    /// The log start offset of the topic. Each record before it may have given an id.
    pub deleted_records: i32,
    pub(super) parsed: Arc<Mutex<ParsedCache>>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self::new(Level::default())
    }
}

#[derive(Clone, Debug, Default)]
struct Context {
    ids: OrdMap<i32, Usage>,
    /// The highest id in any record so far, also in one that is deleted by now.
    highest_id: i32,
    /// The value of [`Key::HighestId`].
    recorded_id: i32,
}

/// A schema, and the versions that have its id. The list is not empty.
#[derive(Clone, Debug)]
struct Usage {
    schema: Arc<StoredSchema>,
    versions: Arc<Vec<(Subject, i32)>>,
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    /// The number, from 1 on.
    pub number: i32,
    /// The schema.
    pub schema: Arc<StoredSchema>,
    /// Whether it is soft-deleted.
    pub is_deleted: bool,
}

/// Whether a lookup finds soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// It does not.
    Hidden,
    /// It does.
    Included,
}

impl Deleted {
    /// Returns whether a lookup finds `version`.
    pub fn admits(self, version: &Version) -> bool {
        self == Self::Included || !version.is_deleted
    }
}

/// A version in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector {
    /// `latest` or -1.
    Latest,
    /// A number from 1 on.
    Number(i32),
}

impl Selector {
    /// Parses a segment of a path.
    pub fn parse(text: &str) -> Result<Self, StoreError> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(StoreError::invalid_version(format_args!("{text:.40}"))),
        }
    }
}

/// The result of a request that may change the registry.
#[derive(Debug)]
pub struct Outcome<T> {
    /// The records to append as one batch. There are none if the request changes nothing.
    pub records: Vec<Record>,
    /// The response, for when they are committed.
    pub response: T,
}

impl<T> Outcome<T> {
    /// Returns the same records with another response.
    pub fn map<U>(self, respond: impl FnOnce(T) -> U) -> Outcome<U> {
        Outcome { records: self.records, response: respond(self.response) }
    }
}

impl Catalog {
    /// Returns the state of an empty topic.
    pub fn new(default_level: Level) -> Self {
        let (subjects, contexts, guids, configs, modes, config_reach, mode_reach, spellings) =
            Default::default();
        let parsed = Arc::new(Mutex::new(Cache::new(PARSED_BYTES_MAX)));
        Self {
            deleted_records: 0,
            subjects,
            contexts,
            guids,
            configs,
            modes,
            config_reach,
            mode_reach,
            spellings,
            default_level,
            parsed,
        }
    }

    /// Applies the record at `offset`. After an error the caller continues with the next record.
    pub fn replay(&mut self, offset: i64, key_bytes: &[u8], value: Option<&[u8]>) -> Result<(), Unreadable> {
        let decoded = record::decode(offset, key_bytes, value).inspect_err(|_| {
            if let Some((subject, id)) = record::salvage_id(key_bytes, value) {
                self.note_id(subject.context(), id);
            }
        });
        let Some((key, content)) = decoded? else { return Ok(()) };
        if key.bytes() != key_bytes {
            let spellings = self.spellings.entry(key.clone()).or_default();
            spellings.retain(|known| known != key_bytes);
            if !matches!(content, Content::Tombstone) {
                spellings.push(Bytes::copy_from_slice(key_bytes));
            } else if spellings.is_empty() {
                self.spellings.remove(&key);
            }
        }
        match &key {
            Key::Config(scope) if scope.is_global() => self.config_reach = Reach::of(value),
            Key::Mode(scope) if scope.is_global() => self.mode_reach = Reach::of(value),
            _ => {}
        }
        match (key, content) {
            (Key::Schema(subject, number), Content::Schema { id, guid, definition, is_deleted }) => {
                self.remove_version(&subject, number);
                let schema = self.add_schema(&subject, number, id, guid, definition);
                let versions = Arc::make_mut(self.subjects.entry(subject).or_default());
                let at = versions.partition_point(|it| it.number < number);
                versions.insert(at, Version { number, schema, is_deleted });
            }
            (Key::Schema(subject, number), _) => self.remove_version(&subject, number),
            (Key::Config(scope), Content::Config(config)) => drop(self.configs.insert(scope, config)),
            (Key::Config(scope), _) => drop(self.configs.remove(&scope)),
            (Key::Mode(scope), Content::Mode(mode)) => drop(self.modes.insert(scope, mode)),
            (Key::Mode(scope), _) => drop(self.modes.remove(&scope)),
            (Key::DeleteSubject(subject), Content::Number(last)) => {
                let versions = self.subjects.get_mut(&subject).into_iter().flat_map(Arc::make_mut);
                versions.filter(|it| it.number <= last).for_each(|it| it.is_deleted = true);
            }
            (Key::ClearSubject(scope), Content::Clear) => {
                let deleted = self.versions_in(&scope).filter(|(_, version)| version.is_deleted);
                let deleted: Vec<_> = deleted.map(|(subject, it)| (subject.clone(), it.number)).collect();
                deleted.iter().for_each(|(subject, number)| self.remove_version(subject, *number));
            }
            (Key::HighestId(scope), Content::Number(id)) => {
                self.note_id(scope.context(), id).recorded_id = id
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId(_), _) => {}
        }
        Ok(())
    }

    fn note_id(&mut self, context: &str, id: i32) -> &mut Context {
        let context = self.contexts.entry(context.into()).or_default();
        context.highest_id = context.highest_id.max(id);
        context
    }

    /// Registers a use of an id. If another registry has given it to two schemas, the id resolves to the later one.
    fn add_schema(
        &mut self,
        subject: &Subject,
        number: i32,
        id: i32,
        guid: Guid,
        definition: Definition,
    ) -> Arc<StoredSchema> {
        let known = self.note_id(subject.context(), id).ids.remove(&id);
        let (known, versions) = known.map(|it| (it.schema, it.versions)).unzip();
        let schema = match known {
            Some(known) if known.definition == definition => known,
            replaced => {
                replaced.iter().for_each(|replaced| self.remove_guid(replaced));
                let marks = Marks::of(&definition, subject.context());
                let schema = StoredSchema::new(subject.context(), id, guid, definition, marks);
                self.guids.entry(guid).or_default().push(schema.clone());
                schema
            }
        };
        let mut versions = versions.unwrap_or_default();
        Arc::make_mut(&mut versions).push((subject.clone(), number));
        self.note_id(subject.context(), id).ids.insert(id, Usage { schema: schema.clone(), versions });
        schema
    }

    fn remove_version(&mut self, subject: &Subject, number: i32) {
        let Ok(at) = self.versions(subject.as_str()).binary_search_by_key(&number, |it| it.number) else {
            return;
        };
        let versions = Arc::make_mut(&mut self.subjects[subject]);
        let id = versions.remove(at).schema.id;
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let ids = &mut self.note_id(subject.context(), id).ids;
        let users = Arc::make_mut(&mut ids[&id].versions);
        users.retain(|(other, version)| (other, *version) != (subject, number));
        if users.is_empty()
            && let Some(unused) = ids.remove(&id)
        {
            self.remove_guid(&unused.schema);
        }
    }

    fn remove_guid(&mut self, schema: &Arc<StoredSchema>) {
        let schemas = &mut self.guids[&schema.guid];
        schemas.retain(|other| !Arc::ptr_eq(other, schema));
        if schemas.is_empty() {
            self.guids.remove(&schema.guid);
        }
    }

    /// Returns the versions of a subject in ascending order, with the soft-deleted ones.
    pub fn versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], |versions| versions)
    }

    /// Returns the versions of a subject that a lookup finds. Errors: 40401 if there are none.
    pub fn visible_versions(&self, subject: &Subject, deleted: Deleted) -> Result<Vec<&Version>, StoreError> {
        let found: Vec<_> = self.versions(subject.as_str()).iter().filter(|it| deleted.admits(it)).collect();
        if found.is_empty() { Err(StoreError::subject_not_found(subject)) } else { Ok(found) }
    }

    /// Returns a version. Errors: 40401 and 40402.
    pub fn version(
        &self,
        subject: &Subject,
        selector: Selector,
        deleted: Deleted,
    ) -> Result<&Version, StoreError> {
        let versions = self.versions(subject.as_str());
        let latest = || {
            versions
                .iter()
                .rfind(|it| deleted.admits(it))
                .ok_or_else(|| StoreError::subject_not_found(subject))
        };
        let Selector::Number(number) = selector else { return latest() };
        match versions.binary_search_by_key(&number, |it| it.number).map(|at| &versions[at]) {
            Ok(found) if deleted.admits(found) => Ok(found),
            _ => latest().and(Err(StoreError::version_not_found(number))),
        }
    }

    /// Runs `find` for a subject. If that has no qualifier and is not found, it tries the subjects of the same name in
    /// the other contexts. Returns the subject that has the result, or else the first error.
    pub fn in_any_context<T>(
        &self,
        subject: &Subject,
        mut find: impl FnMut(&Subject) -> Result<T, StoreError>,
    ) -> Result<(Subject, T), StoreError> {
        let error = match find(subject) {
            Err(error) if error.may_be_stale() && subject.context() == DEFAULT_CONTEXT => error,
            result => return result.map(|found| (subject.clone(), found)),
        };
        let others = self.contexts.keys().filter(|it| &***it != DEFAULT_CONTEXT);
        let is_possible = subject.as_str().len() <= SUBJECT_BYTES_MAX;
        let others = others.take_while(|_| is_possible).map(|it| Subject::in_context(it, subject.name()));
        let mut existing = others.filter(|it| self.subjects.contains_key(it));
        existing.find_map(|other| find(&other).ok().map(|found| (other, found))).ok_or(error)
    }

    /// Returns every subject in ascending order, with all its versions.
    pub fn subjects(&self) -> impl Iterator<Item = (&Subject, &[Version])> {
        self.subjects.iter().map(|(subject, versions)| (subject, &versions[..]))
    }

    /// Returns the versions of a subject or of a named context. For the default context, it returns those of all.
    pub(super) fn versions_in<'a>(
        &'a self,
        scope: &'a Subject,
    ) -> impl Iterator<Item = (&'a Subject, &'a Version)> {
        let is_within = move |it: &Subject| match scope.name() {
            "" => it.as_str().starts_with(scope.as_str()),
            _ => it == scope,
        };
        let within = self.subjects.range::<_, Subject>(scope..).take_while(move |(it, _)| is_within(it));
        within.flat_map(|(subject, versions)| versions.iter().map(move |version| (subject, version)))
    }

    /// Returns the contexts that have a schema, and always the default one.
    pub fn contexts(&self) -> Vec<&str> {
        let others =
            self.contexts.iter().filter(|(name, it)| &***name != DEFAULT_CONTEXT && !it.ids.is_empty());
        [DEFAULT_CONTEXT].into_iter().chain(others.map(|(name, _)| &**name)).collect()
    }

    /// Returns the number of contexts that have ever had a schema.
    pub(crate) fn context_count(&self) -> usize {
        self.contexts.len()
    }

    /// Returns the schema with this id in a context. It is found even if all its versions are soft-deleted.
    pub fn schema(&self, context: &str, id: i32) -> Option<&Arc<StoredSchema>> {
        Some(&self.contexts.get(context)?.ids.get(&id)?.schema)
    }

    /// Returns the schema with this id for a client that names the subject of its record, or an empty one.
    ///
    /// A subject without a qualifier can be in any context. That in which the subject has the id is preferred.
    pub fn schema_for(&self, subject: &Subject, id: i32) -> Option<&Arc<StoredSchema>> {
        let is_open = subject.context() == DEFAULT_CONTEXT && !subject.name().is_empty();
        let mut usages = self.contexts.values().take_while(|_| is_open).filter_map(|it| it.ids.get(&id));
        let preferred = usages.find(|it| it.versions.iter().any(|(user, _)| user.name() == subject.name()));
        preferred.map(|it| &it.schema).or_else(|| self.schema(subject.context(), id))
    }

    /// Returns the schemas with this guid. There are several if one schema is in several contexts.
    pub fn schemas_with_guid(&self, guid: Guid) -> &[Arc<StoredSchema>] {
        self.guids.get(&guid).map_or(&[], |schemas| schemas)
    }

    /// Returns the schemas of a context by ascending id.
    pub(super) fn schemas_in(&self, context: &str) -> impl Iterator<Item = &Arc<StoredSchema>> {
        self.contexts.get(context).into_iter().flat_map(|it| it.ids.values().map(|usage| &usage.schema))
    }

    /// Returns the versions that have the id of `schema`.
    pub fn versions_of(&self, schema: &StoredSchema) -> impl Iterator<Item = (&Subject, &Version)> {
        let usage = self.contexts.get(&*schema.context).and_then(|context| context.ids.get(&schema.id));
        usage.into_iter().flat_map(|usage| usage.versions.iter()).filter_map(|(subject, number)| {
            let versions = self.versions(subject.as_str());
            Some((subject, &versions[versions.binary_search_by_key(number, |it| it.number).ok()?]))
        })
    }

    /// Returns the versions whose schema references a version of `subject` that `is_target` accepts.
    pub fn referrers<'a>(
        &'a self,
        subject: &'a Subject,
        is_target: impl Fn(i32) -> bool + 'a,
    ) -> impl Iterator<Item = (&'a Subject, &'a Version)> {
        let all = self.subjects().flat_map(|(user, versions)| versions.iter().map(move |it| (user, it)));
        all.filter(move |(user, version)| {
            let mut references = version.schema.definition.references.iter();
            references
                .any(|it| is_target(it.version) && Subject::relative(&it.subject, user.context()) == *subject)
        })
    }

    /// Returns the highest id that was ever given in a context, or 0.
    pub fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// Returns the records that raise the highest id of every context by `gap`. A restore appends them, because records
    /// in the tier may use ids that were given after the backup.
    pub fn raise_highest_ids(&self, gap: i32) -> Vec<Record> {
        let others = self.contexts.keys().map(|name| &**name).filter(|name| *name != DEFAULT_CONTEXT);
        let raise = |name| highest_id_record(name, self.highest_id(name).saturating_add(gap));
        [DEFAULT_CONTEXT].into_iter().chain(others).map(raise).collect()
    }

    /// Returns the record that keeps the highest id of a context when its schema is removed, unless the topic has it.
    pub(super) fn keep_highest_id(&self, name: &str) -> Option<Record> {
        let context = self.contexts.get(name).filter(|it| it.recorded_id < it.highest_id)?;
        Some(highest_id_record(name, context.highest_id))
    }

    /// Returns a tombstone for every spelling of a key. Compaction would otherwise bring an older record back.
    pub(super) fn tombstones(&self, key: &Key) -> impl Iterator<Item = Record> + use<> {
        let spellings = self.spellings.get(key).cloned().unwrap_or_default();
        spellings.into_iter().chain([key.bytes()]).map(|key| Record { key, value: None })
    }
}

fn highest_id_record(context: &str, id: i32) -> Record {
    Key::HighestId(Subject::in_context(context, "")).record(id.to_string().into_bytes())
}
