//! Loads or creates the table of a topic, and checks that its offsets belong to that topic.

use std::sync::Arc;

use ottla_client::consumer::EncodedBatch;
use ottla_tables::{History, NewTable, Offsets, TableMetadata, TableSchema, table_name};
use tracing::{info, warn};

use crate::cluster::{ByPartition, Topic};
use crate::config::Mode;
use crate::context::{Context, Until};
use crate::decoder::{Decoder, Obstacle, Upcoming, payload_budget};
use crate::error::{Error, Result};
use crate::group::Divergence;
use crate::position;
use crate::reader::{Reader, distance};
use crate::table::{Table, warn_of_time};

/// Returns the offsets of a table, or `None` for one that another tool has created and that has no snapshot.
pub fn stored_offsets(table: &TableMetadata, topic: &str) -> Result<Option<Offsets>> {
    match table.offsets()? {
        None if matches!(History::of(table)?, History::EndsAt(_)) => Err(Error::Permanent(format!(
            "the table has no property ottla.offsets; {}",
            History::error(topic)
        ))),
        None if !table.snapshots.is_empty() => Err(Error::Permanent(format!(
            "the table has snapshots, but no property ottla.offsets, so its records are unknown. `ottla iceberg repair \
             FILE {topic}` may find them in its earlier versions. Otherwise use another iceberg.namespace, or \
             add the whole topic to it with `ottla iceberg adopt FILE {topic} --to-earliest`"
        ))),
        offsets => Ok(offsets),
    }
}

/// Returns the table, or `None` if its partition columns are unknown because the topic has no records.
///
/// `has_existed` is set once this process has seen the table. From then on, it is not created again.
pub async fn open(context: &Context, topic: &Topic, has_existed: &mut bool) -> Result<Option<Table>> {
    let Context { catalog, cluster, config, .. } = context;
    let name = table_name(&topic.source.topic);
    *has_existed = *has_existed
        || match catalog.load(&name).await {
            // The catalog's response is inconclusive. Try to create the table, which fails if it exists.
            Err(Error::NotFound(_)) => false,
            loaded => loaded?.is_some(),
        };
    let version = if *has_existed {
        catalog.reload(&name).await?
    } else {
        let earliest = cluster.earliest(topic).await?;
        context.monitor.of(&topic.source.topic.as_str().into()).committed = Some(earliest.clone());
        let Some(schema) = first_schema(context, topic, earliest.clone()).await? else { return Ok(None) };
        if schema.time_columns() > 0 {
            warn_of_time(&name);
        }
        let new = NewTable::new(schema, &config.of_topic(&topic.source.topic).partitioning, &earliest);
        let new = new.map_err(|cause| Error::Permanent(format!("iceberg.partition.spec: {cause}")))?;
        let version = match catalog.create(&name, &new).await {
            Err(conflict @ Error::Changed(_)) => catalog.load(&name).await?.ok_or_else(|| {
                Error::Refused(format!("{conflict}, although the catalog does not return the table"))
            })?,
            created => created.inspect(|_| info!(table = name, "created the table"))?,
        };
        *has_existed = true;
        version
    };
    let mut offsets = match stored_offsets(&version.metadata, &topic.source.topic)? {
        Some(offsets) => offsets,
        None => cluster.earliest(topic).await?,
    };
    let (log_ends, divergence) = match cluster.check(topic, &offsets).await {
        Err(Error::Diverged(cause)) => (ByPartition::new(), Some(cause)),
        checked => (checked?, None),
    };
    let history = position::check(&catalog.files, &version.metadata, &offsets, &log_ends).await?;
    if !history.is_noted_in(&version.metadata) {
        position::record(catalog, &name).await?;
    }
    // Brokers that have been upgraded report a topic id for the first time.
    offsets.source = topic.source.clone();
    let mut divergence = version.metadata.divergence().or(divergence);
    if divergence.is_none() {
        // The writer that found it may have been unable to store it in the table.
        match context.group.divergence(&offsets).await {
            Divergence::Stored(cause) => divergence = Some(cause),
            Divergence::Absent => offsets.uses_group = true,
            Divergence::Unused => {}
            Divergence::Unknown(error) => return Err(error),
        }
    }
    info!(topic = topic.source.topic, "copying to {}", version.metadata.location);
    let mut table = Table::new(Arc::clone(catalog), (version, history), offsets, context.memory.share())?;
    table.divergence = divergence;
    let wanted = config.of_topic(&topic.source.topic);
    if wanted.mode == Mode::KeyValue && table.layout.has_value_columns() {
        warn!(table = name, "the mode is key_value, so new rows leave the table's other columns null");
    }
    if !table.layout.is_partitioned_by(&wanted.partitioning) {
        warn!(table = name, "the table keeps its partitioning: partition.spec applies only to a new table");
    }
    Ok(Some(table))
}

/// Returns the schema of a new table. If it is partitioned by fields of the value, reads until records have them.
async fn first_schema(context: &Context, topic: &Topic, mut offsets: Offsets) -> Result<Option<TableSchema>> {
    let (config, mut schema) = (context.config.of_topic(&topic.source.topic), TableSchema::default());
    let decoder = context
        .decoder(&topic.source.topic)
        .filter(|_| config.partitioning.missing_column(&schema).is_some());
    let Some(mut decoder) = decoder else { return Ok(Some(schema)) };
    let (ends, mut reader) = (context.cluster.last_stable_offsets(topic).await?, Reader::default());
    let mut has_records = false;
    while let Some(column) = config.partitioning.missing_column(&schema) {
        if distance(&offsets, &ends) == 0 {
            // A few invalid records or tombstones may come before the first valid one.
            let may_follow = context.until == Until::Stopped && schema == TableSchema::default();
            let error = if may_follow { Error::Outage } else { Error::Permanent };
            let cause =
                format!("iceberg.partition.spec: no valid record of the topic has the column {column}");
            return if has_records { Err(error(cause)) } else { Ok(None) };
        }
        let batches = reader.poll(&context.turns, &context.cluster, topic, &offsets, Some(&ends)).await?;
        if config.mode == Mode::LatestSchema && !batches.is_empty() {
            decoder.use_latest(context.missing()).await?;
        }
        for index in 0..batches.len() {
            has_records = true;
            add_columns(context, &mut decoder, &batches[index..], &ends, &mut schema).await?;
        }
        reader.advance(&mut offsets, Some(&ends));
        reader.give_way(&context.turns);
    }
    Ok(Some(schema))
}

/// Evolves a schema for the records of the first batch, as copying them would.
async fn add_columns(
    context: &Context,
    decoder: &mut Decoder,
    batches: &[EncodedBatch],
    ends: &ByPartition,
    schema: &mut TableSchema,
) -> Result<()> {
    let (batch, _permit) = context.memory.decode(&batches[0]).await?;
    let mut records = batch.iter();
    while let Some(record) = records.next() {
        loop {
            let obstacle = decoder.decode(&record, &payload_budget()).err();
            match obstacle {
                None | Some(Obstacle::Invalid(_)) => break,
                Some(Obstacle::Schema(key)) => {
                    decoder
                        .load(key, Upcoming { records: records.clone(), batches, ends: ends.clone() })
                        .await?;
                }
                Some(Obstacle::Plan(key, shape)) => {
                    if let Ok(Some(evolved)) = schema.evolved(&shape) {
                        *schema = evolved;
                    }
                    decoder.set_plan(key, 0, Err(ottla_tables::Error("the table does not exist yet".into())));
                }
            }
        }
    }
    Ok(())
}
