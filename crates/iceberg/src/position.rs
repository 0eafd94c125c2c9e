//! Finds the Kafka offsets at which a table's rows really end. They can differ from the offsets in the table property
//! `ottla.offsets`, for example after another tool has rolled the table back.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_tables::{Commit, History, Layout, Offsets, Past, TableMetadata};

use parquet::errors::ParquetError;

use tracing::warn;

use crate::catalog::Catalog;
use crate::cluster::{ByPartition, Cluster, Topic};
use crate::error::{Error, Result};
use crate::files::Files;
use crate::rows::{self, DataFile};
use crate::system::blocking;

/// The warning for [`History::Unknown`].
pub const UNVERIFIED: &str = "cannot rule out a rollback of the table: the writer's last snapshot has expired, and the \
                              metadata files that had it are gone or compressed";

type Found = BTreeMap<i32, Rows>;

/// The rows of one partition in a range of offsets.
#[derive(Clone, Copy, Default)]
struct Rows {
    /// The offset after the last row.
    next: i64,
    count: i128,
    /// The sum of the rows' offsets. With the count alone, a duplicate could hide a gap.
    sum: i128,
}

impl Rows {
    fn add(&mut self, other: Self) {
        *self = Self {
            next: self.next.max(other.next),
            count: self.count + other.count,
            sum: self.sum + other.sum,
        };
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scan {
    /// Finds only each partition's last row. Files below a row that was already found are skipped, so the count is too
    /// low.
    Last,
    All,
}

/// Compares a table's snapshots with its property `ottla.offsets`. If the relevant snapshots have expired, it reads
/// them from earlier versions of the table's metadata.
pub async fn history(files: &Files, table: &TableMetadata) -> Result<History> {
    let Some(mut past) = Past::of(table) else { return Ok(History::of(table)?) };
    for url in past.urls() {
        // Another tool may delete, move or compress a version, and that must not stop the table.
        let file = if files.locate(url).is_ok() { find_version(files, table, url).await? } else { None };
        let earlier = file.and_then(|it| TableMetadata::parse(serde_json::from_slice(&it).ok()?).ok());
        if earlier.is_none_or(|it| !past.add(&it)) {
            break;
        }
    }
    Ok(past.history()?)
}

/// Returns an earlier version of a table, or `None` if it is gone.
///
/// S3 reports a missing key as access denied if the caller may not list the bucket. A denial therefore counts as a
/// missing file if the store serves a current file of the table, and then denies this one again.
async fn find_version(files: &Files, table: &TableMetadata, url: &str) -> Result<Option<Bytes>> {
    match (files.find(url).await, table.current_snapshot()) {
        (Err(Error::Refused(_)), Some(snapshot)) => files.get(&snapshot.manifest_list).await?,
        (found, _) => return found,
    };
    match files.find(url).await {
        Err(Error::Refused(_)) => Ok(None),
        found => found,
    }
}

/// Checks that the rows end at the `stored` offsets, and returns the history. Only a table whose snapshots have expired
/// may need its files read.
pub async fn check(
    files: &Files,
    table: &TableMetadata,
    stored: &Offsets,
    log_ends: &ByPartition,
) -> Result<History> {
    let (history, topic) = (history(files, table).await?, &stored.source.topic);
    if history.differs() || is_ahead(files, table, (&history, stored), log_ends).await? {
        return Err(History::error(topic).into());
    }
    if history == History::Unknown {
        warn!(topic, "{UNVERIFIED}");
    }
    Ok(history)
}

/// Returns whether the rows end after the `stored` offsets, so that records would be copied twice.
pub async fn is_ahead(
    files: &Files,
    table: &TableMetadata,
    (history, stored): (&History, &Offsets),
    log_ends: &ByPartition,
) -> Result<bool> {
    match history {
        History::EndsAt(offsets) => {
            let mut positions = offsets.positions.iter().filter(|_| offsets.source == stored.source);
            Ok(offsets.committed_ms > stored.committed_ms
                || positions.any(|(id, it)| it.offset > stored.position(*id).offset))
        }
        History::Agrees | History::Behind => Ok(false),
        History::Unknown => match rows_past(files, table, stored, log_ends).await {
            // Another tool may write any format, and that must not stop the table.
            Err(Error::Permanent(cause)) => {
                warn!(
                    topic = stored.source.topic,
                    "cannot check that the table's rows end at its offsets: {cause}"
                );
                Ok(false)
            }
            found => Ok(!found?.is_empty()),
        },
    }
}

/// Checks whether the table's rows end at the offsets in its property `ottla.offsets`, and returns `true` if they are
/// known to end elsewhere.
///
/// A mismatch is recorded in the table's properties, because the snapshots that prove it may expire. The record is
/// removed once the rows and the offsets agree again.
pub async fn record(catalog: &Catalog, name: &str) -> Result<bool> {
    let Some(version) = catalog.load(name).await? else { return Ok(false) };
    let history = history(&catalog.files, &version.metadata).await?;
    if history != History::Unknown && !history.is_noted_in(&version.metadata) {
        catalog.commit(name, &version, &Commit::Finding(&history)).await?;
    }
    Ok(history.differs())
}

/// Returns the offsets at which the rows end, and a warning if earlier records may be missing too.
pub async fn actual(
    (files, cluster): (&Files, &Cluster),
    table: &TableMetadata,
    topic: &Topic,
    stored: &Offsets,
) -> Result<(Offsets, Option<String>)> {
    match history(files, table).await? {
        History::Agrees => Ok((stored.clone(), None)),
        History::EndsAt(offsets) if table.has_only_own_rows_added() => Ok((offsets, None)),
        History::EndsAt(offsets) => Ok((after_added_rows(files, table, topic, stored, offsets).await?, None)),
        History::Unknown => {
            let found = rows_past(files, table, stored, &no_ends(topic)).await?;
            Ok((advanced(stored.clone(), found), None))
        }
        History::Behind if stored.has_restarted == Some(true) => Err(ambiguous_rows(topic)),
        History::Behind => after_remaining_rows((files, cluster), table, topic, stored).await,
    }
}

/// Returns where the rows end if another tool has added rows after this writer's snapshot with `offsets`. That tool
/// may have added some of the rolled-back files again. Fails unless the added rows continue without a gap.
async fn after_added_rows(
    files: &Files,
    table: &TableMetadata,
    topic: &Topic,
    stored: &Offsets,
    offsets: Offsets,
) -> Result<Offsets> {
    let is_property_restored = stored.committed_ms < offsets.committed_ms;
    let has_restarted = if is_property_restored { offsets.has_restarted } else { stored.has_restarted };
    let found = find_rows(files, table, ranges_past(&offsets, &no_ends(topic)), -1, Scan::All).await?;
    if has_restarted != Some(false) && !found.is_empty() {
        return Err(ambiguous_rows(topic));
    }
    if let Some(gap) = describe_gap(&found, |it| offsets.position(it).offset) {
        return Err(Error::Permanent(format!(
            "another tool has added rows, and {gap}. If the topic still has those records, roll that change back and \
             repeat this command. `ottla iceberg adopt FILE {}` accepts the rows as they are",
            topic.source.topic
        )));
    }
    Ok(advanced(offsets, found))
}

/// Returns where the rows end if no snapshot shows that, by reading all rows before the `stored` offsets. Also returns
/// a warning if those rows have a gap.
async fn after_remaining_rows(
    (files, cluster): (&Files, &Cluster),
    table: &TableMetadata,
    topic: &Topic,
    stored: &Offsets,
) -> Result<(Offsets, Option<String>)> {
    let log_starts = cluster.earliest(topic).await?;
    let mut without_rows = stored.clone();
    for (partition, it) in &mut without_rows.positions {
        // A leader epoch shows that records of this partition were copied before. If no row is left, the partition
        // restarts at 0, so that the next run counts the records that the topic has since deleted as skipped.
        let start = if it.leader_epoch.is_some() { 0 } else { log_starts.position(*partition).offset };
        *it = it.offset.min(start).into();
    }
    let ranges = stored.positions.iter().map(|(partition, it)| (*partition, 0..it.offset));
    let found =
        find_rows(files, table, ranges.filter(|it| !it.1.is_empty()).collect(), -1, Scan::All).await?;
    // A gap looks the same as rows that a user has deleted on purpose, and those must not return. So a gap only causes
    // a warning.
    let warning = describe_gap(&found, |_| 0).map(|gap| {
        format!(
            "{gap}. Those without a row count as deleted, and are not copied again; another iceberg.namespace gets \
             all records that the topic has"
        )
    });
    Ok((advanced(without_rows, found), warning))
}

/// Moves the position of each partition in `found` past its last row.
fn advanced(mut offsets: Offsets, found: Found) -> Offsets {
    offsets.positions.extend(found.into_iter().map(|(partition, rows)| (partition, rows.next.into())));
    offsets
}

fn ambiguous_rows(topic: &Topic) -> Error {
    Error::Permanent(format!(
        "the table may also have rows of an earlier log, so its rows do not show which records are missing. Copy the \
         topic to a new table, with another iceberg.namespace, or add all of it with `ottla iceberg adopt FILE {} \
         --to-earliest`",
        topic.source.topic
    ))
}

/// Describes the first partition that does not have one row for each offset from its `first` one to its last row.
fn describe_gap(found: &Found, first: impl Fn(i32) -> i64) -> Option<String> {
    found.iter().find_map(|(partition, rows)| {
        let (first, last) = (first(*partition), rows.next - 1);
        let count = i128::from(rows.next - first);
        let is_complete = (rows.count, 2 * rows.sum) == (count, count * (i128::from(first) + i128::from(last)));
        (!is_complete).then(|| {
            format!("the offsets {first} to {last} of partition {partition} do not have one row each, but {} in all", rows.count)
        })
    })
}

/// Returns the rows at or past the `stored` offsets, whose records the next run would copy a second time.
async fn rows_past(
    files: &Files,
    table: &TableMetadata,
    stored: &Offsets,
    log_ends: &ByPartition,
) -> Result<Found> {
    if stored.has_restarted != Some(false) {
        return Ok(Found::new());
    }
    let after = table.anchor().map_or(-1, |it| it.1);
    find_rows(files, table, ranges_past(stored, log_ends), after, Scan::Last).await
}

/// Returns unlimited log ends, for an adoption or a repair. The real ends could hide rows: after a failover, the topic
/// may be a copy that ends before the table's rows do.
pub fn no_ends(topic: &Topic) -> ByPartition {
    topic.partitions.iter().map(|it| (it.partition, i64::MAX)).collect()
}

fn ranges_past(offsets: &Offsets, ends: &ByPartition) -> BTreeMap<i32, Range<i64>> {
    let ranges = ends.iter().map(|(partition, end)| (*partition, offsets.position(*partition).offset..*end));
    ranges.filter(|it| !it.1.is_empty()).collect()
}

/// Returns a summary of each partition's rows within its offset range in `ranges`, and omits partitions without such
/// rows. Reads only the data files whose Iceberg sequence number is greater than `after`, so -1 excludes none.
async fn find_rows(
    files: &Files,
    table: &TableMetadata,
    mut ranges: BTreeMap<i32, Range<i64>>,
    after: i64,
    scan: Scan,
) -> Result<Found> {
    let mut found = Found::new();
    if ranges.is_empty() || table.current_snapshot().is_none() {
        return Ok(found);
    }
    let ids = Layout::of(table)?.position_ids();
    for (url, offsets) in rows::data_files(files, table, after).await? {
        if ranges.values().any(|it| it.start <= *offsets.end() && *offsets.start() < it.end) {
            let (file, wanted) = (files.get(&url).await?, ranges.clone());
            let read = blocking(move || count_rows(file, ids, &wanted)).await;
            for (partition, rows) in read.map_err(|cause| Error::damaged(&url, cause))? {
                found.entry(partition).or_default().add(rows);
                if scan == Scan::Last {
                    ranges.entry(partition).and_modify(|it| it.start = rows.next);
                }
            }
        }
    }
    Ok(found)
}

/// Returns a summary of the rows that one Parquet file has in each partition's offset range. `ids` are the field ids of
/// the partition column and the offset column.
fn count_rows(file: Bytes, ids: [i32; 2], ranges: &BTreeMap<i32, Range<i64>>) -> Result<Found, ParquetError> {
    let mut found = Found::new();
    DataFile::open(file)?.for_each_position(ids, |partition, offset, _| {
        if ranges.get(&partition).is_some_and(|range| range.contains(&offset)) {
            found.entry(partition).or_default().add(Rows { next: offset + 1, count: 1, sum: offset.into() });
        }
    })?;
    Ok(found)
}
