//! Converts options between text and descriptors.
//!
//! One option has many spellings, so a written option is encoded and then decoded again. One that cannot be encoded
//! stays as it was written. An encoded option that no file declares has no name, and is left out of the text.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::ast::{Allowance, Constant, Fault, Label, Options, Scalar, Setting, deeper, fail};
use super::descriptor::UNINTERPRETED_OPTION;
use super::table::{FieldType, Kind, MessageId, ScopeId, Types};
use super::wire::{self, Item, Writer};
use super::{imports, linker};
use crate::format::Origin;

/// The types of the standard options, which need no import.
static STANDARD: LazyLock<Types> = LazyLock::new(|| {
    let file = imports::built_in("google/protobuf/descriptor.proto").expect("descriptor.proto is built in");
    linker::link(&file, &[], Origin::Stored, &mut Allowance::default()).expect("descriptor.proto is valid")
});

/// Brings the options of a declaration in `scope` into their canonical form. `target` is the name of their message,
/// such as `FieldOptions`.
pub fn rewrite(
    options: &mut Options,
    target: &str,
    types: &Types,
    scope: ScopeId,
    allowance: &mut Allowance,
) -> Result<(), Fault> {
    if options.is_empty() {
        return Ok(());
    }
    let target = format!("google.protobuf.{target}");
    let standard = (Codec { types: &STANDARD, scope: 0 }, STANDARD.message_named(&target));
    let custom = (Codec { types, scope }, types.message_named(&target));
    let owners: Vec<_> =
        [standard, custom].into_iter().filter_map(|(codec, id)| Some((codec, id?))).collect();
    let mut ranks = BTreeMap::new();
    options.written.retain(|setting| {
        let encoded =
            owners.iter().find_map(|(codec, id)| codec.encode_path(*id, &setting.name, &setting.value));
        let number = encoded.as_deref().and_then(|mut bytes| wire::read_tag(&mut bytes)).map(|tag| tag.0);
        let (Some(encoded), Some(number)) = (encoded, number.filter(|it| *it != UNINTERPRETED_OPTION)) else {
            return true;
        };
        let next = ranks.len();
        ranks.entry(number).or_insert(next);
        options.encoded.extend(encoded);
        false
    });
    let mut fields: Vec<_> = by_number(&options.encoded)?.into_iter().collect();
    fields.sort_by_key(|(number, _)| ranks.get(number));
    for (number, items) in fields {
        let found =
            owners.iter().find_map(|(codec, id)| Some((codec, codec.types.messages[*id].field(number)?)));
        let Some((codec, field)) = found else { continue };
        let name = field.name.replace('[', "(").replace(']', ")");
        let values = codec.decode_field(field, &items, 0, allowance)?;
        options.decoded.extend(values.into_iter().map(|value| Setting::new(&name, value)));
    }
    Ok(())
}

/// Returns the canonical form of a field's default value, if it is a value of that type.
pub fn default_value(types: &Types, kind: Kind, value: &Constant) -> Option<Constant> {
    match (kind, value) {
        (Kind::Enum(id), Constant::Word(name)) => {
            types.enums[id].numbers.contains_key(name).then(|| value.clone())
        }
        (Kind::Scalar(Scalar::String), _) => value.as_str().map(|_| value.clone()),
        (Kind::Scalar(Scalar::Bytes), Constant::Text(_)) => Some(value.clone()),
        (Kind::Scalar(scalar), _) => Some(decode_number(scalar, encode_number(scalar, value)?)),
        _ => None,
    }
}

#[derive(Clone, Copy)]
struct Codec<'a> {
    types: &'a Types,
    scope: ScopeId,
}

impl Codec<'_> {
    fn field(&self, id: MessageId, name: &str) -> Option<&FieldType> {
        let message = &self.types.messages[id];
        if name.starts_with(['(', '[']) {
            let name = &name[1..name.len() - 1];
            let (_, number) =
                self.types.resolve(self.scope, name, |it| it.extension.filter(|it| it.0 == id))?;
            // Of two extensions with one number, the message has only the first.
            let suffix = name.trim_start_matches('.');
            return message.field(number).filter(|it| it.name.trim_end_matches(']').ends_with(suffix));
        }
        // A group goes by the name of its message.
        let group =
            || message.field_named(&name.to_ascii_lowercase()).filter(|it| matches!(it.kind, Kind::Group(_)));
        message.field_named(name).or_else(group)
    }

    /// Encodes a message in which only the field at `path` is set.
    fn encode_path(&self, id: MessageId, path: &[String], value: &Constant) -> Option<Vec<u8>> {
        let (name, rest) = path.split_first()?;
        let (field, mut out) = (self.field(id, name)?, Writer::default());
        if rest.is_empty() {
            self.encode_field(field, value, &mut out)?;
        } else {
            let inner = self.encode_path(field.kind.message()?, rest, value)?;
            out.item(field.number, field.wire_type, Item::Bytes(&inner));
        }
        Some(out.0)
    }

    fn encode_field(&self, field: &FieldType, value: &Constant, out: &mut Writer) -> Option<()> {
        let mut inner = Writer::default();
        let item = match (field.kind, value) {
            (_, Constant::List(values)) if field.label == Label::Repeated => {
                return values.iter().try_for_each(|value| self.encode_field(field, value, out));
            }
            (Kind::Message(id) | Kind::Group(id), Constant::Message(members)) => {
                for (name, value) in members {
                    self.encode_field(self.field(id, name)?, value, &mut inner)?;
                }
                Item::Bytes(&inner.0)
            }
            (Kind::Enum(id), Constant::Word(name)) => {
                Item::Number(*self.types.enums[id].numbers.get(name)? as u64)
            }
            (Kind::Enum(_), _) => Item::Number(encode_number(Scalar::Int32, value)?),
            (Kind::Scalar(Scalar::String), _) => Item::Bytes(value.as_str()?.as_bytes()),
            (Kind::Scalar(Scalar::Bytes), Constant::Text(bytes)) => Item::Bytes(bytes),
            (Kind::Scalar(scalar), _) => Item::Number(encode_number(scalar, value)?),
            _ => return None,
        };
        out.item(field.number, field.wire_type, item);
        Some(())
    }

    /// Decodes all occurrences of a field. Unless it is repeated, the result has one value.
    fn decode_field(
        &self,
        field: &FieldType,
        items: &[Item<'_>],
        depth: usize,
        allowance: &mut Allowance,
    ) -> Result<Vec<Constant>, Fault> {
        let merged: Vec<u8>;
        let items = match (field.label, field.kind.message(), items) {
            (Label::Repeated, ..) | (_, _, [_]) => items,
            (_, None, _) => &items[items.len() - 1..],
            (_, Some(_), _) => {
                let parts =
                    items.iter().flat_map(|it| if let Item::Bytes(bytes) = it { *bytes } else { &[] });
                merged = parts.copied().collect();
                &[Item::Bytes(&merged)]
            }
        };
        let mut values = Vec::new();
        for &item in items {
            match item {
                Item::Bytes(mut packed) if field.label == Label::Repeated && field.kind.is_number() => {
                    while !packed.is_empty() {
                        let item =
                            wire::read_value(&mut packed, field.wire_type).map_or_else(malformed, Ok)?;
                        values.push(self.decode_value(field, item, depth, allowance)?);
                    }
                }
                _ => values.push(self.decode_value(field, item, depth, allowance)?),
            }
        }
        if matches!(field.kind, Kind::Message(id) if self.types.messages[id].is_map_entry) {
            values.sort_by_cached_key(|entry| match entry {
                Constant::Message(members) => {
                    members.iter().find(|it| it.0 == "key").map(|it| it.1.to_string())
                }
                _ => None,
            });
        }
        Ok(values)
    }

    fn decode_value(
        &self,
        field: &FieldType,
        item: Item<'_>,
        depth: usize,
        allowance: &mut Allowance,
    ) -> Result<Constant, Fault> {
        allowance.charge(field.name.trim_matches(['[', ']']), None)?;
        Ok(match (field.kind, item) {
            (Kind::Message(id) | Kind::Group(id), Item::Bytes(bytes)) => {
                self.decode_message(id, bytes, deeper(depth, None)?, allowance)?
            }
            (Kind::Enum(id), Item::Number(number)) => {
                match self.types.enums[id].names.get(&(number as i32)) {
                    Some(name) => allowance.charge(name, None).map(|()| Constant::Word(name.clone()))?,
                    None => decode_number(Scalar::Int32, number),
                }
            }
            (Kind::Scalar(Scalar::String), Item::Bytes(bytes)) if str::from_utf8(bytes).is_err() => {
                malformed()?
            }
            (Kind::Scalar(Scalar::String | Scalar::Bytes), Item::Bytes(bytes)) => {
                Constant::Text(bytes.to_vec())
            }
            (Kind::Scalar(scalar), Item::Number(bits)) if field.kind.is_number() => {
                decode_number(scalar, bits)
            }
            _ => malformed()?,
        })
    }

    fn decode_message(
        &self,
        id: MessageId,
        bytes: &[u8],
        depth: usize,
        allowance: &mut Allowance,
    ) -> Result<Constant, Fault> {
        let mut members = Vec::new();
        for (number, items) in by_number(bytes)? {
            let Some(field) = self.types.messages[id].field(number) else { continue };
            let mut values = self.decode_field(field, &items, depth, allowance)?;
            let is_default = matches!(items.last(), Some(Item::Number(0) | Item::Bytes([])));
            if field.label == Label::Repeated {
                members.extend((!values.is_empty()).then(|| (field.name.clone(), Constant::List(values))));
            } else if field.has_presence || !is_default {
                members.extend(values.pop().map(|value| (field.name.clone(), value)));
            }
        }
        Ok(Constant::Message(members))
    }
}

fn malformed<T>() -> Result<T, Fault> {
    fail(None, "the value of an option in the descriptor does not fit its type")
}

fn by_number(bytes: &[u8]) -> Result<BTreeMap<u32, Vec<Item<'_>>>, Fault> {
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    for (number, item) in wire::read_fields(bytes).map_or_else(malformed, Ok)? {
        fields.entry(number).or_default().push(item);
    }
    Ok(fields)
}

/// Returns the varint or the bits of a number.
fn encode_number(scalar: Scalar, value: &Constant) -> Option<u64> {
    let integer = if let Constant::Integer(integer) = value { Some(*integer) } else { None };
    let float = || match value {
        Constant::Float(float) => Some(*float),
        Constant::Word(word) => word.parse().ok(),
        _ => integer.map(|it| it as f64),
    };
    let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
    Some(match scalar {
        Scalar::Bool => value.as_bool()?.into(),
        Scalar::Double => float()?.to_bits(),
        Scalar::Float => (float()? as f32).to_bits().into(),
        Scalar::Int32 | Scalar::Sfixed32 => i32::try_from(integer?).ok()? as u64,
        Scalar::Int64 | Scalar::Sfixed64 => i64::try_from(integer?).ok()? as u64,
        Scalar::Uint32 | Scalar::Fixed32 => u32::try_from(integer?).ok()?.into(),
        Scalar::Uint64 | Scalar::Fixed64 => u64::try_from(integer?).ok()?,
        Scalar::Sint32 => zigzag(i32::try_from(integer?).ok()?.into()),
        Scalar::Sint64 => zigzag(i64::try_from(integer?).ok()?),
        _ => return None,
    })
}

fn decode_number(scalar: Scalar, bits: u64) -> Constant {
    let zigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    Constant::Integer(match scalar {
        Scalar::Bool => return Constant::Word((bits != 0).to_string()),
        Scalar::Double => return Constant::Float(f64::from_bits(bits)),
        Scalar::Float => return Constant::Float(wire::widen(f32::from_bits(bits as u32))),
        Scalar::Int32 | Scalar::Sfixed32 => (bits as i32).into(),
        Scalar::Int64 | Scalar::Sfixed64 => (bits as i64).into(),
        Scalar::Uint32 | Scalar::Fixed32 => (bits as u32).into(),
        Scalar::Sint32 => zigzag((bits as u32).into()).into(),
        Scalar::Sint64 => zigzag(bits).into(),
        _ => bits.into(),
    })
}
