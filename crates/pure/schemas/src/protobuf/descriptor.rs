//! Reads a `FileDescriptorProto`. The numbers here are those of the fields in `google/protobuf/descriptor.proto`.
//!
//! `prost-types` would drop custom options, which are unknown fields to it. Every name is checked, because the file is
//! printed as text later.

use super::ast::{
    Constant, Dependency, DependencyKind, Enum, EnumValue, Fault, Field, FieldKind, File, Label, Message,
    Method, Oneof, Options, Range, Reserved, Scalar, Service, Setting, Syntax, TypeName, deeper, fail,
};
use super::lexer::{Lexer, Token, is_dotted_name, is_name, unescape};
use super::wire::{self, Item};

/// The field of every options message that holds the options that a compiler has not resolved.
pub const UNINTERPRETED_OPTION: u32 = 999;

pub fn read(bytes: &[u8]) -> Result<File, Fault> {
    let it = Record::new(bytes)?;
    // Many short words are valid base64 for a few unknown fields.
    if it.all(1).chain(it.all(4)).next().is_none() {
        return Err(malformed());
    }
    let syntax = Syntax::from_name(it.string(12)?.filter(|it| !it.is_empty()).unwrap_or("proto2"), None)?;
    let package = it.string(2)?.unwrap_or_default();
    if !package.split('.').all(is_name) && !package.is_empty() {
        return invalid_name(package);
    }
    let import =
        |path| Ok(Dependency { path: utf8(path)?.to_owned(), kind: DependencyKind::Plain, at: None });
    let mut imports: Vec<_> = it.all(3).map(import).collect::<Result<_, Fault>>()?;
    for (number, kind) in [(10, DependencyKind::Public), (11, DependencyKind::Weak)] {
        for index in it.integers(number) {
            imports.get_mut(index as usize).ok_or_else(malformed)?.kind = kind;
        }
    }
    Ok(File {
        name: it.string(1)?.map(str::to_owned),
        syntax,
        package: package.to_owned(),
        imports,
        options: it.options(8)?,
        messages: it.each(4, |it| message(it, 0))?,
        enums: it.each(5, enumeration)?,
        services: it.each(6, service)?,
        extensions: it.each(7, extension)?,
    })
}

fn message(it: &Record<'_>, depth: usize) -> Result<Message, Fault> {
    // The entry of a map is one level deeper than the text shows.
    let is_entry = it.all(3).next().is_none() && Record::new(&it.options(7)?.encoded)?.integer(7) == Some(1);
    let depth = if is_entry { depth } else { deeper(depth, None)? };
    let mut message = Message { messages: it.each(3, |it| message(it, depth))?, ..Message::default() };
    read_members(it, &mut message)?;
    Ok(message)
}

fn read_members(it: &Record<'_>, message: &mut Message) -> Result<(), Fault> {
    message.name = it.name()?;
    message.fields = it.each(2, field)?;
    message.enums = it.each(4, enumeration)?;
    message.extension_ranges = it.each(5, |it| Ok((vec![it.range(1)], it.options(3)?)))?;
    message.extensions = it.each(6, extension)?;
    message.options = it.options(7)?;
    message.reserved = it.reserved(9, 1)?;
    // Only the oneofs that have fields remain, in the order of those.
    let oneofs = it.each(8, |it| Ok(Oneof { name: it.name()?, options: it.options(2)? }))?;
    let mut new_indexes = vec![None; oneofs.len()];
    for index in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
        *index = *new_indexes.get_mut(*index).ok_or_else(malformed)?.get_or_insert_with(|| {
            message.oneofs.push(oneofs[*index].clone());
            message.oneofs.len() - 1
        });
    }
    Ok(())
}

fn field(it: &Record<'_>) -> Result<Field, Fault> {
    let scalar = it.integer(5).map(Scalar::try_from).transpose().map_err(|_| malformed())?;
    let kind = match scalar {
        Some(Scalar::Group) => FieldKind::Group(it.type_name(6)?),
        Some(Scalar::Message | Scalar::Enum) | None => FieldKind::Named(it.type_name(6)?),
        Some(scalar) => FieldKind::Scalar(scalar),
    };
    let label = match it.integer(4) {
        Some(2) => Label::Required,
        Some(3) => Label::Repeated,
        _ if it.integer(17) == Some(1) => Label::Optional,
        _ => Label::None,
    };
    let mut field = Field::new(it.name()?, it.integer(3).unwrap_or(0), label, kind, None);
    field.oneof = it.integer(9).filter(|_| label == Label::None).map(|index| index as usize);
    field.options = it.options(8)?;
    if let Some(name) = it.all(10).last() {
        field.options.written.push(Setting::new("json_name", Constant::Text(name.to_vec())));
    }
    if let Some(text) = it.all(7).last() {
        let value = match scalar {
            Some(Scalar::String) => None,
            Some(Scalar::Bytes) => unescape(text, None).map(|it| Constant::Text(it.0)),
            _ => constant(utf8(text)?, 0).ok(),
        };
        field
            .options
            .written
            .push(Setting::new("default", value.unwrap_or_else(|| Constant::Text(text.to_vec()))));
    }
    Ok(field)
}

fn extension(it: &Record<'_>) -> Result<Field, Fault> {
    Ok(Field { extendee: Some(it.type_name(2)?), oneof: None, ..field(it)? })
}

fn enumeration(it: &Record<'_>) -> Result<Enum, Fault> {
    let values = it.each(2, |it| {
        let name = it.name()?;
        if name == "option" || name == "reserved" {
            return invalid_name(&name);
        }
        Ok(EnumValue { name, number: it.integer(2).unwrap_or(0), options: it.options(3)?, at: None })
    })?;
    Ok(Enum { name: it.name()?, values, options: it.options(3)?, reserved: it.reserved(4, 0)?, at: None })
}

fn service(it: &Record<'_>) -> Result<Service, Fault> {
    let methods = it.each(2, |it| {
        let messages =
            [(it.type_name(2)?, it.integer(5) == Some(1)), (it.type_name(3)?, it.integer(6) == Some(1))];
        Ok(Method { name: it.name()?, messages, options: it.options(4)?, at: None })
    })?;
    Ok(Service { name: it.name()?, methods, options: it.options(3)? })
}

fn uninterpreted_option(it: &Record<'_>) -> Result<Setting, Fault> {
    let name = it.each(2, |part| match part.integer(2) {
        Some(1) => Ok(format!("({})", part.type_name(1)?.written)),
        _ => part.name(),
    })?;
    let depth = name.len().checked_sub(1).ok_or_else(malformed)?;
    deeper(depth, None)?;
    let value = match it.0.iter().rfind(|(number, _)| (3..=8).contains(number)).ok_or_else(malformed)? {
        (3, _) => Constant::Word(it.type_name(3)?.written.to_string()),
        (4, Item::Number(value)) => Constant::Integer((*value).into()),
        (5, Item::Number(value)) => Constant::Integer((*value as i64).into()),
        (6, Item::Number(bits)) => Constant::Float(f64::from_bits(*bits)),
        (7, Item::Bytes(bytes)) => Constant::Text(bytes.to_vec()),
        // A list has no place in a descriptor, so the serializer writes it as an aggregate.
        (8, Item::Bytes(text)) => {
            let text = utf8(text)?;
            constant(&format!("{{{text}}}"), depth).or_else(|_| constant(text, depth))?
        }
        _ => return Err(malformed()),
    };
    Ok(Setting { name, value })
}

fn constant(text: &str, depth: usize) -> Result<Constant, Fault> {
    let value = Lexer::new(text).and_then(|mut lexer| {
        let value = lexer.constants(depth)?;
        if lexer.token == Token::End { Ok(value) } else { lexer.unexpected("the end of the value") }
    });
    value.or_else(|fault| fail(None, format!("an option is invalid: {}", fault.reason)))
}

fn malformed() -> Fault {
    Fault {
        at: None,
        reason: "the schema is neither .proto text nor a valid FileDescriptorProto in base64".to_owned(),
    }
}

fn invalid_name<T>(name: &str) -> Result<T, Fault> {
    fail(None, format!("the descriptor has the invalid name {:?}", format!("{name:.40}")))
}

fn utf8(bytes: &[u8]) -> Result<&str, Fault> {
    str::from_utf8(bytes).map_err(|_| malformed())
}

/// The fields of one encoded message.
struct Record<'a>(Vec<(u32, Item<'a>)>);

impl<'a> Record<'a> {
    fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        wire::read_fields(bytes).map(Self).ok_or_else(malformed)
    }

    fn all(&self, number: u32) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter_map(move |field| match *field {
            (it, Item::Bytes(bytes)) if it == number => Some(bytes),
            _ => None,
        })
    }

    fn integers(&self, number: u32) -> impl Iterator<Item = i32> {
        self.0.iter().filter_map(move |field| match *field {
            (it, Item::Number(value)) if it == number => Some(value as i32),
            _ => None,
        })
    }

    fn each<T>(&self, number: u32, read: impl Fn(&Self) -> Result<T, Fault>) -> Result<Vec<T>, Fault> {
        let mut all = Vec::new();
        for bytes in self.all(number) {
            all.push(read(&Self::new(bytes)?)?);
        }
        Ok(all)
    }

    fn integer(&self, number: u32) -> Option<i32> {
        self.integers(number).last()
    }

    fn string(&self, number: u32) -> Result<Option<&'a str>, Fault> {
        self.all(number).last().map(utf8).transpose()
    }

    fn name(&self) -> Result<String, Fault> {
        let name = self.string(1)?.unwrap_or_default();
        if is_name(name) { Ok(name.to_owned()) } else { invalid_name(name) }
    }

    fn type_name(&self, number: u32) -> Result<TypeName, Fault> {
        let name = self.string(number)?.unwrap_or_default();
        if is_dotted_name(name) { Ok(TypeName::new(name.to_owned())) } else { invalid_name(name) }
    }

    /// Reads a range whose end is `excess` more than its last number.
    fn range(&self, excess: i32) -> Range {
        (self.integer(1).unwrap_or(0), self.integer(2).unwrap_or(0).wrapping_sub(excess))
    }

    /// Reads the ranges in the field `number`, and the names in the next one.
    fn reserved(&self, number: u32, excess: i32) -> Result<Reserved, Fault> {
        let names =
            self.all(number + 1).map(|name| utf8(name).map(str::to_owned)).collect::<Result<_, _>>()?;
        Ok(Reserved { ranges: self.each(number, |it| Ok(it.range(excess)))?, names })
    }

    fn options(&self, number: u32) -> Result<Options, Fault> {
        let mut options = Options::default();
        for mut rest in self.all(number) {
            while !rest.is_empty() {
                let before = rest;
                match wire::read_field(&mut rest).ok_or_else(malformed)? {
                    (UNINTERPRETED_OPTION, Item::Bytes(bytes)) => {
                        options.written.push(uninterpreted_option(&Record::new(bytes)?)?);
                    }
                    (UNINTERPRETED_OPTION, _) => return Err(malformed()),
                    _ => options.encoded.extend(&before[..before.len() - rest.len()]),
                }
            }
        }
        Ok(options)
    }
}
