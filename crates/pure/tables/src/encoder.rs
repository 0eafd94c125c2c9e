//! Converts one record at a time to a row. Names are resolved once per schema, in a [`Plan`], and a row needs no
//! allocation. It reaches a buffer only when it is complete, so a record that fails halfway leaves no value.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_schemas::shape::{Kind, Shape, Value, Visitor};
use ottla_schemas::{Budget, Payload, PayloadError};

use crate::error::{Error, Result};
use crate::evolution::{Named, children, top_level};
use crate::layout::{Column, Layout};
use crate::row::{self, END, Items};

/// The most values, including nulls, that the lists and maps of one row have in all their columns.
const CELLS_MAX: usize = 1 << 20;
/// The most bytes by which a row is larger than its record. One byte can stand for a long symbol of an enum.
const GROWTH_BYTES_MAX: usize = 16 << 20;
const HEADERS_MAX: usize = 100_000;
const ERROR_BYTES_MAX: usize = 2000;
/// The memory that is kept for the next row.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

/// The parts of a record that every row has, apart from its headers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Envelope<'a> {
    /// The topic's partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The timestamp. One that overflows microseconds is clamped.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
}

/// The column of each type of one schema, in one [`Layout`].
#[derive(Debug)]
pub struct Plan {
    shape: Shape,
    /// By [`Shape::index`].
    targets: Vec<Target>,
    layout: Arc<Layout>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Target {
    position: u16,
    role: Role,
    /// For an element of a list or a map, the number of cells that each occurrence adds to the row.
    cells: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Role {
    /// The record whose fields are the top-level columns.
    #[default]
    Root,
    TopLevel,
    Field,
    Element,
    Key,
}

impl Plan {
    /// Finds the columns of a shape. Fails unless the layout's schema has been evolved for it.
    pub fn new(shape: Shape, layout: &Arc<Layout>) -> Result<Self> {
        let mut targets = vec![Target::default(); shape.index + 1];
        let (schema, ids) = layout.schema.merged(&shape)?;
        if schema.fields != layout.schema.fields {
            return Err(Error("the table lacks columns for the value".into()));
        }
        bind(top_level(&shape), &layout.columns, None, &ids, &mut targets)?;
        Ok(Self { shape, targets, layout: Arc::clone(layout) })
    }
}

fn bind(
    wanted: Vec<Named<'_>>,
    columns: &[Column],
    parent: Option<Kind>,
    ids: &[i64],
    targets: &mut [Target],
) -> Result<()> {
    let by_id: BTreeMap<_, _> = columns.iter().enumerate().map(|it| (i64::from(it.1.id), it)).collect();
    for (name, shape) in wanted {
        let found = by_id.get(&ids[shape.index]);
        let &(position, column) =
            found.ok_or_else(|| Error(format!("the table has no column for {name}")))?;
        let (role, cells) = match parent {
            None => (Role::TopLevel, 0),
            Some(Kind::Struct) => (Role::Field, 0),
            Some(Kind::Map) if position == 0 => (Role::Key, 1),
            Some(_) => (Role::Element, column.leaves.len()),
        };
        targets[shape.index] = Target { position: position as u16, role, cells };
        bind(children(shape), &column.children, Some(column.kind), ids, targets)?;
    }
    Ok(())
}

/// The row of the current record: [`Self::start`] it, add the value in one form, and push it to the buffers.
#[derive(Debug)]
pub struct RowEncoder {
    layout: Arc<Layout>,
    row: Vec<u8>,
    /// The size of the row without its value.
    envelope_bytes: usize,
    /// The position of each top-level scalar in the row, and where its item starts.
    scalars: Vec<(u16, usize)>,
    /// The keys of the maps that have not ended, as ranges of the row.
    map_keys: Vec<Range<usize>>,
    /// For each map that has not ended, the index of its first key in `map_keys`.
    maps: Vec<usize>,
    partition: Vec<u8>,
}

impl RowEncoder {
    /// Returns an encoder for the rows of a layout.
    pub fn new(layout: Arc<Layout>) -> Self {
        let (row, scalars, map_keys, maps, partition) = Default::default();
        Self { layout, row, envelope_bytes: 0, scalars, map_keys, maps, partition }
    }

    /// Starts a row whose value is null. Fails if there are too many headers; the row then has the first ones.
    pub fn start<'a>(
        &mut self,
        envelope: Envelope<'_>,
        mut headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<()> {
        let [partition, offset, timestamp, key, list, ..] = self.layout.kafka;
        self.row.clear();
        self.scalars.clear();
        self.put(partition, Value::Integer(envelope.partition.into()));
        self.put(offset, Value::Integer(envelope.offset));
        self.put(timestamp, Value::Integer(envelope.timestamp_ms.saturating_mul(1000)));
        self.put(key, envelope.key.map_or(Value::Null, Value::Bytes));
        row::begin(&mut self.row, list);
        for (key, value) in headers.by_ref().take(HEADERS_MAX) {
            row::begin(&mut self.row, 0);
            row::put(&mut self.row, 0, Value::Bytes(String::from_utf8_lossy(key).as_bytes()));
            row::put(&mut self.row, 1, value.map_or(Value::Null, Value::Bytes));
            self.row.push(END);
        }
        self.row.push(END);
        self.envelope_bytes = self.row.len();
        headers
            .next()
            .map_or(Ok(()), |_| Err(Error(format!("the record has more than {HEADERS_MAX} headers"))))
    }

    /// Sets `kafka_value`.
    pub fn raw(&mut self, value: Option<&[u8]>) {
        let [.., position] = self.layout.kafka;
        self.put(position, value.map_or(Value::Null, Value::Bytes));
    }

    /// Sets `kafka_schema`, and fills the columns from a decoded value whose encoded size is `value_bytes`. Returns
    /// whether every field of the value has a column. After an error, call [`Self::invalid`].
    pub fn decoded(
        &mut self,
        schema: &str,
        plan: &Plan,
        payload: &Payload<'_>,
        value_bytes: usize,
        budget: &Budget,
    ) -> Result<bool> {
        assert!(Arc::ptr_eq(&plan.layout, &self.layout), "invariant: a plan is used with its own layout");
        let [.., position, _, _] = self.layout.kafka;
        self.put(position, Value::Bytes(schema.as_bytes()));
        self.map_keys.clear();
        self.maps.clear();
        let bytes_max = self.row.len() + value_bytes + GROWTH_BYTES_MAX;
        let mut values =
            Values { encoder: self, targets: &plan.targets, cells: 0, bytes_max, is_complete: true };
        payload.visit(&plan.shape, &mut values, budget)?;
        Ok(values.is_complete)
    }

    /// Replaces all that was added since [`Self::start`] with `kafka_schema`, `kafka_error` and `kafka_value`.
    pub fn invalid(&mut self, schema: Option<&str>, Error(cause): &Error, value: Option<&[u8]>) {
        let [.., schema_position, error_position, _] = self.layout.kafka;
        self.row.truncate(self.envelope_bytes);
        self.scalars.retain(|(_, start)| *start < self.envelope_bytes);
        self.put(schema_position, schema.map_or(Value::Null, |it| Value::Bytes(it.as_bytes())));
        self.put(
            error_position,
            Value::Bytes(&cause.as_bytes()[..cause.floor_char_boundary(ERROR_BYTES_MAX)]),
        );
        self.raw(value);
    }

    /// Ends the row, and passes its partition and its bytes to `store`.
    pub(crate) fn finish(&mut self, store: impl FnOnce(&[u8], &[u8])) {
        self.row.push(END);
        for field in &self.layout.partition_fields {
            let source = self.scalars.iter().find(|it| usize::from(it.0) == field.source);
            let value = source.and_then(|it| Items(&self.row[it.1..]).next()?.1).unwrap_or(Value::Null);
            row::put(
                &mut self.partition,
                0,
                field.transform.apply(self.layout.columns[field.source].kind, value),
            );
        }
        store(&self.partition, &self.row);
        self.partition.clear();
        if self.row.capacity() > SCRATCH_BYTES_MAX {
            *self = Self::new(Arc::clone(&self.layout));
        }
    }

    #[inline]
    fn put(&mut self, position: u16, value: Value<'_>) {
        if !matches!(value, Value::Null) {
            self.scalars.push((position, self.row.len()));
            row::put(&mut self.row, position, value);
        }
    }

    /// Keeps only the last of equal keys in the map that ends here. Some readers fail at a duplicate.
    fn end_map(&mut self) {
        let first = self.maps.pop().expect("invariant: a map has begun");
        let (keys, row) = (&mut self.map_keys[first..], &mut self.row);
        keys.sort_unstable_by_key(|key| (&row[key.clone()], key.start));
        let mut has_duplicates = false;
        for index in 1..keys.len() {
            if row[keys[index - 1].clone()] == row[keys[index].clone()] {
                // An empty range marks the entry that is removed.
                (keys[index - 1].end, has_duplicates) = (keys[index - 1].start, true);
            }
        }
        if has_duplicates {
            keys.sort_unstable_by_key(|key| key.start);
            let mut length = keys[0].start;
            for (index, key) in keys.iter().enumerate().filter(|it| !it.1.is_empty()) {
                let end = keys.get(index + 1).map_or(row.len(), |next| next.start);
                row.copy_within(key.start..end, length);
                length += end - key.start;
            }
            row.truncate(length);
        }
        self.map_keys.truncate(first);
    }
}

struct Values<'a> {
    encoder: &'a mut RowEncoder,
    targets: &'a [Target],
    cells: usize,
    bytes_max: usize,
    is_complete: bool,
}

impl Values<'_> {
    #[inline]
    fn target(&mut self, shape: &Shape) -> Result<Target, PayloadError> {
        let target = self.targets[shape.index];
        self.cells += target.cells;
        if self.cells > CELLS_MAX || self.encoder.row.len() > self.bytes_max {
            return Err(PayloadError(format!(
                "the row is too large: it may have {CELLS_MAX} values in lists and maps, and be {} MiB larger than \
                 its record",
                GROWTH_BYTES_MAX >> 20
            )));
        }
        Ok(target)
    }
}

impl Visitor for Values<'_> {
    #[inline]
    fn value(&mut self, shape: &Shape, value: Value<'_>) -> Result<(), PayloadError> {
        let (target, start) = (self.target(shape)?, self.encoder.row.len());
        match (target.role, value) {
            (Role::Root, _) | (Role::Field, Value::Null) => {}
            (Role::TopLevel, _) => self.encoder.put(target.position, value),
            _ => row::put(&mut self.encoder.row, target.position, value),
        }
        if target.role == Role::Key {
            self.encoder.map_keys.push(start..self.encoder.row.len());
        }
        Ok(())
    }

    fn begin(&mut self, shape: &Shape) -> Result<(), PayloadError> {
        let target = self.target(shape)?;
        if target.role != Role::Root {
            row::begin(&mut self.encoder.row, target.position);
        }
        if shape.kind == Kind::Map {
            self.encoder.maps.push(self.encoder.map_keys.len());
        }
        Ok(())
    }

    fn skip(&mut self) {
        self.is_complete = false;
    }

    fn end(&mut self, shape: &Shape) {
        if shape.kind == Kind::Map {
            self.encoder.end_map();
        }
        if self.targets[shape.index].role != Role::Root {
            self.encoder.row.push(END);
        }
    }
}
