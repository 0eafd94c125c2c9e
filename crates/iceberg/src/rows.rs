//! Reads the `kafka_` columns of a table's data files, which any engine may have rewritten.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_tables::{Layout, TableMetadata};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, SerializedFileReader};

use crate::error::{Error, Result};
use crate::files::Files;
use crate::snapshots::read_list;

const ROWS_AT_ONCE: usize = 8192;

/// A Parquet file in memory.
pub struct DataFile(SerializedFileReader<Bytes>);

/// The place of a row in its file.
#[derive(Clone, Copy)]
pub struct Place {
    group: usize,
    row: usize,
}

/// The parts of the original record that a row stores.
pub struct StoredRecord {
    pub timestamp_us: Option<i64>,
    pub key: Option<Vec<u8>>,
    /// `None` for a tombstone, and for a value that is in the other columns.
    pub value: Option<Vec<u8>>,
}

/// Returns the current data files that have been written after a sequence number, each with bounds of its offsets.
pub async fn data_files(
    files: &Files,
    table: &TableMetadata,
    after: i64,
) -> Result<Vec<(String, RangeInclusive<i64>)>> {
    let Some(snapshot) = table.current_snapshot() else { return Ok(Vec::new()) };
    let ([_, offset_id], mut all) = (Layout::of(table)?.position_ids(), Vec::new());
    for manifest in read_list(files, snapshot).await?.iter().filter(|it| it.has_data_after(after)) {
        let listed = manifest.data_files(&files.get(&manifest.path).await?, offset_id, after);
        all.extend(listed.map_err(|cause| Error::damaged(&manifest.path, cause))?);
    }
    Ok(all)
}

impl DataFile {
    pub fn open(file: Bytes) -> Result<Self, ParquetError> {
        SerializedFileReader::new(file).map(Self)
    }

    /// Calls `visit` with the partition, the offset and the place of each row. `ids` are those of the two columns.
    pub fn for_each_position(
        &self,
        ids: [i32; 2],
        mut visit: impl FnMut(i32, i64, Place),
    ) -> Result<(), ParquetError> {
        let malformed = || ParquetError::General("it lacks kafka_partition or kafka_offset".into());
        for group in 0..self.0.num_row_groups() {
            let (
                Some(ColumnReader::Int32ColumnReader(mut first)),
                Some(ColumnReader::Int64ColumnReader(mut second)),
            ) = (self.column(group, ids[0])?, self.column(group, ids[1])?)
            else {
                return Err(malformed());
            };
            let mut row = 0;
            loop {
                let (mut partitions, mut offsets, mut levels) = (Vec::new(), Vec::new(), Vec::new());
                let (rows, ..) =
                    first.read_records(ROWS_AT_ONCE, Some(&mut levels), None, &mut partitions)?;
                second.read_records(ROWS_AT_ONCE, Some(&mut levels), None, &mut offsets)?;
                if rows == 0 {
                    break;
                } else if (partitions.len(), offsets.len()) != (rows, rows) {
                    return Err(malformed());
                }
                for (partition, offset) in partitions.into_iter().zip(offsets) {
                    visit(partition, offset, Place { group, row });
                    row += 1;
                }
            }
        }
        Ok(())
    }

    /// Returns one row. `ids` are those of [`Layout::record_ids`].
    pub fn record(&self, ids: [i32; 3], Place { group, row }: Place) -> Result<StoredRecord, ParquetError> {
        let bytes = |id| match self.column(group, id)? {
            Some(ColumnReader::ByteArrayColumnReader(column)) => {
                Ok(cell(column, row)?.map(|it| it.data().to_vec()))
            }
            None => Ok(None),
            Some(_) => Err(ParquetError::General("its kafka_key or kafka_value is not binary".into())),
        };
        let timestamp_us = match self.column(group, ids[0])? {
            Some(ColumnReader::Int64ColumnReader(column)) => cell(column, row)?,
            _ => None,
        };
        Ok(StoredRecord { timestamp_us, key: bytes(ids[1])?, value: bytes(ids[2])? })
    }

    /// Returns the column with a field id in one row group.
    fn column(&self, group: usize, id: i32) -> Result<Option<ColumnReader>, ParquetError> {
        let columns = self.0.metadata().file_metadata().schema_descr().columns();
        let mut fields = columns.iter().map(|it| it.self_type().get_basic_info());
        let index = fields.position(|it| it.has_id() && it.id() == id);
        index.map(|index| self.0.get_row_group(group)?.get_column_reader(index)).transpose()
    }
}

/// Returns the value of a top-level column in one row, or `None` for null.
fn cell<T: DataType>(mut column: ColumnReaderImpl<T>, row: usize) -> Result<Option<T::T>, ParquetError> {
    let (mut levels, mut values) = (Vec::new(), Vec::new());
    column.skip_records(row)?;
    column.read_records(1, Some(&mut levels), None, &mut values)?;
    Ok(values.pop())
}
