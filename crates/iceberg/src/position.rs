//! Finds where the rows of a table end, if that is not at its offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_tables::{Commit, History, Layout, Offsets, Past, TableMetadata};
use parquet::column::reader::ColumnReader;
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, SerializedFileReader};
use tracing::warn;

use crate::catalog::Catalog;
use crate::cluster::{ByPartition, Cluster, Topic};
use crate::error::{Error, Result};
use crate::files::Files;
use crate::snapshots::read_list;
use crate::system::blocking;

const ROWS_AT_ONCE: usize = 8192;

/// Compares a table's snapshots with its property, together with the expired ones that its earlier versions have.
pub async fn history(files: &Files, table: &TableMetadata) -> Result<History> {
    let Some(mut past) = Past::of(table) else { return Ok(History::of(table)?) };
    for url in past.urls() {
        let earlier = match files.get(url).await {
            Err(error) if !error.is_permanent() => return Err(error),
            // Another tool may delete or compress a version, and that must not stop the table.
            file => file.ok().and_then(|it| TableMetadata::parse(serde_json::from_slice(&it).ok()?).ok()),
        };
        if earlier.is_none_or(|it| !past.add(&it)) {
            break;
        }
    }
    Ok(past.history()?)
}

/// Checks that the rows end at the `stored` offsets. Only a table whose snapshots have expired may need its files read.
pub async fn check(
    files: &Files,
    table: &TableMetadata,
    stored: &Offsets,
    log_ends: &ByPartition,
) -> Result<()> {
    let differs = match history(files, table).await? {
        History::Unknown => match rows_past(files, table, stored, log_ends).await {
            // Another tool may write any format, and that must not stop the table.
            Err(Error::Permanent(cause)) => {
                warn!(
                    topic = stored.source.topic,
                    "cannot check that the table's rows end at its offsets: {cause}"
                );
                false
            }
            found => !found?.is_empty(),
        },
        history => history.differs(),
    };
    if differs { Err(History::error(&stored.source.topic).into()) } else { Ok(()) }
}

/// Stores in a table that its rows do not end at its offsets, if so. The snapshots that show it may expire.
pub async fn record(catalog: &Catalog, name: &str) -> Result<()> {
    let Some(version) = catalog.load(name).await? else { return Ok(()) };
    let history = history(&catalog.files, &version.metadata).await?;
    if history.differs() && !history.is_noted_in(&version.metadata) {
        catalog.commit(name, &version, &Commit::Finding(&history)).await?;
    }
    Ok(())
}

/// Returns the offsets at which the rows end.
pub async fn actual(
    (files, cluster): (&Files, &Cluster),
    table: &TableMetadata,
    topic: &Topic,
    stored: &Offsets,
) -> Result<Offsets> {
    let up_to_stored = |from: &dyn Fn(i32) -> i64| {
        let ranges = stored.positions.iter().map(|(partition, it)| (*partition, from(*partition)..it.offset));
        BTreeMap::from_iter(ranges.filter(|it| !it.1.is_empty()))
    };
    let has_restarted = stored.has_restarted == Some(true);
    let (mut actual, found) = match history(files, table).await? {
        History::Agrees => return Ok(stored.clone()),
        History::EndsAt(offsets) if has_restarted && Past::of(table).is_none() => return Ok(offsets),
        History::EndsAt(_) | History::Behind if has_restarted => {
            return Err(Error::Permanent(format!(
                "the table also has rows of an earlier log, so its rows do not show which records are missing. Copy the \
                 topic to a new table, with another iceberg.namespace, or add all of it with `ottla iceberg adopt FILE {} \
                 --to-earliest`",
                topic.source.topic
            )));
        }
        // Another tool may have added some of the later files again.
        History::EndsAt(offsets) => {
            let mut ranges = up_to_stored(&|it| offsets.position(it).offset);
            // Restored properties are no upper limit.
            if stored.has_restarted == Some(false) && stored.committed_ms < offsets.committed_ms {
                let ends = cluster.check(topic, stored).await?;
                ranges.extend(ends.into_iter().map(|(it, end)| (it, offsets.position(it).offset..end)));
                ranges.retain(|_, it| !it.is_empty());
            }
            let found = next_offsets(files, table, ranges, -1).await?;
            (offsets, found)
        }
        History::Unknown => {
            (stored.clone(), rows_past(files, table, stored, &cluster.check(topic, stored).await?).await?)
        }
        History::Behind => {
            let (mut actual, starts) = (stored.clone(), cluster.earliest(topic).await?);
            for (partition, it) in &mut actual.positions {
                *it = it.offset.min(starts.position(*partition).offset).into();
            }
            (actual, next_offsets(files, table, up_to_stored(&|_| 0), -1).await?)
        }
    };
    actual.positions.extend(found.into_iter().map(|(partition, next)| (partition, next.into())));
    Ok(actual)
}

/// Returns the ends of the rows of records that would be copied next.
async fn rows_past(
    files: &Files,
    table: &TableMetadata,
    stored: &Offsets,
    log_ends: &ByPartition,
) -> Result<ByPartition> {
    let ranges =
        log_ends.iter().map(|(partition, end)| (*partition, stored.position(*partition).offset..*end));
    let ranges =
        BTreeMap::from_iter(ranges.filter(|it| !it.1.is_empty() && stored.has_restarted == Some(false)));
    next_offsets(files, table, ranges, table.anchor().map_or(-1, |it| it.1)).await
}

/// Returns the offset after the last row in each of the `ranges` that has any. It reads only the files that have been
/// written after a sequence number.
async fn next_offsets(
    files: &Files,
    table: &TableMetadata,
    mut ranges: BTreeMap<i32, Range<i64>>,
    after: i64,
) -> Result<ByPartition> {
    let mut found = ByPartition::new();
    let Some(snapshot) = table.current_snapshot().filter(|_| !ranges.is_empty()) else { return Ok(found) };
    let ids = Layout::of(table)?.position_ids();
    for manifest in read_list(files, snapshot).await?.iter().filter(|it| it.has_data_after(after)) {
        let listed = manifest.data_files(&files.get(&manifest.path).await?, ids[1], after);
        for (url, offsets) in listed.map_err(|cause| Error::damaged(&manifest.path, cause))? {
            if ranges.values().any(|it| it.start <= *offsets.end() && *offsets.start() < it.end) {
                let (file, wanted) = (files.get(&url).await?, ranges.clone());
                let read = blocking(move || last_rows(file, ids, &wanted)).await;
                for (partition, last) in read.map_err(|cause| Error::damaged(&url, cause))? {
                    found.insert(partition, last + 1);
                    ranges.entry(partition).and_modify(|it| it.start = last + 1);
                }
            }
        }
    }
    Ok(found)
}

/// Returns the highest offset of a Parquet file in each of the `ranges`. `ids` are those of the two columns.
fn last_rows(
    file: Bytes,
    ids: [i32; 2],
    ranges: &BTreeMap<i32, Range<i64>>,
) -> Result<ByPartition, ParquetError> {
    let (reader, mut last) = (SerializedFileReader::new(file)?, ByPartition::new());
    let malformed = || ParquetError::General("it lacks kafka_partition or kafka_offset".into());
    let columns = reader.metadata().file_metadata().schema_descr().columns();
    let [partition, offset] = ids.map(|id| {
        columns.iter().position(|it| {
            it.self_type().get_basic_info().has_id() && it.self_type().get_basic_info().id() == id
        })
    });
    let (partition, offset) = partition.zip(offset).ok_or_else(malformed)?;
    for index in 0..reader.num_row_groups() {
        let group = reader.get_row_group(index)?;
        let (ColumnReader::Int32ColumnReader(mut first), ColumnReader::Int64ColumnReader(mut second)) =
            (group.get_column_reader(partition)?, group.get_column_reader(offset)?)
        else {
            return Err(malformed());
        };
        loop {
            let (mut partitions, mut offsets, mut levels) = (Vec::new(), Vec::new(), Vec::new());
            let (rows, ..) = first.read_records(ROWS_AT_ONCE, Some(&mut levels), None, &mut partitions)?;
            second.read_records(ROWS_AT_ONCE, Some(&mut levels), None, &mut offsets)?;
            if rows == 0 {
                break;
            } else if (partitions.len(), offsets.len()) != (rows, rows) {
                return Err(malformed());
            }
            let rows = partitions.into_iter().zip(offsets);
            for (partition, offset) in
                rows.filter(|it| ranges.get(&it.0).is_some_and(|range| range.contains(&it.1)))
            {
                last.entry(partition).and_modify(|it| *it = offset.max(*it)).or_insert(offset);
            }
        }
    }
    Ok(last)
}
