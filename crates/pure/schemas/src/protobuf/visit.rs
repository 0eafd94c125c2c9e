//! The [`Shape`] of a message, and the visit of a valid payload. Repeated occurrences merge as in the `decoder`.

use super::ast::{Label, Scalar as Declared};
use super::decoder::{Decoder, Occurrence, last, those};
use super::table::{FieldType, JsonForm, Kind, MessageId, MessageType, Types};
use super::wire::{self, Item};
use crate::format::PayloadError;
use crate::shape::{self, Builder, Built, Conversion, Scalar, Shape, Value, Visitor};

pub fn shape(types: &Types, kind: Kind, name: &str, builder: &mut Builder<'_>) -> Built {
    let scalar = match kind {
        Kind::Message(id) | Kind::Group(id) => return message_shape(types, id, name, builder),
        Kind::Enum(_) | Kind::Scalar(Declared::String) => Scalar::String,
        Kind::Scalar(Declared::Bytes) => Scalar::Binary,
        Kind::Scalar(Declared::Bool) => Scalar::Boolean,
        Kind::Scalar(Declared::Float) => Scalar::Float,
        Kind::Scalar(Declared::Double) => Scalar::Double,
        Kind::Scalar(Declared::Int32 | Declared::Sint32 | Declared::Sfixed32) => Scalar::Int,
        Kind::Scalar(Declared::Uint64 | Declared::Fixed64) => Scalar::Decimal { precision: 20, scale: 0 },
        Kind::Scalar(_) => Scalar::Long,
    };
    builder.scalar(name, scalar, Conversion::None)
}

fn message_shape(types: &Types, id: MessageId, name: &str, builder: &mut Builder<'_>) -> Built {
    let message = &types.messages[id];
    let parts = |id: usize, all: &mut Vec<usize>| {
        all.extend(types.messages[id].fields.iter().filter_map(|it| it.kind.message()));
    };
    let keeps_fields = builder.is_at_root() && message.json_form == JsonForm::Object;
    if message.json_form == JsonForm::Timestamp {
        builder.scalar(name, Scalar::Timestamp, Conversion::None)
    } else if message.fields.is_empty()
        || message.json_form == JsonForm::Any
        || (!keeps_fields && builder.is_recursive(id, parts)?)
    {
        builder.json(name)
    } else {
        builder
            .record(name, |builder| message.fields.iter().map(|it| field_shape(types, it, builder)).collect())
    }
}

fn field_shape(types: &Types, field: &FieldType, builder: &mut Builder<'_>) -> Built {
    match types.entry_of(field) {
        Some(entry) => builder.nested(&field.name, shape::Kind::Map, |builder| {
            entry
                .fields
                .iter()
                .zip(["key", "value"])
                .map(|(it, name)| shape(types, it.kind, name, builder))
                .collect()
        }),
        None if field.label == Label::Repeated => builder.nested(&field.name, shape::Kind::List, |builder| {
            Ok(vec![shape(types, field.kind, "element", builder)?])
        }),
        None => shape(types, field.kind, &field.name, builder),
    }
}

type Visited = Result<(), PayloadError>;

pub struct Visit<'a, V> {
    pub decoder: Decoder<'a>,
    pub visitor: &'a mut V,
}

impl<V: Visitor> Visit<'_, V> {
    /// Visits the one value that these occurrences merge to, which without any is the default.
    pub fn value(&mut self, kind: Kind, same: &[Occurrence<'_>], shape: &Shape) -> Visited {
        let (types, item) = (self.decoder.types, last(same));
        let digits;
        let value = match kind {
            _ if shape.conversion == Conversion::Json => Value::Bytes(self.decoder.json(kind, same)?),
            Kind::Message(id) | Kind::Group(id) => return self.message(&types.messages[id], same, shape),
            Kind::Enum(id) => {
                let number = if same.is_empty() { types.enums[id].default } else { item.bits() as i32 };
                match types.enums[id].name_of(number, self.decoder.budget)? {
                    Some(name) => Value::Bytes(name.as_bytes()),
                    None => {
                        digits = number.to_string();
                        Value::Bytes(digits.as_bytes())
                    }
                }
            }
            // Validation accepts any bytes in a string of proto2.
            Kind::Scalar(Declared::String) if str::from_utf8(item.bytes()).is_err() => {
                return Err(shape.misfit("the string is not UTF-8"));
            }
            Kind::Scalar(Declared::String | Declared::Bytes) => Value::Bytes(item.bytes()),
            Kind::Scalar(Declared::Bool) => Value::Integer((item.bits() != 0).into()),
            Kind::Scalar(Declared::Float) => Value::Real(f32::from_bits(item.bits() as u32).into()),
            Kind::Scalar(Declared::Double) => Value::Real(f64::from_bits(item.bits())),
            Kind::Scalar(Declared::Uint64 | Declared::Fixed64) => Value::Decimal(item.bits().into()),
            Kind::Scalar(scalar) => Value::Integer(wire::integer_of(scalar, item.bits()) as i64),
        };
        self.visitor.value(shape, value)
    }

    fn message(&mut self, message: &MessageType, parts: &[Occurrence<'_>], shape: &Shape) -> Visited {
        let all = self.decoder.read(message, parts)?;
        if message.json_form == JsonForm::Timestamp {
            let [seconds, nanos] =
                [0, 1].map(|index| last(those(&all, &message.fields[index])).bits() as i64);
            let micros = i128::from(seconds) * 1_000_000 + i128::from((nanos as i32).div_euclid(1000));
            let micros =
                micros.try_into().map_err(|_| shape.misfit("the timestamp overflows microseconds"))?;
            return self.visitor.value(shape, Value::Integer(micros));
        }
        self.visitor.begin(shape)?;
        for (field, child) in message.fields.iter().zip(&shape.children) {
            let same = those(&all, field);
            if field.label == Label::Repeated {
                self.visitor.begin(child)?;
                same.iter().try_for_each(|it| self.repeated(field, *it, &child.children))?;
                self.visitor.end(child);
            } else if !same.is_empty() || !field.has_presence {
                self.value(field.kind, same, child)?;
            }
        }
        self.visitor.end(shape);
        Ok(())
    }

    /// Visits an entry of a map, an element, or packed elements.
    fn repeated(&mut self, field: &FieldType, occurrence: Occurrence<'_>, shapes: &[Shape]) -> Visited {
        match (self.decoder.types.entry_of(field), occurrence.item) {
            (Some(entry), _) => {
                let members = self.decoder.read(entry, &[occurrence])?;
                if let Some(value) = those(&members, &entry.fields[1]).last()
                    && self.decoder.is_unknown(entry.fields[1].kind, value.item)?
                {
                    return Ok(());
                }
                entry
                    .fields
                    .iter()
                    .zip(shapes)
                    .try_for_each(|(it, shape)| self.value(it.kind, those(&members, it), shape))
            }
            (None, Item::Bytes(mut packed)) if field.kind.is_number() => {
                while let Some(item) = wire::read_value(&mut packed, field.wire_type) {
                    if !self.decoder.is_unknown(field.kind, item)? {
                        self.value(field.kind, &[Occurrence::of(item)], &shapes[0])?;
                    }
                }
                Ok(())
            }
            (None, _) => self.value(field.kind, &[occurrence], &shapes[0]),
        }
    }
}
