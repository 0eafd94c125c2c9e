//! Prints a file in its canonical form as `.proto` text, with the layout of Confluent's registry.
//!
//! A record's indexes point into the list of nested messages, and maps and groups have a place in that list. So a
//! nested message that precedes one of those is printed in front of its field.

use std::collections::BTreeMap;

use super::ast::{
    Constant, DependencyKind, Enum, FIELD_NUMBER_MAX, Field, FieldKind, File, Label, Message, Oneof, Options,
    Range, Reserved, Role, Service, TypeName, scalar_name,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    AsDeclared,
    /// With qualified names. Imports, options, reserved numbers, extensions, fields and the values of enums are sorted.
    Normalized,
    /// As `Normalized`, but fields and values keep their order, and maps have no place among the nested messages.
    /// A group is printed as a field and a message, so this is not always valid text.
    Identity,
}

pub fn print(file: &File, style: Style) -> String {
    let mut printer = Printer { out: String::new(), style, depth: 0 };
    printer.file(file);
    printer.out
}

struct Printer {
    out: String,
    style: Style,
    depth: usize,
}

/// The messages of one scope.
struct Nested<'a> {
    /// Those that have not had their place in the text yet.
    rest: &'a [Message],
    /// Those that a field declares.
    inline: BTreeMap<&'a str, &'a Message>,
}

impl<'a> Nested<'a> {
    fn new(messages: &'a [Message]) -> Self {
        let inline = messages.iter().filter(|it| it.role != Role::Declared);
        Self { rest: messages, inline: inline.map(|it| (it.name.as_str(), it)).collect() }
    }
}

fn is_group(field: &Field) -> bool {
    matches!(field.kind, FieldKind::Group(_))
}

fn quoted(text: &str) -> Constant {
    Constant::Text(text.into())
}

impl Printer {
    fn line(&mut self, text: &str) {
        self.out.extend(std::iter::repeat_n("  ", self.depth).chain([text, "\n"]));
    }

    /// Separates what follows by an empty line, unless it is empty or the first in its block.
    fn section(&mut self, is_empty: bool) {
        if !is_empty && !self.out.ends_with("{\n") && !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.line(&format!("{head} {{"));
        let start = self.out.len();
        self.depth += 1;
        body(self);
        self.depth -= 1;
        if self.out.len() == start {
            self.out.insert(start - 1, '}');
        } else {
            self.line("}");
        }
    }

    /// Returns the items in their order, or sorted by `key` unless they are printed as declared.
    fn ordered<'a, T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = &'a T>,
        key: impl Fn(&'a T) -> K,
    ) -> Vec<&'a T> {
        let mut items: Vec<_> = items.into_iter().collect();
        if self.style != Style::AsDeclared {
            items.sort_by_key(|it| key(it));
        }
        items
    }

    fn file(&mut self, file: &File) {
        self.line(&format!("syntax = \"{}\";", file.syntax.name()));
        if !file.package.is_empty() {
            self.line(&format!("package {};", file.package));
        }
        self.section(file.imports.is_empty());
        for import in self.ordered(&file.imports, |it| (it.kind, &it.path)) {
            let kind = match import.kind {
                DependencyKind::Plain => "",
                DependencyKind::Public => "public ",
                DependencyKind::Weak => "weak ",
            };
            self.line(&format!("import {kind}{};", quoted(&import.path)));
        }
        self.option_statements(&file.options);
        let mut nested = Nested::new(&file.messages);
        let has_groups = file.extensions.iter().any(is_group);
        if has_groups {
            self.extensions(&file.extensions, &mut nested);
        }
        self.types(&nested, &file.enums);
        if !has_groups {
            self.extensions(&file.extensions, &mut nested);
        }
        self.section(file.services.is_empty());
        file.services.iter().for_each(|it| self.service(it));
    }

    fn types(&mut self, nested: &Nested<'_>, enums: &[Enum]) {
        let has_groups = self.style == Style::Identity;
        let is_printed = |it: &&Message| it.role == Role::Declared || (it.role == Role::Group && has_groups);
        self.section(!nested.rest.iter().any(|it| is_printed(&it)) && enums.is_empty());
        nested.rest.iter().filter(is_printed).for_each(|it| self.message(it));
        enums.iter().for_each(|it| self.enumeration(it));
    }

    fn message(&mut self, message: &Message) {
        self.block(&format!("message {}", message.name), |it| it.message_body(message));
    }

    fn message_body(&mut self, message: &Message) {
        self.reserved(&message.reserved, FIELD_NUMBER_MAX);
        self.option_statements(&message.options);
        let mut nested = Nested::new(&message.messages);
        let mut previous_is_oneof = true;
        for members in self.members(message) {
            let oneof = members[0].oneof.map(|index| &message.oneofs[index]);
            self.section(!previous_is_oneof && oneof.is_none());
            previous_is_oneof = oneof.is_some();
            self.make_place(&members, &mut nested);
            match oneof {
                Some(oneof) => self.oneof(oneof, &members, &nested),
                None => self.field(members[0], &nested),
            }
        }
        self.section(message.extension_ranges.is_empty());
        let ranges: Vec<_> = message.each_extension_range().collect();
        for (numbers, options) in self.ordered(&ranges, |it| it.0) {
            let options = bracketed(self.settings(options));
            self.line(&format!("extensions {}{options};", range(*numbers, FIELD_NUMBER_MAX)));
        }
        self.extensions(&message.extensions, &mut nested);
        self.types(&nested, &message.enums);
    }

    /// Returns each field outside a oneof, and the fields of each oneof, in the order in which they are printed.
    fn members<'a>(&self, message: &'a Message) -> Vec<Vec<&'a Field>> {
        // Moving a group would change its index.
        let is_fixed = self.style != Style::Identity && message.fields.iter().any(is_group);
        let mut fields: Vec<_> = message.fields.iter().collect();
        if self.style == Style::Normalized && !is_fixed {
            fields.sort_by_key(|it| it.number);
        }
        let (mut members, mut places) = (Vec::<Vec<_>>::new(), vec![None; message.oneofs.len()]);
        for field in fields {
            let place =
                field.oneof.map_or(members.len(), |index| *places[index].get_or_insert(members.len()));
            members.resize_with(members.len().max(place + 1), Vec::new);
            members[place].push(field);
        }
        if !is_fixed {
            members.sort_by_key(|it| it[0].oneof.is_some());
        }
        members
    }

    /// Prints the nested messages that precede those that these fields declare.
    fn make_place(&mut self, fields: &[&Field], nested: &mut Nested<'_>) {
        if self.style == Style::Identity {
            return;
        }
        for _ in fields.iter().filter(|it| matches!(it.kind, FieldKind::Map(_) | FieldKind::Group(_))) {
            while let Some(message) = nested.rest.split_off_first().filter(|it| it.role == Role::Declared) {
                self.message(message);
            }
        }
    }

    fn oneof(&mut self, oneof: &Oneof, fields: &[&Field], nested: &Nested<'_>) {
        self.block(&format!("oneof {}", oneof.name), |it| {
            it.option_statements(&oneof.options);
            it.section(false);
            fields.iter().for_each(|field| it.field(field, nested));
        });
    }

    fn extensions(&mut self, fields: &[Field], nested: &mut Nested<'_>) {
        fn extendee(field: &Field) -> &str {
            field.extendee.as_ref().map_or("", TypeName::qualified)
        }
        self.section(fields.is_empty());
        let is_fixed = self.style != Style::Identity && fields.iter().any(is_group);
        let fields = self.ordered(fields, |it| (!is_fixed).then(|| (extendee(it), it.number)));
        for fields in fields.chunk_by(|a, b| !is_fixed && extendee(a) == extendee(b)) {
            self.make_place(fields, nested);
            let head = format!("extend {}", fields[0].extendee.as_ref().map_or("", |it| self.type_name(it)));
            self.block(&head, |it| fields.iter().for_each(|field| it.field(field, nested)));
        }
    }

    fn type_name<'a>(&self, name: &'a TypeName) -> &'a str {
        if self.style == Style::AsDeclared { &name.written } else { name.qualified() }
    }

    fn kind<'a>(&self, field: &'a Field) -> &'a str {
        match &field.kind {
            FieldKind::Scalar(scalar) => scalar_name(*scalar),
            FieldKind::Named(name) | FieldKind::Map(name) | FieldKind::Group(name) => self.type_name(name),
        }
    }

    fn field(&mut self, field: &Field, nested: &Nested<'_>) {
        let label = match field.label {
            Label::None => "",
            Label::Optional => "optional ",
            Label::Required => "required ",
            Label::Repeated => "repeated ",
        };
        let mut settings = Vec::from_iter(field.default.iter().map(|value| format!("default = {value}")));
        settings.extend(field.json_name.iter().map(|name| format!("json_name = {}", quoted(name))));
        settings.extend(self.settings(&field.options));
        let (name, tail) = (&field.name, format!("= {}{}", field.number, bracketed(settings)));
        let inline = match &field.kind {
            FieldKind::Map(name) | FieldKind::Group(name) => nested.inline.get(name.last_part()),
            FieldKind::Scalar(_) | FieldKind::Named(_) => None,
        };
        match inline {
            Some(Message { role: Role::MapEntry, fields, .. }) => {
                self.line(&format!(
                    "map<{}, {}> {name} {tail};",
                    self.kind(&fields[0]),
                    self.kind(&fields[1])
                ));
            }
            Some(group) => self.block(&format!("{label}group {} {tail}", group.name), |it| {
                if it.style != Style::Identity {
                    it.message_body(group);
                }
            }),
            None => self.line(&format!("{label}{} {name} {tail};", self.kind(field))),
        }
    }

    fn enumeration(&mut self, declared: &Enum) {
        let mut values: Vec<_> = declared.values.iter().collect();
        // The first value is the default, and stays first.
        if let (Style::Normalized, [_, rest @ ..]) = (self.style, &mut values[..]) {
            rest.sort_by_key(|it| it.number);
        }
        self.block(&format!("enum {}", declared.name), |it| {
            it.reserved(&declared.reserved, i32::MAX);
            it.option_statements(&declared.options);
            it.section(values.is_empty());
            for value in values {
                it.line(&format!(
                    "{} = {}{};",
                    value.name,
                    value.number,
                    bracketed(it.settings(&value.options))
                ));
            }
        });
    }

    fn service(&mut self, service: &Service) {
        self.block(&format!("service {}", service.name), |it| {
            it.option_statements(&service.options);
            it.section(service.methods.is_empty());
            for method in &service.methods {
                let [request, response] = method.messages.each_ref().map(|(name, is_stream)| {
                    format!("{}{}", if *is_stream { "stream " } else { "" }, it.type_name(name))
                });
                let head = format!("rpc {} ({request}) returns ({response})", method.name);
                if it.settings(&method.options).is_empty() {
                    it.line(&(head + ";"));
                } else {
                    it.block(&head, |it| it.option_statements(&method.options));
                }
            }
        });
    }

    fn reserved(&mut self, reserved: &Reserved, max: i32) {
        for numbers in self.ordered(&reserved.ranges, |it| it) {
            self.line(&format!("reserved {};", range(*numbers, max)));
        }
        for name in self.ordered(&reserved.names, |it| it) {
            self.line(&format!("reserved {};", quoted(name)));
        }
    }

    fn settings(&self, options: &Options) -> Vec<String> {
        let settings = self.ordered(options.decoded.iter().chain(&options.written), |it| &it.name);
        settings.iter().map(|it| format!("{} = {}", it.name.join("."), it.value)).collect()
    }

    fn option_statements(&mut self, options: &Options) {
        let settings = self.settings(options);
        self.section(settings.is_empty());
        settings.iter().for_each(|it| self.line(&format!("option {it};")));
    }
}

fn bracketed(settings: Vec<String>) -> String {
    if settings.is_empty() { String::new() } else { format!(" [{}]", settings.join(", ")) }
}

fn range((first, last): Range, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last == max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}
