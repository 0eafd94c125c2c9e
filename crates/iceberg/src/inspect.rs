//! Compares tables with their topics, and sets their offsets. Outages are reported, not waited for.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Admin;
use ottla_tables::{History, Layout, Offsets, TableMetadata, table_name};

use crate::catalog::Catalog;
use crate::cluster::{Cluster, Topic};
use crate::config::Config;
use crate::error::{Error, Result};
use crate::files::Files;
use crate::group::{Divergence, Group, Stop};
use crate::memory::Memory;
use crate::open::stored_offsets;
use crate::system::Retries;
use crate::table::Table;
use crate::{last_rows, position, snapshots};

const ADOPT_ATTEMPTS: usize = 5;
/// The warning for an adoption that keeps the offsets despite [`Divergence::Unknown`].
const UNREAD_GROUP: &str = "cannot read the group ottla-iceberg; if a writer has stopped for a truncated log, any new \
                            records before these offsets are skipped";

/// The access to the topics and the tables of one config.
pub struct Inspector {
    config: Config,
    cluster: Cluster,
    group: Group,
    catalog: Arc<Catalog>,
}

/// The state of one topic's table.
pub struct TableStatus {
    /// The namespace and the name.
    pub table: String,
    /// Each partition of the topic.
    pub partitions: Vec<PartitionStatus>,
    /// The time of the last commit of offsets.
    pub last_commit_ms: Option<i64>,
    /// The problem that would make a run stop the table. If there is one, the lag is unknown.
    pub problem: Option<Error>,
    /// The stop that a writer has stored in the group. It covers the problems that only copying reveals.
    pub stop: Option<Stop>,
    /// What could not be checked.
    pub warning: Option<String>,
}

/// The position of a table in one partition.
pub struct PartitionStatus {
    /// The partition.
    pub partition: i32,
    /// The next offset to copy. Without a table, it is the log start offset.
    pub next_offset: i64,
    /// The last stable offset.
    pub end_offset: i64,
    /// The offsets that were deleted before they were copied, including those that the next run will skip.
    pub skipped_offsets: i64,
}

/// Where an adopted topic is continued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// At the table's offsets.
    Kept,
    /// At the table's offsets, without comparing its last rows with the topic.
    Forced,
    /// At the log start offsets.
    Earliest,
    /// Where the rows of the table end.
    Rows,
}

/// The change of a table's offsets. It fails if they change before it is committed.
pub struct AdoptPlan {
    /// The stored offsets, if the table has any.
    pub before: Option<Offsets>,
    /// The state afterwards.
    pub after: TableStatus,
    /// The id of the snapshot that the stored offsets belong to, if the table was rolled back past that snapshot and it
    /// has not expired.
    pub rolled_back: Option<i64>,
    /// Whether the offsets stay as they are, and the snapshots show no difference from them.
    pub is_intact: bool,
    table: Table,
}

impl Inspector {
    /// Prepares the catalog, without sending a request.
    pub fn new(config: Config, admin: Admin) -> Result<Self> {
        let catalog = Arc::new(Catalog::new(&config, Files::open(&config.store)?)?);
        let group = Group::new(admin.clone(), &config);
        Ok(Self { cluster: Cluster::new(admin, &config.client), group, catalog, config })
    }

    /// Returns the names of the topics to copy, with those that the config names and the ACLs hide.
    pub async fn topics(&self) -> Result<Vec<Arc<str>>> {
        let found = self.cluster.matching(&self.config.topics, &self.cluster.internal_topics().await?)?;
        let denied = self.cluster.unlisted(&self.config.topics).await?.denied.into_iter().map(Arc::from);
        Ok(found.iter().map(|it| Arc::clone(&it.name)).chain(denied).collect())
    }

    /// Returns a warning for each topic that the config names and that does not exist.
    pub async fn warnings(&self) -> Result<Vec<String>> {
        Ok(self.cluster.unlisted(&self.config.topics).await?.warnings().collect())
    }

    /// Returns the path of a local catalog that does not exist, as before the first run. It then has no tables.
    pub fn missing_directory(&self) -> Option<&str> {
        let path = self.catalog.files.root.strip_prefix("file://").filter(|_| self.config.rest.is_none())?;
        matches!(std::fs::exists(path), Ok(false)).then_some(path)
    }

    fn topic(&self, name: &str) -> Result<Topic> {
        self.cluster.topic(name)?.ok_or_else(|| {
            Error::Permanent(format!("the topic {name} does not exist, or this user lacks READ on it"))
        })
    }

    /// Returns the stops that writers have stored, by topic, or a warning.
    pub async fn stops(&self) -> Result<BTreeMap<String, Stop>, String> {
        self.group.stops().await
    }

    /// Returns the state of one of the [topics](Self::topics), for which a writer may have stored a `stop`. Changes
    /// nothing.
    pub async fn status(&self, name: &str, stop: Option<&Stop>) -> Result<TableStatus> {
        let topic = self.topic(name)?;
        let loaded = match self.missing_directory() {
            Some(_) => Ok(None),
            None => self.catalog.load(&table_name(name)).await,
        };
        let (version, warning) = match loaded {
            Err(Error::NotFound(text)) => (None, Some(format!("{text}; a run tries to create the table"))),
            loaded => (loaded?, None),
        };
        let offsets = match version.as_ref().map_or(Ok(None), |it| stored_offsets(&it.metadata, name))? {
            Some(offsets) => offsets,
            None => self.cluster.earliest(&topic).await?,
        };
        let stop = stop.filter(|it| !it.is_over(&offsets)).cloned();
        let mut status = TableStatus { stop, warning, ..self.compare(&topic, &offsets).await? };
        let Some(version) = version else { return Ok(status) };
        status.problem = status.problem.or(version.metadata.divergence().map(Error::Diverged));
        if status.problem.is_some() {
            // If the table was rolled back and the topic's identity has changed too, report the rollback. It must be
            // repaired before the topic can be adopted.
            let history = position::history(&self.catalog.files, &version.metadata).await;
            if offsets.source != topic.source && history.is_ok_and(|it| it.differs()) {
                status.problem = Some(History::error(name).into());
            }
        } else {
            let checked = self.check_table(&topic, &version.metadata, &offsets).await;
            status.warning = matches!(checked, Ok(History::Unknown)).then(|| position::UNVERIFIED.into());
            status.problem = checked.err();
        }
        Ok(status)
    }

    /// Checks the table as a run would when it opens the table and makes its first commit.
    async fn check_table(&self, topic: &Topic, table: &TableMetadata, offsets: &Offsets) -> Result<History> {
        let files = &self.catalog.files;
        files.locate(&format!("{}/data", table.location))?;
        let history =
            position::check(files, table, offsets, &self.cluster.check(topic, offsets).await?).await?;
        Layout::of(table)?;
        let Some(snapshot) = table.current_snapshot() else { return Ok(history) };
        let Err(error) = snapshots::read_list(files, snapshot).await else { return Ok(history) };
        // The snapshot may have expired meanwhile.
        let latest = self.catalog.load(&table_name(&topic.source.topic)).await?;
        if latest.is_some_and(|it| it.metadata.current_snapshot() != Some(snapshot)) {
            Ok(history)
        } else {
            Err(error)
        }
    }

    async fn compare(&self, topic: &Topic, offsets: &Offsets) -> Result<TableStatus> {
        let starts = self.cluster.earliest(topic).await?;
        let status = |(partition, end_offset)| PartitionStatus {
            partition,
            next_offset: offsets.position(partition).offset,
            end_offset,
            skipped_offsets: (starts.position(partition).offset - offsets.position(partition).offset)
                .max(0)
                .saturating_add(offsets.skipped.get(&partition).copied().unwrap_or(0)),
        };
        Ok(TableStatus {
            table: format!("{}.{}", self.config.namespace, table_name(&topic.source.topic)),
            partitions: self.cluster.last_stable_offsets(topic).await?.into_iter().map(status).collect(),
            last_commit_ms: offsets.committed_ms,
            problem: self.cluster.check(topic, offsets).await.err(),
            stop: None,
            warning: None,
        })
    }

    /// Plans an adoption, which binds a table to the current ids of its topic. With [`Restart::Rows`] it plans a
    /// repair, which moves the table's offsets to where its rows end.
    ///
    /// Fails if offsets that are kept are past the topic's end, or if the topic's records before them differ from the
    /// table's rows.
    pub async fn plan_adoption(&self, name: &str, restart: Restart) -> Result<AdoptPlan> {
        let topics = self.topics().await?;
        let topic = self.topic(name)?;
        if !topics.contains(&name.into()) {
            return Err(Error::Config(format!("iceberg.topics does not select the topic {name}")));
        }
        let version = self.catalog.load(&table_name(name)).await?;
        let version =
            version.ok_or_else(|| Error::Permanent(format!("the topic {name} has no table yet")))?;
        let metadata = &version.metadata;
        let before = metadata.offsets()?;
        let mut after = self.cluster.earliest(&topic).await?;
        // The table may belong to another topic with the same table name. It can change hands only if that topic is
        // deleted, and only by starting from the earliest offsets.
        if let Some(owner) = before.as_ref().map(|it| &it.source).filter(|it| it.topic != name)
            && (restart != Restart::Earliest || self.cluster.topic(&owner.topic)?.is_some())
        {
            owner.check(&topic.source)?;
        }
        let history = position::history(&self.catalog.files, metadata).await?;

        let keeps_offsets = matches!(restart, Restart::Kept | Restart::Forced);
        if keeps_offsets {
            self.keep_offsets(&topic, metadata, &history, &mut after).await?;
            after.skipped = before.as_ref().map(|it| it.skipped.clone()).unwrap_or_default();
        }
        after.has_restarted = match restart {
            Restart::Earliest => Some(true),
            _ => before.as_ref().map_or(Some(false), |it| it.has_restarted),
        };
        let access = (&*self.catalog.files, &self.cluster);
        let mut warning = None;
        if restart == Restart::Rows {
            let stored = match (&before, history.clone()) {
                (None, History::EndsAt(offsets)) => offsets,
                _ => stored_offsets(metadata, name)?.unwrap_or(after),
            };
            (after, warning) = position::actual(access, metadata, &topic, &stored).await?;
        }
        after.committed_ms = after.committed_ms.max(before.as_ref().and_then(|it| it.committed_ms));
        // An adoption also releases a table whose group stays unavailable.
        after.uses_group = restart == Restart::Rows && before.as_ref().is_some_and(|it| it.uses_group);

        let mut status = TableStatus { warning, ..self.compare(&topic, &after).await? };
        // A repair proceeds despite a problem, because the rows may be those of an earlier topic. The next run then
        // demands an adoption.
        if let Some(problem) = status.problem.clone().filter(|_| restart != Restart::Rows) {
            return Err(problem);
        }
        let divergence = match (metadata.divergence(), &before) {
            (None, Some(before)) => match self.group.divergence(before).await {
                Divergence::Stored(cause) => Some(cause),
                Divergence::Absent | Divergence::Unused => None,
                // The repair's commit would end a stop that only the group has.
                Divergence::Unknown(error) if restart == Restart::Rows => return Err(error),
                Divergence::Unknown(_) => {
                    status.warning = keeps_offsets.then(|| UNREAD_GROUP.into());
                    None
                }
            },
            (stored, _) => stored,
        };
        match (restart, &before, divergence) {
            (Restart::Kept, Some(before), _) if before.source != topic.source => {
                status.warning = last_rows::check(access, metadata, &topic, before).await?;
            }
            (Restart::Kept | Restart::Forced, _, Some(_)) => {
                status.warning = Some(
                    "the log has been truncated, so any new records before these offsets are skipped".into(),
                );
            }
            // Committing the repair would clear the recorded divergence. That is right only if the table was rolled
            // back to rows that the topic still has.
            (Restart::Rows, _, Some(cause)) => match last_rows::check(access, metadata, &topic, &after).await
            {
                Ok(None) if history.differs() => {}
                Err(error) if !error.is_permanent() => return Err(error),
                _ => return Err(Error::Diverged(cause)),
            },
            _ => {}
        }

        let rolled_back = rolled_back_snapshot(metadata, &history, before.as_ref());
        let is_intact = !history.differs() && before.as_ref() == Some(&after);
        let share = Memory::new(self.config.buffer_bytes).share();
        let table = Table::new(Arc::clone(&self.catalog), (version, history), after, share)?;
        Ok(AdoptPlan { before, after: status, rolled_back, is_intact, table })
    }

    /// Moves the positions in `after` to the table's stored offsets, if it has any. Fails if the table needs a repair
    /// first, or if it has records of a partition that the topic lacks.
    async fn keep_offsets(
        &self,
        topic: &Topic,
        table: &TableMetadata,
        history: &History,
        after: &mut Offsets,
    ) -> Result<()> {
        let name = &topic.source.topic;
        let Some(kept) = stored_offsets(table, name)? else { return Ok(()) };
        // An operator who adopts a new topic id may not know that the table was rolled back.
        let hides_rollback = history.differs() && kept.source != topic.source;
        // If the table's properties were restored from an older version, its rows are ahead of the kept offsets, and
        // records would be copied twice.
        let ends = position::no_ends(topic);
        if hides_rollback || position::is_ahead(&self.catalog.files, table, (history, &kept), &ends).await? {
            return Err(History::error(name).into());
        }
        for partition in kept.positions.keys().filter(|it| !after.positions.contains_key(it)) {
            kept.check_end(*partition, 0)?;
        }
        // Keep the offsets but drop their leader epochs, which belong to the earlier log.
        for (partition, position) in &mut after.positions {
            *position = kept.position(*partition).offset.into();
        }
        Ok(())
    }

    /// Commits the new offsets with an empty snapshot, which fences any writer that still has the old ones.
    pub async fn adopt(&self, AdoptPlan { mut table, .. }: AdoptPlan) -> Result<()> {
        self.catalog.prepare().await?;
        let mut retries = Retries::default();
        for _ in 1..ADOPT_ATTEMPTS {
            match table.commit().await {
                Err(error) if table.is_committing() && !error.is_permanent() => {
                    retries.failed(None, &error).await
                }
                result => return result,
            }
        }
        table.commit().await
    }

    /// Returns the config of a run that copies a topic's records up to `offsets`.
    pub fn into_config_up_to(self, offsets: &Offsets) -> Result<Config> {
        self.config
            .only(&offsets.source.topic, offsets.positions.iter().map(|it| (*it.0, it.1.offset)).collect())
    }
}

impl AdoptPlan {
    /// Returns the offsets that will be committed.
    pub fn offsets(&self) -> &Offsets {
        &self.table.offsets
    }
}

/// Returns the value of [`AdoptPlan::rolled_back`]. `stored` are the offsets in the table's property.
fn rolled_back_snapshot(table: &TableMetadata, history: &History, stored: Option<&Offsets>) -> Option<i64> {
    let (id, _) = table.anchor()?;
    // If the rows are newer than the property, the property was restored, and no snapshot was rolled back.
    let stored_ms = stored.and_then(|it| it.committed_ms);
    let is_property_restored = matches!(history, History::EndsAt(rows) if rows.committed_ms > stored_ms);
    (history.differs() && !is_property_restored && table.snapshots.contains_key(&id)).then_some(id)
}
