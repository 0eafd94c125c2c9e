//! Converts buffered rows to columns with Parquet's definition and repetition levels. Strings are not copied.

use bytes::{Buf, Bytes};
use ottla_schemas::shape::{Kind, Value};

use crate::buffer::Rows;
use crate::layout::{Column, Layout};
use crate::row::Items;

/// Rows in columns.
#[derive(Debug)]
pub struct RowGroup {
    /// The number of rows.
    pub rows: i64,
    /// The content of each of [`Layout::leaves`].
    pub columns: Vec<Cells>,
}

/// The content of one scalar column. The values that are not null are in the list of their type.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cells {
    /// The definition level of each cell.
    pub definitions: Vec<i16>,
    /// The repetition level of each cell, if the column is in a list or a map.
    pub repetitions: Option<Vec<i16>>,
    /// Booleans, integers, dates and times.
    pub integers: Vec<i64>,
    /// Floats and doubles.
    pub reals: Vec<f64>,
    /// Decimals, without their point.
    pub decimals: Vec<i128>,
    /// Strings and binary data.
    pub bytes: Vec<Bytes>,
}

impl RowGroup {
    /// Takes the next rows, until they and their columns have `bytes_max`. The rows must be of this layout.
    pub fn take(rows: &mut Rows, layout: &Layout, bytes_max: usize) -> Self {
        let cells =
            |leaf: &Column| Cells { repetitions: (leaf.repetition > 0).then(Vec::new), ..Cells::default() };
        let mut group = Self { rows: 0, columns: layout.leaves.iter().map(cells).collect() };
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(mut chunk) = rows.chunks.pop_front()
        {
            let mut shredder = Shredder {
                chunk: &chunk,
                items: Items(&chunk),
                cells: &mut group.columns,
                present: Vec::new(),
                bytes,
            };
            while shredder.bytes < bytes_max && !shredder.items.0.is_empty() {
                shredder.fields(&layout.columns, 0, 0);
                group.rows += 1;
            }
            bytes = shredder.bytes;
            let read = chunk.len() - shredder.items.0.len();
            if read < chunk.len() {
                chunk.advance(read);
                rows.chunks.push_front(chunk);
            }
        }
        group
    }
}

struct Shredder<'a> {
    chunk: &'a Bytes,
    items: Items<'a>,
    cells: &'a mut [Cells],
    /// For each field of the structs that are currently open, whether the row has had a value for it.
    present: Vec<bool>,
    bytes: usize,
}

impl Shredder<'_> {
    fn fields(&mut self, columns: &[Column], definition: i16, repetition: i16) {
        let first = self.present.len();
        self.present.resize(first + columns.len(), false);
        while let Some((position, value)) = self.items.next() {
            self.present[first + position] = true;
            self.item(&columns[position], value, repetition);
        }
        for (position, column) in columns.iter().enumerate() {
            if !self.present[first + position] {
                self.levels(column, definition, repetition);
            }
        }
        self.present.truncate(first);
    }

    fn entries(&mut self, column: &Column, repetition: i16) {
        let mut count = 0;
        while let Some((position, value)) = self.items.next() {
            let is_first = count < column.children.len();
            self.item(
                &column.children[position],
                value,
                if is_first { repetition } else { column.repetition + 1 },
            );
            count += 1;
        }
        if count == 0 {
            self.levels(column, column.definition, repetition);
        }
    }

    #[inline]
    fn item(&mut self, column: &Column, value: Option<Value<'_>>, repetition: i16) {
        let cells = &mut self.cells[column.leaves.start];
        match value {
            None if column.kind == Kind::Struct => {
                return self.fields(&column.children, column.definition, repetition);
            }
            None => return self.entries(column, repetition),
            Some(Value::Null) => return self.levels(column, column.definition - 1, repetition),
            Some(Value::Integer(it)) => cells.integers.push(it),
            Some(Value::Real(it)) => cells.reals.push(it),
            Some(Value::Decimal(it)) => cells.decimals.push(it),
            Some(Value::Bytes(it)) => {
                self.bytes += it.len() + size_of::<Bytes>();
                cells.bytes.push(self.chunk.slice_ref(it));
            }
        }
        self.bytes += size_of::<i128>();
        self.levels(column, column.definition, repetition);
    }

    /// Adds one cell to each scalar of a column.
    #[inline]
    fn levels(&mut self, column: &Column, definition: i16, repetition: i16) {
        self.bytes += 2 * size_of::<i16>() * column.leaves.len();
        for cells in &mut self.cells[column.leaves.clone()] {
            cells.definitions.push(definition);
            if let Some(repetitions) = &mut cells.repetitions {
                repetitions.push(repetition);
            }
        }
    }
}
