//! Checks, before a table adopts a topic, that the topic has the record of each partition's last row.
//!
//! After an unplanned failover to a mirror, the table can be ahead of the mirror's topic. Once producers write to that
//! topic, it reaches the table's offsets with different records, and the table would skip them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_admin::mirror_topics::describe_topic_configs;
use ottla_client::RecordRef;
use ottla_client::consumer::OffsetSpec;
use ottla_model::{Offset, TopicPartition};
use ottla_tables::{Layout, Offsets, TableMetadata};
use parquet::errors::ParquetError;

use crate::cluster::{Cluster, Topic};
use crate::error::{Error, Result};
use crate::files::Files;
use crate::reader::TICK;
use crate::rows::{self, DataFile, Place, StoredRecord};
use crate::system::blocking;

/// The time that the fetch of one record may take. It may come from tiered storage.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of that record's batch after decompression.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The rows with a partition's highest offset. There are several if the table has rows of an earlier log.
type LastRows = BTreeMap<i32, (i64, Vec<StoredRecord>)>;

/// The result of comparing a row with the topic's record at the same offset.
enum Comparison {
    Equal,
    Different,
    /// The log has that offset, but no committed record there.
    NoRecord,
    /// The record has been deleted.
    Unknown,
}

/// Compares each partition's last row before `offsets` with the topic's record at the same offset, and fails if they
/// differ. Returns a warning if a partition cannot be compared.
pub async fn check(
    (files, cluster): (&Files, &Cluster),
    table: &TableMetadata,
    topic: &Topic,
    offsets: &Offsets,
) -> Result<Option<String>> {
    let (name, starts) = (&topic.source.topic, cluster.offsets(topic, OffsetSpec::Earliest).await?);
    // A row's record may legitimately be missing if the topic is compacted, or if the row comes from an earlier log.
    let may_lack_records = offsets.has_restarted == Some(true) || may_be_compacted(cluster, name).await;
    let last_rows = match find(files, table, offsets).await {
        // Another tool may write any format, and that must not prevent an adoption.
        Err(Error::Permanent(cause)) => {
            return Ok(Some(format!("cannot compare the table's last rows with the topic: {cause}")));
        }
        found => found?,
    };
    let mut unknown = Vec::new();
    for (partition, (offset, rows)) in last_rows {
        let comparison = match starts.get(&partition).is_some_and(|start| *start <= offset) {
            true => compare(cluster, &TopicPartition::new(name.as_str(), partition), offset, &rows).await?,
            false => Comparison::Unknown,
        };
        match comparison {
            Comparison::Equal => {}
            Comparison::Unknown => unknown.push(partition.to_string()),
            Comparison::NoRecord if may_lack_records => unknown.push(partition.to_string()),
            Comparison::Different | Comparison::NoRecord => {
                return Err(Error::Permanent(format!(
                    "the table's last row of partition {partition} is not the topic's record at offset {offset}, so \
                     records would be skipped. Copy the topic to a new table, with another iceberg.namespace, or add all \
                     of it with `ottla iceberg adopt FILE {name} --to-earliest`. If only the rows or the timestamps were changed, \
                     use --force"
                )));
            }
        }
    }
    Ok((!unknown.is_empty()).then(|| {
        format!(
            "the topic no longer has the record of the table's last row in partition {}, so it is not certain that it \
             has the same records",
            unknown.join(", ")
        )
    }))
}

async fn may_be_compacted(cluster: &Cluster, topic: &str) -> bool {
    let configs = describe_topic_configs(&cluster.admin, &[topic]).await.remove(topic).and_then(Result::ok);
    configs
        .as_ref()
        .and_then(|it| it.get("cleanup.policy"))
        .is_none_or(|(policy, _)| policy.contains("compact"))
}

/// Returns the last rows before the `offsets`. It reads the files with the highest offsets first.
async fn find(files: &Files, table: &TableMetadata, offsets: &Offsets) -> Result<LastRows> {
    let (layout, mut found) = (Layout::of(table)?, LastRows::new());
    let ids = (layout.position_ids(), layout.record_ids());
    let mut listed = rows::data_files(files, table, -1).await?;
    listed.sort_by_key(|(_, bounds)| std::cmp::Reverse(*bounds.end()));
    for (url, bounds) in listed {
        let wanted = offsets.positions.iter().filter_map(|(partition, position)| {
            let range = found.get(partition).map_or(0, |(last, _)| *last)..position.offset;
            (range.start <= *bounds.end() && *bounds.start() < range.end).then_some((*partition, range))
        });
        let wanted = BTreeMap::from_iter(wanted);
        if wanted.is_empty() {
            continue;
        }
        let file = files.get(&url).await?;
        let read = blocking(move || read_last(file, ids, &wanted)).await;
        for (partition, (offset, rows)) in read.map_err(|cause| Error::damaged(&url, cause))? {
            keep_last(found.entry(partition).or_default(), offset, rows);
        }
    }
    Ok(found)
}

fn read_last(
    file: Bytes,
    (position_ids, record_ids): ([i32; 2], [i32; 3]),
    wanted: &BTreeMap<i32, std::ops::Range<i64>>,
) -> Result<LastRows, ParquetError> {
    let (file, mut last) = (DataFile::open(file)?, BTreeMap::<i32, (i64, Vec<Place>)>::new());
    file.for_each_position(position_ids, |partition, offset, place| {
        if wanted.get(&partition).is_some_and(|range| range.contains(&offset)) {
            keep_last(last.entry(partition).or_default(), offset, [place]);
        }
    })?;
    let read = |(partition, (offset, places)): (i32, (i64, Vec<Place>))| {
        let rows: Result<_, ParquetError> =
            places.into_iter().map(|it| file.record(record_ids, it)).collect();
        Ok((partition, (offset, rows?)))
    };
    last.into_iter().map(read).collect()
}

/// Keeps only the rows with the highest offset. `rows` replace the kept rows if their offset is higher, and join them
/// if it is equal.
fn keep_last<T>((last, kept): &mut (i64, Vec<T>), offset: i64, rows: impl IntoIterator<Item = T>) {
    if offset > *last {
        *last = offset;
        kept.clear();
    }
    if offset == *last {
        kept.extend(rows);
    }
}

async fn compare(
    cluster: &Cluster,
    of: &TopicPartition,
    offset: i64,
    rows: &[StoredRecord],
) -> Result<Comparison> {
    let (mut consumer, began) = (cluster.consumer()?, Instant::now());
    consumer.assign([of.clone()])?;
    consumer.seek(of, Offset(offset))?;
    while consumer.position(of).await?.0 <= offset {
        if began.elapsed() > FETCH_TIMEOUT {
            return Err(Error::Outage(format!(
                "cannot compare the table with {of}: the brokers do not return offset {offset}. It may be in an open \
                 transaction, or not be due yet"
            )));
        }
        for batch in consumer.poll_encoded(TICK).await?.iter().filter(|it| it.offsets().start.0 <= offset) {
            let Some(records) = batch.decode(BATCH_BYTES_MAX)? else { return Ok(Comparison::Unknown) };
            if let Some(record) = records.iter().find(|it| it.offset().0 == offset) {
                let is_equal = rows.iter().any(|row| is_row_of(row, &record));
                return Ok(if is_equal { Comparison::Equal } else { Comparison::Different });
            }
        }
    }
    Ok(Comparison::NoRecord)
}

/// Compares the key and the value, because a copy may have other timestamps. If the row has the value only in decoded
/// form, the timestamp takes its place.
fn is_row_of(row: &StoredRecord, record: &RecordRef<'_>) -> bool {
    row.key.as_deref() == record.key()
        && match (row.value.as_deref(), record.value()) {
            (None, Some(_)) => row.timestamp_us == Some(record.timestamp().0.saturating_mul(1000)),
            (stored, value) => stored == value,
        }
}
