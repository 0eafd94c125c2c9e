//! Rebuilds the topic of the schema registry.

use bytes::Bytes;
use ottla_backup::SchemaLog;
use ottla_model::{Millis, Offset};
use ottla_record::{BatchBuilder, Record};
use ottla_schemas::store::Catalog;

use crate::internal_logs::BATCH_BYTES_TARGET;

/// Added to the highest schema id, for the ids that were issued after the backup. Tiered records may have them.
const SCHEMA_ID_MARGIN: i32 = 100_000;

/// The log of the registry's topic.
pub struct RestoredSchemas {
    /// With their offsets.
    pub batches: Vec<Bytes>,
    /// The offset after the last batch.
    pub end: Offset,
    /// The versions of all subjects, with the soft-deleted ones.
    pub versions: usize,
}

impl RestoredSchemas {
    /// Keeps each record at its offset, and adds those that raise the highest id of each context at `time`.
    pub fn new(log: &SchemaLog, time: Millis) -> Self {
        let mut catalog = Catalog::default();
        for Record { offset, key, value, .. } in &log.records {
            // An unreadable record is restored too, and the registry warns of it.
            let _ = catalog.replay(offset.0, key.as_deref().unwrap_or_default(), value.as_deref());
        }
        let raises = (0..).zip(catalog.raise_highest_ids(SCHEMA_ID_MARGIN)).map(|(index, it)| Record {
            offset: log.end + index,
            timestamp: time,
            key: Some(it.key),
            value: it.value,
            ..Record::default()
        });
        let (mut batches, mut open, mut end) = (Vec::new(), None::<BatchBuilder>, log.end);
        for record in log.records.iter().cloned().chain(raises) {
            let bytes = record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
            // A gap can be wider than the offsets of one batch may be.
            let is_closed =
                |it: &mut BatchBuilder| record.offset != end || it.size_bytes() + bytes > BATCH_BYTES_TARGET;
            batches.extend(open.take_if(is_closed).map(BatchBuilder::build));
            open.get_or_insert_with(|| BatchBuilder::default().base_offset(record.offset))
                .append_record(&record);
            end = record.offset + 1;
        }
        batches.extend(open.map(BatchBuilder::build));
        Self { batches, end, versions: catalog.subjects().map(|(_, versions)| versions.len()).sum() }
    }
}
