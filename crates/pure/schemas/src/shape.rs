//! The types of a schema as a finite tree that is the same for all formats, and the visitor of a payload's values.
//!
//! Tables are built from these trees, so the shape of a schema must never change.

use std::collections::BTreeSet;

use ottla_budget::Budget;

use crate::format::{PayloadError, SchemaError};
use crate::limits::{SHAPE_DEPTH_MAX, SHAPE_NAME_BYTES_MAX, SHAPE_SCALARS_MAX};

/// A type at one place in a schema. Any value but a map's key may be null.
///
/// A union of several types is a struct with a field for each. A recursive, empty or free-form type is JSON text.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Numbers the types of a tree from 0, each after its children.
    pub index: usize,
    /// The name of the field, or `element`, `key` or `value`. The root's is empty if it is a record, and else `value`.
    pub name: String,
    /// The structure.
    pub kind: Kind,
    /// The fields of a struct, the element of a list, or the key and the value of a map.
    pub children: Vec<Shape>,
    pub(crate) conversion: Conversion,
}

/// The structure of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A single value.
    Scalar(Scalar),
    /// At least one named field.
    Struct,
    /// Any number of elements.
    List,
    /// Any number of keys, each followed by its value. The last of equal keys counts.
    Map,
}

/// The type of a single value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    /// The integer 0 or 1.
    Boolean,
    /// An integer of 32 bits.
    Int,
    /// An integer of 64 bits.
    Long,
    /// A floating-point number of 32 bits.
    Float,
    /// A floating-point number of 64 bits.
    Double,
    /// A number with a fixed point.
    Decimal {
        /// All digits, at most 38.
        precision: u8,
        /// The digits after the point.
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since midnight.
    Time,
    /// Microseconds since 1970, in no time zone.
    LocalTimestamp,
    /// Microseconds since 1970 in UTC.
    Timestamp,
    /// Valid UTF-8.
    String,
    /// Any bytes.
    Binary,
}

/// A single value, which is within the range of its [`Scalar`].
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub enum Value<'a> {
    /// No value, of any type.
    Null,
    /// A boolean, an integer, a date or a time.
    Integer(i64),
    /// A float or a double.
    Real(f64),
    /// The digits of a decimal, without its point.
    Decimal(i128),
    /// A string or binary data.
    Bytes(&'a [u8]),
}

/// The receiver of a payload's values. A null field of a struct may be left out. An error ends the visit.
pub trait Visitor {
    /// Receives a scalar, or a null of any type.
    fn value(&mut self, shape: &Shape, value: Value<'_>) -> Result<(), PayloadError>;
    /// Starts a struct, a list or a map.
    fn begin(&mut self, shape: &Shape) -> Result<(), PayloadError>;
    /// Ends a struct, a list or a map.
    fn end(&mut self, shape: &Shape);
    /// Reports that the payload has a field which its schema does not name.
    fn skip(&mut self);
}

/// How an encoded value becomes that of its shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conversion {
    None,
    Json,
    FromMillis,
    FromNanos,
    /// The position of `null` among the branches of a union, or their number.
    Union(usize),
}

/// Creates the types of one tree within the limits.
pub(crate) struct Builder<'a> {
    pub budget: &'a Budget,
    shapes: usize,
    scalars: usize,
    depth: usize,
}

pub(crate) type Built = Result<Shape, SchemaError>;

impl<'a> Builder<'a> {
    pub fn new(budget: &'a Budget) -> Self {
        Self { budget, shapes: 0, scalars: 0, depth: 0 }
    }

    pub fn is_at_root(&self) -> bool {
        self.depth == 0
    }

    pub fn scalar(&mut self, name: &str, scalar: Scalar, conversion: Conversion) -> Built {
        self.scalars += 1;
        if self.scalars > SHAPE_SCALARS_MAX {
            return Err(SchemaError(format!("the schema needs more than {SHAPE_SCALARS_MAX} columns")));
        }
        Ok(Shape { conversion, ..self.shape(name, Kind::Scalar(scalar), Vec::new())? })
    }

    pub fn json(&mut self, name: &str) -> Built {
        self.scalar(name, Scalar::String, Conversion::Json)
    }

    pub fn record(
        &mut self,
        name: &str,
        fields: impl FnOnce(&mut Self) -> Result<Vec<Shape>, SchemaError>,
    ) -> Built {
        self.nested(if self.is_at_root() { "" } else { name }, Kind::Struct, fields)
    }

    pub fn nested(
        &mut self,
        name: &str,
        kind: Kind,
        children: impl FnOnce(&mut Self) -> Result<Vec<Shape>, SchemaError>,
    ) -> Built {
        if self.depth == SHAPE_DEPTH_MAX {
            return Err(SchemaError(format!(
                "the schema's types are nested more than {SHAPE_DEPTH_MAX} deep"
            )));
        }
        self.depth += 1;
        let children = children(self)?;
        self.depth -= 1;
        self.shape(name, kind, children)
    }

    fn shape(&mut self, name: &str, kind: Kind, children: Vec<Shape>) -> Built {
        if name.len() > SHAPE_NAME_BYTES_MAX || (name.is_empty() && !self.is_at_root()) {
            return Err(SchemaError(format!(
                "the name of the field '{name:.40}' must have 1 to {SHAPE_NAME_BYTES_MAX} bytes"
            )));
        }
        self.budget.allocate(2 * size_of::<Shape>() + name.len())?;
        self.shapes += 1;
        Ok(Shape { index: self.shapes - 1, name: name.into(), kind, children, conversion: Conversion::None })
    }

    /// Returns whether a type contains itself. `parts` appends the types that one contains directly.
    pub fn is_recursive(
        &self,
        id: usize,
        parts: impl Fn(usize, &mut Vec<usize>),
    ) -> Result<bool, SchemaError> {
        let (mut seen, mut pending) = (BTreeSet::new(), Vec::new());
        parts(id, &mut pending);
        while let Some(next) = pending.pop() {
            self.budget.spend(4)?;
            if next == id {
                return Ok(true);
            } else if seen.insert(next) {
                parts(next, &mut pending);
            }
        }
        Ok(false)
    }
}

impl Shape {
    /// Returns whether this is a string of JSON, in which a text has quotes.
    pub fn is_json(&self) -> bool {
        self.conversion == Conversion::Json
    }

    /// Makes every time of day a long, with its microseconds.
    pub fn convert_times(&mut self) {
        if self.kind == Kind::Scalar(Scalar::Time) {
            self.kind = Kind::Scalar(Scalar::Long);
        }
        self.children.iter_mut().for_each(Self::convert_times);
    }

    /// Returns the error for a valid value that this type cannot hold.
    #[cold]
    pub(crate) fn misfit(&self, reason: impl std::fmt::Display) -> PayloadError {
        PayloadError(format!("{}: {reason}", if self.name.is_empty() { "value" } else { &self.name }))
    }
}

impl Value<'_> {
    /// Reads a decimal in big-endian two's complement. Returns `None` if it needs more than 128 bits.
    pub fn decimal_from(bytes: &[u8]) -> Option<i128> {
        let sign = -i128::from(bytes.first().is_some_and(|byte| *byte >= 0x80));
        bytes.iter().try_fold(sign, |high, byte| Some(high.checked_mul(256)? | i128::from(*byte)))
    }
}
