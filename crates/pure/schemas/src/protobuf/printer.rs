//! Prints a file in its canonical form as `.proto` text, with the layout of Confluent's registry.
//!
//! A record's indexes point into the list of nested messages, and maps and groups have a place in that list. So a
//! nested message that precedes one of those is printed in front of its field. Some clients count only the `message`
//! declarations of a text, so an entry that precedes a nested message is printed as a message too.

use std::fmt::{self, Arguments};

use ottla_budget::{Budget, OverBudget};

use super::ast::{
    DependencyKind, EntryForm, Enum, Field, FieldKind, File, Label, Message, Oneof, Options, Quoted, Range,
    Reserved, Role, Service, Setting, Syntax, TypeName, Visibility, scalar_name,
};
use super::lexer::is_name;
use super::memory::{Buffer, Charge};

/// The steps of going through the parts of a message, even if they are empty.
const MESSAGE_STEPS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    AsDeclared,
    /// With qualified names. Imports, options, reserved numbers, extensions, fields and the values of enums are sorted.
    Normalized,
    /// As `Normalized`, but fields and values keep their order, and maps have no place among the nested messages.
    /// The options that `protoc` strips are left out. A group is printed as a field and a message, so this is not
    /// always valid text.
    Identity,
}

pub fn print(file: &File, style: Style, budget: &Budget) -> Result<String, OverBudget> {
    let mut printer = Printer { out: Buffer::new(budget), budget, style, syntax: file.syntax, depth: 0 };
    printer.file(file)?;
    printer.out.keep_text()
}

type Printed = Result<(), OverBudget>;

struct Printer<'a> {
    out: Buffer<'a, u8>,
    budget: &'a Budget,
    style: Style,
    syntax: Syntax,
    depth: usize,
}

/// The messages of one scope.
struct Nested<'a> {
    /// Each with whether a field declares it.
    all: Buffer<'a, (&'a Message, bool)>,
    /// How many of them have had their place in the text.
    placed: usize,
    /// Those that a field declares, sorted by name.
    inline: Buffer<'a, &'a Message>,
}

impl<'a> Nested<'a> {
    fn new(messages: &'a [Message], style: Style, budget: &'a Budget) -> Result<Self, OverBudget> {
        let mut all = Buffer::collect(messages.iter().map(|it| (it, it.role != Role::Declared)), budget)?;
        // If Java's serializer normalizes, it counts no entries, whichever text it is given.
        if style == Style::Normalized && messages.iter().any(|it| it.is_entry_in(EntryForm::Java)) {
            all.sort_by_key(0, |it| it.0.role == Role::MapEntry)?;
        }
        let last_declared = all.iter().rposition(|it| !it.1).filter(|_| style != Style::Identity);
        all[..last_declared.unwrap_or(0)].iter_mut().for_each(|it| it.1 = it.0.role == Role::Group);
        let mut inline = Buffer::collect(all.iter().filter(|it| it.1).map(|it| it.0), budget)?;
        inline.sort_by_key(inline.iter().map(|it| it.name.len()).sum(), |it| &it.name)?;
        Ok(Self { all, placed: 0, inline })
    }

    /// Returns the message that is printed as a part of this field.
    fn declared_by(&self, field: &Field) -> Result<Option<&'a Message>, OverBudget> {
        let (FieldKind::Map(name) | FieldKind::Group(name)) = &field.kind else { return Ok(None) };
        let name = name.last_part();
        self.inline.budget.search(self.inline.len(), name.len())?;
        let end = self.inline.partition_point(|it| *it.name <= *name);
        Ok(self.inline[..end].last().copied().filter(|it| it.name == name))
    }
}

fn is_group(field: &Field) -> bool {
    matches!(field.kind, FieldKind::Group(_))
}

fn keyword(visibility: Visibility) -> &'static str {
    match visibility {
        Visibility::Unset => "",
        Visibility::Local => "local ",
        Visibility::Export => "export ",
    }
}

fn range((first, last): Range, max: i32) -> impl fmt::Display {
    Formatted(move |f: &mut fmt::Formatter<'_>| match last {
        _ if last == first => write!(f, "{first}"),
        _ if last == max => write!(f, "{first} to max"),
        _ => write!(f, "{first} to {last}"),
    })
}

fn assignment(setting: &Setting) -> impl fmt::Display {
    Formatted(|f: &mut fmt::Formatter<'_>| {
        f.write_str(&setting.name[0])?;
        setting.name[1..].iter().try_for_each(|part| write!(f, ".{part}"))?;
        write!(f, " = {}", setting.value)
    })
}

struct Formatted<F>(F);

impl<F: Fn(&mut fmt::Formatter<'_>) -> fmt::Result> fmt::Display for Formatted<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0(f)
    }
}

impl<'a> Printer<'a> {
    /// Begins a line.
    fn start(&mut self, text: Arguments<'_>) -> Printed {
        (0..self.depth).try_for_each(|_| self.out.text("  "))?;
        self.out.write_fmt(text)
    }

    /// Separates what follows by an empty line, unless it is empty or the first in its block.
    fn section(&mut self, is_empty: bool) -> Printed {
        if is_empty || self.out.ends_with(b"{\n") || self.out.ends_with(b"\n\n") {
            Ok(())
        } else {
            self.out.text("\n")
        }
    }

    /// Continues a line with braces.
    fn block(&mut self, body: impl FnOnce(&mut Self) -> Printed) -> Printed {
        self.out.text(" {\n")?;
        let start = self.out.len();
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        if self.out.len() == start {
            self.out.truncate(start - 1);
            return self.out.text("}\n");
        }
        self.start(format_args!("}}\n"))
    }

    /// Returns the items in their order, or sorted by `key` unless they are printed as declared.
    fn ordered<T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = T>,
        key_bytes: impl Fn(&T) -> usize,
        key: impl Fn(&T) -> K,
    ) -> Result<Buffer<'a, T>, OverBudget> {
        let mut items = Buffer::collect(items, self.budget)?;
        if self.style != Style::AsDeclared {
            items.sort_by_key(items.iter().map(key_bytes).sum(), key)?;
        }
        Ok(items)
    }

    fn file(&mut self, file: &'a File) -> Printed {
        let keyword = if file.syntax.is_edition() { "edition" } else { "syntax" };
        writeln!(self.out, "{keyword} = \"{}\";", file.syntax.name())?;
        if !file.package.is_empty() {
            writeln!(self.out, "package {};", file.package)?;
        }
        self.section(file.imports.is_empty())?;
        for import in self.ordered(&file.imports, |it| it.path.len(), |it| (it.kind, &it.path))?.iter() {
            let kind = match import.kind {
                DependencyKind::Plain => "",
                DependencyKind::Public => "public ",
                DependencyKind::Weak => "weak ",
                DependencyKind::Option => "option ",
            };
            writeln!(self.out, "import {kind}{};", Quoted(import.path.as_bytes()))?;
        }
        self.option_statements(&file.options)?;
        let mut nested = Nested::new(&file.messages, self.style, self.budget)?;
        let has_groups = file.extensions.iter().any(is_group);
        if has_groups {
            self.extensions(&file.extensions, &mut nested)?;
        }
        self.types(&nested, &file.enums)?;
        if !has_groups {
            self.extensions(&file.extensions, &mut nested)?;
        }
        self.section(file.services.is_empty())?;
        file.services.iter().try_for_each(|it| self.service(it))
    }

    fn types(&mut self, nested: &Nested<'a>, enums: &'a [Enum]) -> Printed {
        let has_groups = self.style == Style::Identity;
        let rest =
            nested.all[nested.placed..].iter().filter(|it| !it.1 || (it.0.role == Role::Group && has_groups));
        self.section(rest.clone().next().is_none() && enums.is_empty())?;
        for (message, _) in rest {
            self.message(message)?;
        }
        enums.iter().try_for_each(|it| self.enumeration(it))
    }

    fn message(&mut self, message: &'a Message) -> Printed {
        self.start(format_args!("{}message {}", keyword(message.visibility), message.name))?;
        self.block(|it| {
            if message.role == Role::MapEntry { it.entry_body(message) } else { it.message_body(message) }
        })
    }

    fn entry_body(&mut self, entry: &Message) -> Printed {
        self.start(format_args!("option map_entry = true;\n\n"))?;
        let label = if self.syntax == Syntax::Proto2 { "optional " } else { "" };
        for field in &entry.fields {
            // A short name could be read as a keyword here.
            let kind =
                if let FieldKind::Named(name) = &field.kind { name.qualified() } else { self.kind(field) };
            self.start(format_args!("{label}{kind} {} = {};\n", field.name, field.number))?;
        }
        Ok(())
    }

    fn message_body(&mut self, message: &'a Message) -> Printed {
        self.budget.spend(MESSAGE_STEPS)?;
        self.reserved(&message.reserved, message.number_max())?;
        self.option_statements(&message.options)?;
        let mut nested = Nested::new(&message.messages, self.style, self.budget)?;
        let mut previous_is_oneof = true;
        for members in self.members(message)?.chunk_by(|a, b| a.oneof.is_some() && a.oneof == b.oneof) {
            let oneof = members[0].oneof.map(|index| &message.oneofs[index]);
            self.section(!previous_is_oneof && oneof.is_none())?;
            previous_is_oneof = oneof.is_some();
            self.make_place(members, &mut nested)?;
            match oneof {
                Some(oneof) => self.oneof(oneof, members, &nested)?,
                None => self.field(members[0], &nested)?,
            }
        }
        self.extension_ranges(message)?;
        self.extensions(&message.extensions, &mut nested)?;
        self.types(&nested, &message.enums)
    }

    /// Returns the fields in the order in which they are printed. Those of a oneof are adjacent.
    fn members(&self, message: &'a Message) -> Result<Buffer<'a, &'a Field>, OverBudget> {
        // Moving a group would change its index.
        let is_fixed = self.style != Style::Identity && message.fields.iter().any(is_group);
        let mut fields = Buffer::collect(&message.fields, self.budget)?;
        if self.style == Style::Normalized && !is_fixed {
            fields.sort_by_key(0, |it| it.number)?;
        }
        if message.oneofs.is_empty() {
            return Ok(fields);
        }
        let mut firsts = Buffer::collect(message.oneofs.iter().map(|_| None), self.budget)?;
        let places = fields.iter().enumerate().map(|(place, field)| {
            (field.oneof.map_or(place, |index| *firsts[index].get_or_insert(place)), *field)
        });
        let mut places = Buffer::collect(places, self.budget)?;
        places.sort_by_key(0, |(place, field)| (!is_fixed && field.oneof.is_some(), *place))?;
        Buffer::collect(places.iter().map(|it| it.1), self.budget)
    }

    /// Prints the nested messages that precede those that these fields declare.
    fn make_place(&mut self, fields: &[&Field], nested: &mut Nested<'a>) -> Printed {
        for field in fields {
            if self.style == Style::Identity || nested.declared_by(field)?.is_none() {
                continue;
            }
            while let Some(&(message, is_inline)) = nested.all.get(nested.placed) {
                nested.placed += 1;
                if is_inline {
                    break;
                }
                self.message(message)?;
            }
        }
        Ok(())
    }

    fn oneof(&mut self, oneof: &'a Oneof, fields: &[&'a Field], nested: &Nested<'a>) -> Printed {
        self.start(format_args!("oneof {}", oneof.name))?;
        self.block(|it| {
            it.option_statements(&oneof.options)?;
            it.section(false)?;
            fields.iter().try_for_each(|field| it.field(field, nested))
        })
    }

    fn extension_ranges(&mut self, message: &'a Message) -> Printed {
        self.section(message.extension_ranges.is_empty())?;
        let max = message.number_max();
        for (numbers, options) in self.ordered(message.each_extension_range(), |_| 0, |it| it.0)?.iter() {
            self.start(format_args!("extensions {}", range(*numbers, max)))?;
            self.option_list(None, options)?;
            self.out.text(";\n")?;
        }
        Ok(())
    }

    fn extensions(&mut self, fields: &'a [Field], nested: &mut Nested<'a>) -> Printed {
        fn extendee(field: &Field) -> &str {
            field.extendee.as_ref().map_or("", TypeName::qualified)
        }
        self.section(fields.is_empty())?;
        let is_fixed = self.style != Style::Identity && fields.iter().any(is_group);
        let fields = self.ordered(
            fields,
            |it| extendee(it).len(),
            |it| (!is_fixed).then(|| (extendee(it), it.number)),
        )?;
        for fields in fields.chunk_by(|a, b| !is_fixed && extendee(a) == extendee(b)) {
            self.make_place(fields, nested)?;
            self.start(format_args!(
                "extend {}",
                fields[0].extendee.as_ref().map_or("", |it| self.type_name(it))
            ))?;
            self.block(|it| fields.iter().try_for_each(|field| it.field(field, nested)))?;
        }
        Ok(())
    }

    fn type_name<'n>(&self, name: &'n TypeName) -> &'n str {
        if self.style == Style::AsDeclared { &name.written } else { name.qualified() }
    }

    fn kind<'n>(&self, field: &'n Field) -> &'n str {
        match &field.kind {
            FieldKind::Scalar(scalar) => scalar_name(*scalar),
            // The short name tells this text from that of Java's serializer.
            FieldKind::Map(name) => name.last_part(),
            FieldKind::Named(name) | FieldKind::Group(name) => self.type_name(name),
        }
    }

    fn field(&mut self, field: &'a Field, nested: &Nested<'a>) -> Printed {
        let label = match field.label {
            Label::None => "",
            Label::Optional => "optional ",
            Label::Required => "required ",
            Label::Repeated => "repeated ",
        };
        let inline = nested.declared_by(field)?;
        match inline {
            Some(Message { role: Role::MapEntry, fields, .. }) => {
                self.start(format_args!(
                    "map<{}, {}> {}",
                    self.kind(&fields[0]),
                    self.kind(&fields[1]),
                    field.name
                ))?;
            }
            Some(group) => self.start(format_args!("{label}group {}", group.name))?,
            None => self.start(format_args!("{label}{} {}", self.kind(field), field.name))?,
        }
        write!(self.out, " = {}", field.number)?;
        self.option_list(Some(field), &field.options)?;
        match inline.filter(|it| it.role == Role::Group) {
            Some(group) => {
                self.block(|it| if it.style == Style::Identity { Ok(()) } else { it.message_body(group) })
            }
            None => self.out.text(";\n"),
        }
    }

    fn enumeration(&mut self, declared: &'a Enum) -> Printed {
        let mut values = Buffer::collect(declared.values.iter().enumerate(), self.budget)?;
        // The first value is the default, and stays first.
        if self.style == Style::Normalized {
            values.sort_by_key(0, |(index, it)| (*index > 0, it.number))?;
        }
        self.start(format_args!("{}enum {}", keyword(declared.visibility), declared.name))?;
        self.block(|it| {
            it.reserved(&declared.reserved, i32::MAX)?;
            it.option_statements(&declared.options)?;
            it.section(values.is_empty())?;
            values.iter().try_for_each(|(_, value)| {
                it.start(format_args!("{} = {}", value.name, value.number))?;
                it.option_list(None, &value.options)?;
                it.out.text(";\n")
            })
        })
    }

    fn service(&mut self, service: &'a Service) -> Printed {
        self.start(format_args!("service {}", service.name))?;
        self.block(|it| {
            it.option_statements(&service.options)?;
            it.section(service.methods.is_empty())?;
            for method in &service.methods {
                it.start(format_args!("rpc {}", method.name))?;
                for (before, (name, is_stream)) in [" ", " returns "].into_iter().zip(&method.messages) {
                    let (stream, name) = (if *is_stream { "stream " } else { "" }, it.type_name(name));
                    write!(it.out, "{before}({stream}{name})")?;
                }
                if it.settings(&method.options)?.is_empty() {
                    it.out.text(";\n")?;
                } else {
                    it.block(|it| it.option_statements(&method.options))?;
                }
            }
            Ok(())
        })
    }

    fn reserved(&mut self, reserved: &'a Reserved, max: i32) -> Printed {
        for numbers in self.ordered(&reserved.ranges, |_| 0, |it| *it)?.iter() {
            self.start(format_args!("reserved {};\n", range(**numbers, max)))?;
        }
        for name in self.ordered(&reserved.names, |it| it.len(), |it| *it)?.iter() {
            if self.syntax.is_edition() && is_name(name) {
                self.start(format_args!("reserved {name};\n"))?;
            } else {
                self.start(format_args!("reserved {};\n", Quoted(name.as_bytes())))?;
            }
        }
        Ok(())
    }

    fn settings(&self, options: &'a Options) -> Result<Buffer<'a, &'a Setting>, OverBudget> {
        let decoded =
            options.retained.as_deref().filter(|_| self.style == Style::Identity).unwrap_or(&options.decoded);
        let key_bytes = |it: &&Setting| it.name.iter().map(|part| 32 + part.len()).sum();
        self.ordered(decoded.iter().chain(&options.written), key_bytes, |it| &it.name)
    }

    /// Continues a line with options in brackets, if there are any.
    fn option_list(&mut self, field: Option<&Field>, options: &'a Options) -> Printed {
        let mut before = " [";
        let settings = self.settings(options)?;
        let mut add =
            |text: Arguments<'_>| write!(self.out, "{}{text}", std::mem::replace(&mut before, ", "));
        if let Some(value) = field.and_then(|it| it.default.as_ref()) {
            add(format_args!("default = {value}"))?;
        }
        if let Some(name) = field.and_then(|it| it.json_name.as_ref()) {
            add(format_args!("json_name = {}", Quoted(name.as_bytes())))?;
        }
        settings.iter().try_for_each(|it| add(format_args!("{}", assignment(it))))?;
        if before == ", " { self.out.text("]") } else { Ok(()) }
    }

    fn option_statements(&mut self, options: &'a Options) -> Printed {
        let settings = self.settings(options)?;
        self.section(settings.is_empty())?;
        settings.iter().try_for_each(|it| self.start(format_args!("option {};\n", assignment(it))))
    }
}
