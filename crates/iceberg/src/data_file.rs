//! Builds a Parquet file in memory. Only one column is being encoded at a time.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schemas::shape::{Kind, Scalar, Value};
use ottla_tables::{
    BOUND_BYTES_MAX, Bounds, Cells, Column, ColumnMetrics, DataFile, Layout, Metrics, RowGroup, Rows,
    decimal_bytes,
};
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::errors::Result;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type, TypePtr};

/// The most column chunks of a file, whose metadata stays in memory until its end.
const CHUNKS_MAX: usize = 10_000;
/// The most columns that get bounds in a manifest, as in Iceberg's Java library.
const METRICS_COLUMNS_MAX: usize = 100;
const PAGE_BYTES: usize = 256 << 10;
/// The size limit of a column's dictionary. Past it, the column's values are stored in plain encoding and are no longer
/// hashed.
const DICTIONARY_BYTES_MAX: usize = 128 << 10;

/// Converts rows to a file of about an eighth of `buffer_bytes` at most, and leaves the others in `rows`.
pub fn build(
    rows: &mut Rows,
    layout: &Layout,
    path: String,
    buffer_bytes: usize,
) -> Result<(DataFile, Bytes)> {
    let file_bytes = (buffer_bytes / 8).clamp(4 << 20, 512 << 20);
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_data_page_size_limit(PAGE_BYTES)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_statistics_truncate_length(Some(BOUND_BYTES_MAX));
    let schema = Type::group_type_builder("table").with_fields(types(&layout.columns)?).build()?;
    // Reserve the whole file at once, because growing the vector would copy it. Incompressible rows need a little more
    // than their own size.
    let size = rows.bytes().min(file_bytes + file_bytes / 2);
    let out = Vec::with_capacity(size + size / 32);
    let mut writer = SerializedFileWriter::new(out, schema.into(), properties.build().into())?;
    while rows.bytes() > 0
        && writer.bytes_written() < file_bytes
        && writer.flushed_row_groups().len() * layout.leaves.len() < CHUNKS_MAX
    {
        let mut group = writer.next_row_group()?;
        for cells in RowGroup::take(rows, layout, file_bytes / 2).columns {
            let mut column = group.next_column()?.expect("invariant: the file has the layout's columns");
            write(column.untyped(), cells)?;
            column.close()?;
        }
        group.close()?;
    }
    let groups = writer.flushed_row_groups();
    let plain = layout.leaves.iter().enumerate().filter(|(_, leaf)| leaf.repetition == 0);
    let file = DataFile {
        path,
        partition: rows.partition.clone(),
        rows: groups.iter().map(RowGroupMetaData::num_rows).sum(),
        bytes: 0,
        columns: plain
            .take(METRICS_COLUMNS_MAX)
            .filter_map(|(index, leaf)| metrics(groups, index, leaf))
            .collect(),
        split_offsets: groups.iter().map(|it| it.column(0).byte_range().0 as i64).collect(),
    };
    let mut bytes = writer.into_inner()?;
    if bytes.len() < bytes.capacity() / 2 {
        bytes.shrink_to_fit();
    }
    Ok((DataFile { bytes: bytes.len() as i64, ..file }, bytes.into()))
}

fn types(columns: &[Column]) -> Result<Vec<TypePtr>> {
    columns.iter().map(|it| type_of(it).map(Arc::new)).collect()
}

fn type_of(column: &Column) -> Result<Type> {
    let repetition = if column.is_required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
    let group = Type::group_type_builder(&column.name).with_repetition(repetition).with_id(Some(column.id));
    let (logical, entries) = match column.kind {
        Kind::Struct => return group.with_fields(types(&column.children)?).build(),
        Kind::List => (LogicalType::List, "list"),
        Kind::Map => (LogicalType::Map, "key_value"),
        Kind::Scalar(scalar) => {
            let (physical, logical) = scalar_type(scalar);
            let mut builder = Type::primitive_type_builder(&column.name, physical).with_logical_type(logical);
            if let Scalar::Decimal { precision, scale } = scalar {
                builder = builder.with_precision(precision.into()).with_scale(scale.into());
                if physical == Physical::FIXED_LEN_BYTE_ARRAY {
                    builder = builder.with_length(decimal_bytes(precision) as i32);
                }
            }
            return builder.with_repetition(repetition).with_id(Some(column.id)).build();
        }
    };
    let entries = Type::group_type_builder(entries).with_repetition(Repetition::REPEATED);
    let entries = entries.with_fields(types(&column.children)?).build()?;
    group.with_logical_type(Some(logical)).with_fields(vec![entries.into()]).build()
}

fn scalar_type(scalar: Scalar) -> (Physical, Option<LogicalType>) {
    match scalar {
        Scalar::Boolean => (Physical::BOOLEAN, None),
        Scalar::Int => (Physical::INT32, None),
        Scalar::Long => (Physical::INT64, None),
        Scalar::Float => (Physical::FLOAT, None),
        Scalar::Double => (Physical::DOUBLE, None),
        Scalar::Date => (Physical::INT32, Some(LogicalType::Date)),
        Scalar::Time => (Physical::INT64, Some(LogicalType::time(false, TimeUnit::MICROS))),
        Scalar::Timestamp | Scalar::LocalTimestamp => {
            (Physical::INT64, Some(LogicalType::timestamp(scalar == Scalar::Timestamp, TimeUnit::MICROS)))
        }
        Scalar::String => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Scalar::Binary => (Physical::BYTE_ARRAY, None),
        Scalar::Decimal { precision, scale } => {
            let physical = match precision {
                ..=9 => Physical::INT32,
                10..=18 => Physical::INT64,
                _ => Physical::FIXED_LEN_BYTE_ARRAY,
            };
            (physical, Some(LogicalType::decimal(scale.into(), precision.into())))
        }
    }
}

fn write(column: &mut ColumnWriter<'_>, cells: Cells) -> Result<usize> {
    let (definitions, repetitions) = (Some(&cells.definitions[..]), cells.repetitions.as_deref());
    let integers = cells.integers.iter().copied().chain(cells.decimals.iter().map(|it| *it as i64));
    macro_rules! write_all {
        ($writer:expr, $values:expr) => {
            $writer.write_batch(&Vec::from_iter($values), definitions, repetitions)
        };
    }
    match column {
        ColumnWriter::BoolColumnWriter(writer) => write_all!(writer, integers.map(|it| it != 0)),
        ColumnWriter::Int32ColumnWriter(writer) => write_all!(writer, integers.map(|it| it as i32)),
        ColumnWriter::Int64ColumnWriter(writer) => write_all!(writer, integers),
        ColumnWriter::FloatColumnWriter(writer) => {
            write_all!(writer, cells.reals.iter().map(|it| *it as f32))
        }
        ColumnWriter::DoubleColumnWriter(writer) => write_all!(writer, cells.reals),
        ColumnWriter::ByteArrayColumnWriter(writer) => {
            write_all!(writer, cells.bytes.into_iter().map(ByteArray::from))
        }
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            let unused = 16 - writer.get_descriptor().type_length() as usize;
            let all = Bytes::from_iter(cells.decimals.iter().flat_map(|it| it.to_be_bytes()));
            write_all!(writer, all.chunks(16).map(|it| ByteArray::from(all.slice_ref(&it[unused..])).into()))
        }
        ColumnWriter::Int96ColumnWriter(_) => unreachable!("invariant: no column has this type"),
    }
}

/// Combines the statistics of a column's chunks. If any chunk has values but no usable bounds, the column gets no
/// metrics.
fn metrics(groups: &[RowGroupMetaData], index: usize, column: &Column) -> Option<ColumnMetrics> {
    let (Kind::Scalar(scalar), false) = (column.kind, column.metrics == Metrics::None) else { return None };
    let is_real = matches!(scalar, Scalar::Float | Scalar::Double);
    let (mut nulls, mut bounds) = (0, Bounds::default());
    for chunk in groups.iter().map(|group| group.column(index)) {
        let statistics = chunk.statistics()?;
        let own_nulls = statistics.null_count_opt()? as i64;
        nulls += own_nulls;
        if own_nulls == chunk.num_values() {
            continue;
        } else if is_real && statistics.nan_count_opt() != Some(0) {
            // Query engines disagree about where NaN sorts. An engine that ignores the NaN count could wrongly skip the
            // file because of its bounds.
            return None;
        }
        for bound in [statistics.min_bytes_opt(), statistics.max_bytes_opt()] {
            let bound = bound.filter(|it| it.len() <= BOUND_BYTES_MAX)?;
            let value = match (scalar, Bounds::decode(Scalar::Long, bound)) {
                (Scalar::Decimal { precision: ..=18, .. }, Value::Integer(digits)) => {
                    Value::Decimal(digits.into())
                }
                _ => Bounds::decode(scalar, bound),
            };
            bounds.include(scalar, value);
        }
    }
    let is_text = matches!(scalar, Scalar::String | Scalar::Binary);
    let longest = bounds.lower.iter().chain(&bounds.upper).map(Vec::len).max().filter(|_| is_text);
    if !matches!(column.metrics, Metrics::Bounds(bytes) if longest <= Some(bytes)) {
        bounds = Bounds::default();
    }
    Some(ColumnMetrics { id: column.id, nulls: Some(nulls), nans: is_real.then_some(0), bounds })
}
