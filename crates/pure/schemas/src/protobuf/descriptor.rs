//! Reads a `FileDescriptorProto`. The numbers here are those of the fields in `google/protobuf/descriptor.proto`.
//!
//! `prost-types` would drop custom options, which are unknown fields to it. Every name is checked, because the file is
//! printed as text later.

use ottla_budget::Budget;

use super::ast::{
    Constant, Dependency, DependencyKind, EntryForm, Enum, EnumValue, Fault, Field, FieldKind, File, Label,
    Message, Method, Oneof, Options, Range, Reserved, Scalar, Service, Setting, Syntax, TypeName, Visibility,
    camel_case, deeper, fail,
};
use super::lexer::{Lexer, Token, is_dotted_name, is_name, unescape};
use super::memory::{Buffer, Charge};
use super::wire::{self, Item};

/// The field of every options message that holds the options that a compiler has not resolved.
pub const UNINTERPRETED_OPTION: u32 = 999;

/// The editions, with their numbers in a descriptor.
pub const EDITIONS: [(Syntax, i32); 2] = [(Syntax::Edition2023, 1000), (Syntax::Edition2024, 1001)];

pub fn read(bytes: &[u8], budget: &Budget) -> Result<File, Fault> {
    // The names are checked byte by byte.
    budget.spend(bytes.len() as u64 / 4)?;
    let it = Record::new(bytes, budget)?;
    // Many short words are valid base64 for a few unknown fields.
    if it.all(1).chain(it.all(4)).next().is_none() {
        return Err(malformed());
    }
    let syntax = syntax(&it)?;
    let package = it.string(2)?.unwrap_or_default();
    if !package.split('.').all(is_name) && !package.is_empty() {
        return invalid_name(package);
    }
    let mut imports = Vec::new();
    for (number, kind) in [(3, DependencyKind::Plain), (15, DependencyKind::Option)] {
        for path in it.all(number).filter(|_| number == 3 || syntax == Syntax::Edition2024) {
            budget.push(&mut imports, Dependency { path: budget.string(utf8(path)?)?, kind, at: None })?;
        }
    }
    for (number, kind) in [(10, DependencyKind::Public), (11, DependencyKind::Weak)] {
        for index in it.integers(number) {
            imports.get_mut(index as usize).ok_or_else(malformed)?.kind = kind;
        }
    }
    Ok(File {
        name: it.string(1)?.map(|name| budget.string(name)).transpose()?,
        syntax,
        package: budget.string(package)?,
        imports,
        options: it.options(8)?,
        messages: it.each(4, |it| message(it, 0))?,
        enums: it.each(5, enumeration)?,
        services: it.each(6, service)?,
        extensions: it.each(7, extension)?,
    })
}

fn syntax(it: &Record<'_>) -> Result<Syntax, Fault> {
    match it.string(12)?.unwrap_or_default() {
        "" => Ok(Syntax::Proto2),
        "editions" => match EDITIONS.iter().find(|edition| Some(edition.1) == it.integer(14)) {
            Some((syntax, _)) => Ok(*syntax),
            None => fail(None, "the edition of the descriptor must be 2023 or 2024"),
        },
        name => Syntax::from_name(name, None),
    }
}

fn message(it: &Record<'_>, depth: usize) -> Result<Message, Fault> {
    let options = it.options(7)?;
    // The entry of a map is one level deeper than the text shows.
    let is_entry = it.all(3).next().is_none() && options.encoded_number(7) == Some(1);
    let depth = if is_entry { depth } else { deeper(depth, None)? };
    let mut message =
        Message { messages: it.each(3, |it| message(it, depth))?, options, ..Message::default() };
    read_members(it, &mut message)?;
    Ok(message)
}

fn read_members(it: &Record<'_>, message: &mut Message) -> Result<(), Fault> {
    message.name = it.name()?;
    message.fields = it.each(2, field)?;
    message.enums = it.each(4, enumeration)?;
    message.extension_ranges = it.each(5, |it| Ok((it.budget.copy(&[it.range(1)])?, it.options(3)?)))?;
    message.extensions = it.each(6, extension)?;
    (message.entry_form, message.visibility) = (EntryForm::Message, it.visibility(11));
    message.reserved = it.reserved(9, 1)?;
    // Only the oneofs that have fields remain, in the order of those.
    let mut oneofs = it.each(8, |it| Ok(Oneof { name: it.name()?, options: it.options(2)? }))?;
    let mut new_indexes = Buffer::collect(oneofs.iter().map(|_| None), it.budget)?;
    for index in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
        let new_index = new_indexes.get_mut(*index).ok_or_else(malformed)?;
        if new_index.is_none() {
            it.budget.push(&mut message.oneofs, std::mem::take(&mut oneofs[*index]))?;
        }
        *index = *new_index.get_or_insert(message.oneofs.len() - 1);
    }
    it.budget.free(oneofs);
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
    let budget = it.budget;
    let mut add = |name, value| budget.push(&mut field.options.written, Setting::new(name, value, budget)?);
    if let Some(name) = it.all(10).last().filter(|name| !is_default_json_name(&field.name, name)) {
        add("json_name", Constant::Text(budget.copy(name)?))?;
    }
    if let Some(text) = it.all(7).last() {
        let mut bytes = Vec::new();
        let value = match scalar {
            Some(Scalar::String) => None,
            Some(Scalar::Bytes) => unescape(text, &mut bytes, budget)?.then_some(Constant::Text(bytes)),
            _ => constant(utf8(text)?, 0, budget).ok(),
        };
        add("default", value.map_or_else(|| budget.copy(text).map(Constant::Text), Ok)?)?;
    }
    Ok(field)
}

fn is_default_json_name(field: &str, name: &[u8]) -> bool {
    camel_case(field).eq(name.iter().copied().map(char::from))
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
    Ok(Enum {
        name: it.name()?,
        visibility: it.visibility(6),
        values,
        options: it.options(3)?,
        reserved: it.reserved(4, 0)?,
        at: None,
    })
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
        Some(1) => Ok(it.budget.concat(&["(", part.dotted_name(1)?, ")"])?),
        _ => part.name(),
    })?;
    let depth = name.len().checked_sub(1).ok_or_else(malformed)?;
    deeper(depth, None)?;
    let value = match it.fields.iter().rfind(|(number, _)| (3..=8).contains(number)).ok_or_else(malformed)? {
        (3, _) => Constant::Word(it.budget.string(it.dotted_name(3)?)?),
        (4, Item::Number(value)) => Constant::Integer((*value).into()),
        (5, Item::Number(value)) => Constant::Integer((*value as i64).into()),
        (6, Item::Number(bits)) => Constant::Float(f64::from_bits(*bits)),
        (7, Item::Bytes(bytes)) => Constant::Text(it.budget.copy(bytes)?),
        // A list has no place in a descriptor, so the serializer writes it as an aggregate.
        (8, Item::Bytes(text)) => {
            let text = utf8(text)?;
            let braced = it.budget.concat(&["{", text, "}"])?;
            let value = constant(&braced, depth, it.budget).or_else(|_| constant(text, depth, it.budget))?;
            it.budget.free(braced.into_bytes());
            value
        }
        _ => return Err(malformed()),
    };
    Ok(Setting { name, value })
}

fn constant(text: &str, depth: usize, budget: &Budget) -> Result<Constant, Fault> {
    let value = Lexer::new(text, budget).and_then(|mut lexer| {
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
struct Record<'a> {
    fields: Buffer<'a, (u32, Item<'a>)>,
    budget: &'a Budget,
}

impl<'a> Record<'a> {
    fn new(mut bytes: &'a [u8], budget: &'a Budget) -> Result<Self, Fault> {
        let mut fields = Buffer::new(budget);
        while !bytes.is_empty() {
            fields.push(wire::next_field(&mut bytes, budget)?.ok_or_else(malformed)?)?;
        }
        // Each lookup is a pass over the fields.
        budget.spend(8 + 2 * fields.len() as u64)?;
        Ok(Self { fields, budget })
    }

    fn all(&self, number: u32) -> impl Iterator<Item = &'a [u8]> {
        self.fields.iter().filter_map(move |field| match *field {
            (it, Item::Bytes(bytes)) if it == number => Some(bytes),
            _ => None,
        })
    }

    fn integers(&self, number: u32) -> impl Iterator<Item = i32> {
        self.fields.iter().filter_map(move |field| match *field {
            (it, Item::Number(value)) if it == number => Some(value as i32),
            _ => None,
        })
    }

    fn each<T>(&self, number: u32, read: impl Fn(&Self) -> Result<T, Fault>) -> Result<Vec<T>, Fault> {
        let mut all = Vec::new();
        self.budget.reserve(&mut all, self.all(number).count())?;
        for bytes in self.all(number) {
            all.push(read(&Self::new(bytes, self.budget)?)?);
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
        if is_name(name) { Ok(self.budget.string(name)?) } else { invalid_name(name) }
    }

    fn dotted_name(&self, number: u32) -> Result<&'a str, Fault> {
        let name = self.string(number)?.unwrap_or_default();
        if is_dotted_name(name) { Ok(name) } else { invalid_name(name) }
    }

    fn type_name(&self, number: u32) -> Result<TypeName, Fault> {
        Ok(TypeName::new(self.dotted_name(number)?, self.budget)?)
    }

    fn visibility(&self, number: u32) -> Visibility {
        let mut all = [Visibility::Local, Visibility::Export].into_iter();
        all.find(|it| Some(*it as i32) == self.integer(number)).unwrap_or_default()
    }

    /// Reads a range whose end is `excess` more than its last number.
    fn range(&self, excess: i32) -> Range {
        (self.integer(1).unwrap_or(0), self.integer(2).unwrap_or(0).wrapping_sub(excess))
    }

    /// Reads the ranges in the field `number`, and the names in the next one.
    fn reserved(&self, number: u32, excess: i32) -> Result<Reserved, Fault> {
        let mut names = Vec::new();
        for name in self.all(number + 1) {
            self.budget.push(&mut names, self.budget.string(utf8(name)?)?)?;
        }
        Ok(Reserved { ranges: self.each(number, |it| Ok(it.range(excess)))?, names })
    }

    fn options(&self, number: u32) -> Result<Options, Fault> {
        let mut options = Options::default();
        for mut rest in self.all(number) {
            while !rest.is_empty() {
                let before = rest;
                match wire::next_field(&mut rest, self.budget)?.ok_or_else(malformed)? {
                    (UNINTERPRETED_OPTION, Item::Bytes(bytes)) => {
                        let setting = uninterpreted_option(&Record::new(bytes, self.budget)?)?;
                        self.budget.push(&mut options.written, setting)?;
                    }
                    (UNINTERPRETED_OPTION, _) => return Err(malformed()),
                    _ => {
                        let field = &before[..before.len() - rest.len()];
                        // Linking passes over the options a few more times.
                        self.budget.spend(field.len() as u64)?;
                        self.budget.reserve(&mut options.encoded, field.len())?;
                        options.encoded.extend(field);
                    }
                }
            }
        }
        Ok(options)
    }
}
