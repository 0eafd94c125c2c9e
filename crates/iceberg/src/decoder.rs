//! The schemas of one topic's records, and their plans.
//!
//! A record whose schema is unusable becomes an error row, and that row stays in the table. A schema therefore counts
//! as unusable only if a working registry reports that twice, [`CONFIRMATION_DELAY`] apart. This *verdict* applies only
//! to the records that existed before it, because the schema may still be registered later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::RecordRef;
use ottla_client::consumer::{EncodedBatch, RecordRefs};
use ottla_registry_client::{RegistryClient, RegistryError, SchemaCache};
use ottla_schemas::limits::PAYLOAD_STEPS_MAX;
use ottla_schemas::shape::Shape;
use ottla_schemas::store::{Deleted, Selector, Subject};
use ottla_schemas::{Budget, Cache, Format, Framed, Part, Payload, Schema, SchemaKey};
use ottla_tables::{Error as Invalid, Plan};
use ottla_timers::Timer;
use tracing::info;

use crate::cluster::ByPartition;
use crate::error::{Error, Result};
use crate::memory::SMALL_BATCH_BYTES;
use crate::system::blocking;

/// The time that an instance of a registry gets to learn of a new schema.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(5);
/// The most schema ids that are confirmed together, after a single [`CONFIRMATION_DELAY`].
const CONFIRMED_AT_ONCE_MAX: usize = 20_000;
/// The most verdicts that are kept for later fetches.
const VERDICTS_KEPT_MAX: usize = 1000;
/// The size limit of each of a table's two caches: that of schemas and that of plans.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The most memory that a plan needs for one type.
const PLAN_BYTES_PER_SHAPE: usize = 512;
/// The memory for validating and visiting one payload.
const PAYLOAD_BYTES_MAX: usize = 64 << 20;

pub struct Registry {
    client: RegistryClient,
    cache: SchemaCache,
}

impl Registry {
    pub fn new(client: RegistryClient) -> Arc<Self> {
        Arc::new(Self { cache: SchemaCache::new(client.clone()), client })
    }
}

pub struct Decoder {
    registry: Arc<Registry>,
    subject: Subject,
    converts_times: bool,
    /// The schema of all records, if they name none.
    latest: Option<SchemaKey>,
    schemas: Cache<SchemaKey, Loaded>,
    plans: Cache<PlanKey, Result<Plan, Invalid>>,
    /// The verdicts: why each schema is unusable, and the end offsets of the records to which that applies.
    unusable: BTreeMap<SchemaKey, (Invalid, Arc<ByPartition>)>,
    loads: u64,
}

struct Loaded {
    schema: Arc<Schema>,
    /// The value of `kafka_schema`.
    name: String,
    /// The number of this load, which keys the schema's plans. A replaced registry may return another schema for the
    /// same id, and the old plans would not fit that schema.
    load: u64,
}

/// A loaded schema, and one of its root types.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlanKey(u64, usize);

/// The reason why a value cannot be put into columns now.
pub enum Obstacle {
    Invalid(Invalid),
    /// The caller must [load](Decoder::load) the schema.
    Schema(SchemaKey),
    /// The value is valid, and the caller must [set a plan](Decoder::set_plan) for its shape.
    Plan(PlanKey, Shape),
}

/// The records of a fetch after the current one.
pub struct Upcoming<'a> {
    pub records: RecordRefs<'a>,
    /// The current batch, and the later ones.
    pub batches: &'a [EncodedBatch],
    /// End offsets that the topic is known to have had.
    pub ends: ByPartition,
}

pub fn payload_budget() -> Budget {
    Budget::new(PAYLOAD_STEPS_MAX, PAYLOAD_BYTES_MAX)
}

impl Decoder {
    pub fn new(registry: Arc<Registry>, topic: &str, converts_times: bool) -> Self {
        let (schemas, plans) = (Cache::new(CACHE_BYTES_MAX), Cache::new(CACHE_BYTES_MAX));
        let subject = Subject::new(&format!("{topic}-value"));
        Self {
            registry,
            subject,
            converts_times,
            latest: None,
            schemas,
            plans,
            unusable: BTreeMap::new(),
            loads: 0,
        }
    }

    /// Frees the cached schemas and plans, which a table needs only while it reads.
    pub fn clear(&mut self) {
        self.schemas = Cache::new(CACHE_BYTES_MAX);
        self.clear_plans();
        self.trim_verdicts();
    }

    pub fn clear_plans(&mut self) {
        self.plans = Cache::new(CACHE_BYTES_MAX);
    }

    fn trim_verdicts(&mut self) {
        if self.unusable.len() > VERDICTS_KEPT_MAX {
            self.unusable.clear();
        }
    }

    /// Returns a record's value with the schema that it names.
    #[inline]
    pub fn frame<'a>(&self, record: &RecordRef<'a>) -> Option<Framed<'a>> {
        if let Some(key) = self.latest {
            return Some(Framed::bare(key, record.value()?));
        }
        let header = record.headers().filter(|it| it.0 == Part::Value.header().as_bytes()).last();
        Framed::parse(record.value()?, header.and_then(|it| it.1))
    }

    /// Validates a value that is not null. Returns it with the name of its schema and its plan.
    pub fn decode<'a>(
        &'a mut self,
        record: &RecordRef<'a>,
        budget: &Budget,
    ) -> Result<(&'a str, &'a Plan, Payload<'a>), Obstacle> {
        let framed =
            self.frame(record).filter(|it| !matches!(it.key, SchemaKey::Id(..0))).ok_or_else(|| {
                Obstacle::Invalid(Invalid(
                    "the value has no schema id, neither in front nor in a header".into(),
                ))
            })?;
        let Some(Loaded { schema, name, load }) = self.schemas.get(&framed.key) else {
            let verdict = self
                .unusable
                .get(&framed.key)
                .filter(|it| Some(&record.offset().0) < it.1.get(&record.partition()));
            return Err(verdict.map_or(Obstacle::Schema(framed.key), |it| Obstacle::Invalid(it.0.clone())));
        };
        let payload = schema.validated(&framed, budget).map_err(|cause| {
            let has_id =
                self.latest.is_some() && record.value().is_some_and(|it| Framed::parse(it, None).is_some());
            let hint = if has_id {
                "; if the value starts with a schema id, use value_schema_id_prefix"
            } else {
                ""
            };
            Obstacle::Invalid(Invalid(cause.0 + hint))
        })?;
        let key = PlanKey(*load, payload.root());
        if self.plans.get(&key).is_none() {
            match payload.shape(&Budget::default()) {
                Ok(mut shape) => {
                    if self.converts_times {
                        shape.convert_times();
                    }
                    return Err(Obstacle::Plan(key, shape));
                }
                Err(cause) => drop(self.plans.insert(key, Err(cause.into()), 0)),
            }
        }
        match self.plans.get(&key).expect("invariant: a cache keeps its newest entry") {
            Ok(plan) => Ok((name, plan, payload)),
            Err(cause) => Err(Obstacle::Invalid(cause.clone())),
        }
    }

    /// Caches a plan. `shapes` is the number of types in the value's shape, from which the plan's memory is estimated.
    pub fn set_plan(&mut self, key: PlanKey, shapes: usize, plan: Result<Plan, Invalid>) {
        self.plans.insert(key, plan, shapes * PLAN_BYTES_PER_SHAPE);
    }

    /// Makes the subject's latest version the schema of all records. Call it after each fetch, so that the version is
    /// never older than the fetched records. `missing` builds the error for a subject without versions.
    pub async fn use_latest(&mut self, missing: fn(String) -> Error) -> Result<()> {
        for delay in [Duration::ZERO, Timer::SchemaConfirmation.or(CONFIRMATION_DELAY)] {
            tokio::time::sleep(delay).await;
            let (client, subject) = (self.registry.client.clone(), self.subject.clone());
            match blocking(move || client.version(&subject, Selector::Latest, Deleted::Hidden)).await {
                Err(error) if is_verdict(&error) => {}
                // Reading Avro with another version than the writer's would not fail. It would put the values into the
                // wrong columns.
                Ok(found) if found.definition.format == Format::Avro && found.version > 1 => {
                    return Err(Error::Permanent(format!(
                        "{} has several versions, and an Avro value can be read only with the one that wrote it; \
                         value_schema_latest is for Protobuf and JSON",
                        self.subject
                    )));
                }
                found => return Ok(found.map(|it| self.latest = Some(SchemaKey::Id(it.id)))?),
            }
        }
        Err(missing(format!(
            "the schema registry has no subject {}, which value_schema_latest needs",
            self.subject
        )))
    }

    /// Loads a schema. If the registry reports it as unusable, waits and queries again. The other schemas of the fetch
    /// are checked in the same step, so that they share the wait.
    pub async fn load(&mut self, key: SchemaKey, upcoming: Upcoming<'_>) -> Result<()> {
        if self.fetch(key).await?.is_none() {
            return Ok(());
        }
        let (others, ends) = self.scan(upcoming);
        info!(subject = %self.subject, "the registry has no usable schema {key}; asking again in {} s", CONFIRMATION_DELAY.as_secs());
        let mut doubtful = Vec::new();
        for other in others {
            if other != key && self.fetch(other).await?.is_some() {
                doubtful.push(other);
            }
        }
        doubtful.push(key);
        tokio::time::sleep(Timer::SchemaConfirmation.or(CONFIRMATION_DELAY)).await;
        self.trim_verdicts();
        for key in doubtful {
            if let Some(cause) = self.fetch(key).await? {
                self.unusable.insert(key, (cause, Arc::clone(&ends)));
            }
        }
        Ok(())
    }

    /// Returns the schemas that records name, and end offsets that include those records.
    fn scan(
        &self,
        Upcoming { records, batches, mut ends }: Upcoming<'_>,
    ) -> (BTreeSet<SchemaKey>, Arc<ByPartition>) {
        let mut keys = BTreeSet::new();
        let mut add = |records: RecordRefs<'_>| {
            for key in records.filter_map(|it| self.frame(&it)).map(|it| it.key) {
                if keys.len() < CONFIRMED_AT_ONCE_MAX && !matches!(key, SchemaKey::Id(..0)) {
                    keys.insert(key);
                }
            }
        };
        add(records);
        batches
            .iter()
            .skip(1)
            .filter_map(|it| it.decode(SMALL_BATCH_BYTES).ok()?)
            .for_each(|it| add(it.iter()));
        for batch in batches {
            let end = ends.entry(batch.partition().partition).or_default();
            *end = batch.offsets().end.0.max(*end);
        }
        (keys, Arc::new(ends))
    }

    /// Fetches a schema into the cache. Returns the cause if the registry reports that the schema is unknown or
    /// unusable.
    async fn fetch(&mut self, key: SchemaKey) -> Result<Option<Invalid>> {
        if self.schemas.get(&key).is_some() {
            return Ok(None);
        }
        let (registry, subject) = (Arc::clone(&self.registry), self.subject.clone());
        match blocking(move || registry.cache.get_or_fetch(key, &subject)).await {
            Ok((schema, bytes)) => {
                self.loads += 1;
                self.unusable.remove(&key);
                self.schemas.insert(key, Loaded { schema, name: key.to_string(), load: self.loads }, bytes);
                Ok(None)
            }
            // Not every registry has the call for a guid.
            Err(error) if is_verdict(&error) || (error.is_absent() && matches!(key, SchemaKey::Guid(_))) => {
                let state = if error.is_absent() { "is unknown to the registry" } else { "cannot be used" };
                Ok(Some(Invalid(format!("schema {key} {state}: {:.300}", error.to_string()))))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns whether an error is the registry's own statement about the schema or the subject. A bare HTTP status,
/// without one of the API's longer error codes, may come from a proxy or a wrong URL instead.
fn is_verdict(error: &RegistryError) -> bool {
    error.is_specific() && error.code().is_none_or(|code| code >= 1000)
}
