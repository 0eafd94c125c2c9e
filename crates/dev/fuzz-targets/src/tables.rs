//! Reads the files of an Iceberg table. It also has the checks of rows, which the target `schemas` runs.
//!
//! The first byte selects what the rest is: a whole Avro file, the entries of a manifest list or of a manifest, or a
//! table's JSON. A list that was read must be written and read unchanged, and a usable table must accept commits.

use std::sync::Arc;

use ottla_schemas::container::{Container, Encoded};
use ottla_schemas::{Budget, Payload};
use ottla_tables::{
    Append, Buffers, Commit, Envelope, History, Layout, Manifest, ManifestWriter, NewTable, Offsets, Plan,
    RowEncoder, RowGroup, Snapshot, Source, TableMetadata, TableSchema, expired_snapshots,
};

/// Files that decompress to more are left out, so that memory which the input does not justify is noticed.
const FILE_BYTES_MAX: usize = 16 << 10;

fn offsets() -> Offsets {
    let source = Source { topic: "t".into(), cluster_id: "c".into(), topic_id: None };
    Offsets::new(source, [(0, 1.into())].into())
}

fn table(schema: TableSchema) -> (TableMetadata, Arc<Layout>) {
    let new = NewTable::new(schema, &"(day(kafka_timestamp))".parse().unwrap(), &offsets()).unwrap();
    let metadata = new.metadata("u", "/t", 0).unwrap();
    let layout = Layout::of(&metadata).unwrap().into();
    (metadata, layout)
}

pub fn check(input: &[u8]) {
    let Some((selector, rest)) = input.split_first() else { return };
    let (table, layout) = table(TableSchema::default());
    let (mut writer, count) = (ManifestWriter::new(layout, 1), i64::from(selector / 4));
    let (mut manifest, empty) = writer.finish("m".into());
    let filled = |empty: &[u8]| {
        Container::write(&Container::read(empty, 0).unwrap().header, count, &Encoded(rest.into()))
    };
    let file = match selector % 4 {
        0 if Container::read(rest, FILE_BYTES_MAX).is_err() => return,
        0 => rest.to_vec(),
        1 => filled(&Manifest::write_list(&[], &table, 1)),
        2 => filled(&empty),
        _ => return check_metadata(rest),
    };
    if let Ok(all) = Manifest::read_list(&file, &Snapshot::default()) {
        assert_eq!(
            Manifest::read_list(&Manifest::write_list(&all, &table, 1), &Snapshot::default()),
            Ok(all)
        );
    }
    let _ = manifest.data_files(&file, 2, 0);
    manifest.files[0] = count;
    if writer.merge(&manifest, &file).is_ok() && selector % 4 == 2 {
        Container::read(&writer.finish("m".into()).1, FILE_BYTES_MAX)
            .unwrap()
            .for_each(|_, _| Ok(()))
            .unwrap();
    }
}

fn check_metadata(text: &[u8]) {
    let Ok(Ok(table)) = serde_json::from_slice(text).map(TableMetadata::parse) else { return };
    let (Ok(layout), Ok(_)) = (Layout::of(&table), History::of(&table)) else { return };
    let append =
        Commit::Append { append: &Append::default(), manifest_list: "l", listed: &[], offsets: &offsets() };
    for commit in
        [append, Commit::Schema(&layout.schema), Commit::Expire(&expired_snapshots(&table, i64::MAX, 0))]
    {
        commit.request(&table, 0);
        // Only a number at the end of its range prevents the next version.
        if let Ok(next) = commit.apply(&table, "v", 1, 0) {
            assert_eq!(Layout::of(&next).unwrap().columns, layout.columns);
        }
    }
}

/// Visits a valid payload. Each column must get exactly one row, and a value for each cell that is not null.
pub fn check_row(payload: &Payload<'_>, budget: &Budget) {
    let Ok(shape) = payload.shape(budget) else { return };
    // The memory of a table's JSON follows its columns, and not the size of their schema.
    let Some(Ok(Some(schema))) = (shape.index < 300).then(|| TableSchema::default().evolved(&shape)) else {
        return;
    };
    let (layout, mut buffers) = (table(schema).1, Buffers::default());
    // A new table does not have the encodings of its strings yet.
    assert!(
        layout.schema.evolved(&shape).unwrap().is_none_or(|it| it.to_json(0) == layout.schema.to_json(0))
    );
    let mut encoder = RowEncoder::new(Arc::clone(&layout));
    encoder.start(Envelope::default(), std::iter::empty()).unwrap();
    if let Err(cause) = encoder.decoded("1", &Plan::new(shape, &layout).unwrap(), payload, 0, budget) {
        encoder.invalid(None, &cause, None);
    }
    buffers.push(&mut encoder);
    let group = RowGroup::take(&mut buffers.take_largest().unwrap(), &layout, usize::MAX);
    for (cells, column) in group.columns.iter().zip(&layout.leaves) {
        let repeated = cells.repetitions.iter().flatten().filter(|it| **it > 0).count();
        let defined = cells.definitions.iter().filter(|it| **it == column.definition).count();
        let values = cells.integers.len() + cells.reals.len() + cells.decimals.len() + cells.bytes.len();
        assert_eq!((cells.definitions.len() - repeated, defined), (1, values), "{}", column.name);
    }
}
