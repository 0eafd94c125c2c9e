//! The [`Shape`] of a schema, and the visit of a payload that has passed `validate`. Only JSON, long decimals and
//! binary UUIDs allocate.

use std::collections::BTreeMap;

use ottla_budget::Budget;

use super::decimal::Decimal;
use super::decode;
use super::fault::Fault;
use super::model::{Kind, Type, TypeId, Types};
use super::wire::Cursor;
use crate::format::PayloadError;
use crate::frame::Guid;
use crate::shape::{self, Builder, Built, Conversion, Scalar, Shape, Value, Visitor};

const MICROS_PER_DAY: i64 = 86_400_000_000;

pub fn shape(types: &Types, id: TypeId, name: &str, builder: &mut Builder<'_>) -> Built {
    let parts = |id, all: &mut Vec<usize>| match &types[TypeId(id)].kind {
        Kind::Array(item) | Kind::Map(item) => all.push(item.0),
        Kind::Union(branches) => all.extend(branches.iter().map(|it| it.0)),
        Kind::Record(record) => all.extend(record.fields.iter().map(|it| it.id.0)),
        _ => {}
    };
    match &types[id].kind {
        Kind::Record(record) => {
            let may_recurse = types.may_recurse && !builder.is_at_root();
            if record.fields.is_empty() || (may_recurse && builder.is_recursive(id.0, parts)?) {
                return builder.json(name);
            }
            builder.record(name, |builder| {
                record.fields.iter().map(|it| shape(types, it.id, &it.name, builder)).collect()
            })
        }
        Kind::Array(item) => builder
            .nested(name, shape::Kind::List, |builder| Ok(vec![shape(types, *item, "element", builder)?])),
        Kind::Map(item) => builder.nested(name, shape::Kind::Map, |builder| {
            let key = builder.scalar("key", Scalar::String, Conversion::None)?;
            Ok(vec![key, shape(types, *item, "value", builder)?])
        }),
        Kind::Union(branches) => union(types, branches, name, builder),
        _ => {
            let (scalar, conversion) = scalar(&types[id]);
            builder.scalar(name, scalar, conversion)
        }
    }
}

fn union(types: &Types, branches: &[TypeId], name: &str, builder: &mut Builder<'_>) -> Built {
    let null = branches.iter().position(|it| matches!(types[*it].kind, Kind::Null)).unwrap_or(branches.len());
    let others = Vec::from_iter(branches.iter().enumerate().filter(|it| it.0 != null).map(|it| *it.1));
    match others[..] {
        [] => return builder.json(name),
        [only] if branches.len() == 2 => return shape(types, only, name, builder),
        _ => {}
    }
    let mut uses = BTreeMap::<String, usize>::new();
    others.iter().for_each(|it| *uses.entry(types[*it].short_label().to_lowercase()).or_default() += 1);
    let label = |branch: &Type| match uses[&branch.short_label().to_lowercase()] {
        1 => branch.short_label().to_owned(),
        _ => branch.label().replace('.', "_"),
    };
    let fields = builder.nested(name, shape::Kind::Struct, |builder| {
        others.iter().map(|it| shape(types, *it, &label(&types[*it]), builder)).collect()
    })?;
    Ok(Shape { conversion: Conversion::Union(null), ..fields })
}

/// A logical type on the wrong underlying type is ignored, as the specification demands.
fn scalar(of: &Type) -> (Scalar, Conversion) {
    let logical = of.properties.0.iter().find(|it| it.0 == "logicalType").and_then(|it| it.1.as_str());
    let logical = logical.unwrap_or_default();
    let scalar = match (&of.kind, logical) {
        (Kind::Boolean, _) => Scalar::Boolean,
        (Kind::Int, "date") => Scalar::Date,
        (Kind::Int, "time-millis") | (Kind::Long, "time-micros") => Scalar::Time,
        (Kind::Long, "timestamp-millis" | "timestamp-micros" | "timestamp-nanos") => Scalar::Timestamp,
        (Kind::Long, "local-timestamp-millis" | "local-timestamp-micros" | "local-timestamp-nanos") => {
            Scalar::LocalTimestamp
        }
        (Kind::Int, _) => Scalar::Int,
        (Kind::Long, _) => Scalar::Long,
        (Kind::Float, _) => Scalar::Float,
        (Kind::Double, _) => Scalar::Double,
        (Kind::Bytes(Some(it)) | Kind::Fixed(_, Some(it)), _) => match it.precision {
            ..=38 => Scalar::Decimal { precision: it.precision as u8, scale: it.scale as u8 },
            _ => Scalar::String,
        },
        (Kind::Fixed(16, _), "uuid") => Scalar::String,
        (Kind::Bytes(_) | Kind::Fixed(..), _) => Scalar::Binary,
        _ => Scalar::String,
    };
    let is_time = matches!(scalar, Scalar::Time | Scalar::Timestamp | Scalar::LocalTimestamp);
    match logical.rsplit('-').next() {
        Some("millis") if is_time => (scalar, Conversion::FromMillis),
        Some("nanos") if is_time => (scalar, Conversion::FromNanos),
        _ => (scalar, Conversion::None),
    }
}

pub struct Visit<'a, V> {
    pub types: &'a Types,
    pub cursor: Cursor<'a>,
    pub budget: &'a Budget,
    pub visitor: &'a mut V,
}

impl From<PayloadError> for Fault {
    fn from(error: PayloadError) -> Self {
        Self::new(error)
    }
}

impl<V: Visitor> Visit<'_, V> {
    pub fn any(&mut self, id: TypeId, shape: &Shape) -> Result<(), Fault> {
        let types = self.types;
        let value = match &types[id].kind {
            Kind::Null => Value::Null,
            Kind::Boolean => Value::Integer(self.cursor.boolean()?.into()),
            Kind::Int | Kind::Long => Value::Integer(integer(self.cursor.long()?, shape)?),
            Kind::Float => Value::Real(f32::from_le_bytes(self.cursor.array()?).into()),
            Kind::Double => Value::Real(f64::from_le_bytes(self.cursor.array()?)),
            Kind::String => Value::Bytes(self.cursor.bytes()?),
            Kind::Enum(it) => Value::Bytes(self.cursor.choice(it.symbols.list(), "enum")?.as_bytes()),
            Kind::Bytes(decimal) => {
                return self.cursor.bytes().and_then(|it| self.binary(it, *decimal, shape));
            }
            Kind::Fixed(size, decimal) => {
                return self.cursor.take(*size).and_then(|it| self.binary(it, *decimal, shape));
            }
            Kind::Union(branches) => {
                let index = self.cursor.int()? as usize;
                match shape.conversion {
                    Conversion::Union(null) if index != null => {
                        let field = &shape.children[index - usize::from(index > null)];
                        return self.nested(shape, |this| this.any(branches[index], field));
                    }
                    _ => return self.any(branches[index], shape),
                }
            }
            Kind::Record(_) if shape.conversion == Conversion::Json => {
                let _temporary = self.budget.scope();
                let text = decode::decode_next(types, id, &mut self.cursor, self.budget)?;
                return Ok(self.visitor.value(shape, Value::Bytes(text.as_bytes()))?);
            }
            Kind::Record(record) => {
                return self.nested(shape, |this| {
                    record.fields.iter().zip(&shape.children).try_for_each(|(field, child)| {
                        this.any(field.id, child).map_err(|fault| fault.in_field(&field.name))
                    })
                });
            }
            Kind::Array(item) | Kind::Map(item) => {
                return self.nested(shape, |this| this.items(*item, shape));
            }
        };
        Ok(self.visitor.value(shape, value)?)
    }

    fn nested(
        &mut self,
        shape: &Shape,
        inner: impl FnOnce(&mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.visitor.begin(shape)?;
        inner(self).map(|()| self.visitor.end(shape))
    }

    fn items(&mut self, item: TypeId, shape: &Shape) -> Result<(), Fault> {
        while let count @ 1.. = self.cursor.block()?.count {
            for _ in 0..count {
                if let [key, _] = &shape.children[..] {
                    self.visitor.value(key, Value::Bytes(self.cursor.bytes()?))?;
                }
                self.any(item, &shape.children[shape.children.len() - 1])?;
            }
        }
        Ok(())
    }

    fn binary(&mut self, bytes: &[u8], decimal: Option<Decimal>, shape: &Shape) -> Result<(), Fault> {
        let text;
        let value = match (shape.kind, decimal, bytes.try_into()) {
            (shape::Kind::Scalar(Scalar::Decimal { precision, .. }), ..) => Value::decimal_from(bytes)
                .filter(|it| it.unsigned_abs() < 10u128.pow(precision.into()))
                .map(Value::Decimal)
                .ok_or_else(|| Fault::new(format_args!("the decimal has more than {precision} digits")))?,
            (_, Some(decimal), _) => {
                self.budget.spend(Decimal::steps(bytes.len())).map_err(PayloadError::from)?;
                text = decimal.format(bytes).map_err(Fault::new)?;
                Value::Bytes(text.as_bytes())
            }
            (shape::Kind::Scalar(Scalar::String), _, Ok(uuid)) => {
                text = Guid(uuid).to_string();
                Value::Bytes(text.as_bytes())
            }
            _ => Value::Bytes(bytes),
        };
        Ok(self.visitor.value(shape, value)?)
    }
}

#[inline]
fn integer(encoded: i64, shape: &Shape) -> Result<i64, Fault> {
    let value = match shape.conversion {
        Conversion::FromMillis => encoded
            .checked_mul(1000)
            .ok_or_else(|| Fault::new(format_args!("the timestamp {encoded} overflows microseconds")))?,
        Conversion::FromNanos => encoded.div_euclid(1000),
        _ => encoded,
    };
    if shape.kind == shape::Kind::Scalar(Scalar::Time) && !(0..MICROS_PER_DAY).contains(&value) {
        return Err(Fault::new(format_args!("{encoded} is not a time of day")));
    }
    Ok(value)
}
