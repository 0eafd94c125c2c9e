//! Parses `.proto` text. It checks only the grammar, and accepts fields without a label in every syntax.

use ottla_budget::Budget;

use super::ast::{
    Dependency, DependencyKind, Enum, EnumValue, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label,
    Message, Method, Oneof, Options, Range, Reserved, Role, SCALARS, Service, Setting, Syntax, TypeName,
    Visibility, deeper, entry_name, fail, is_map_key, spell,
};
use super::lexer::{Lexer, Token, is_name};
use super::memory::Charge;
use crate::limits::PROTOBUF_RANGES_WITH_OPTIONS_MAX as RANGES_WITH_OPTIONS_MAX;

pub fn parse(text: &str, budget: &Budget) -> Result<File, Fault> {
    let mut parser = Parser { lexer: Lexer::new(text, budget)?, syntax: Syntax::default(), budget };
    if parser.lexer.token == Token::End {
        return fail(None, "the schema is empty");
    }
    let mut file = File::default();
    while parser.lexer.token != Token::End {
        parser.file_statement(&mut file)?;
    }
    Ok(File { syntax: parser.syntax, ..file })
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    syntax: Syntax,
    budget: &'a Budget,
}

impl Parser<'_> {
    fn file_statement(&mut self, file: &mut File) -> Result<(), Fault> {
        let at = self.lexer.at;
        match self.lexer.token {
            _ if self.is_at_type() => self.declaration(&mut file.messages, &mut file.enums, 0),
            Token::Word("extend") => self.extend(&mut file.extensions, &mut file.messages, 0),
            Token::Word("service") => self.service(&mut file.services),
            Token::Word("option") => self.option_statement(&mut file.options),
            Token::Word(keyword @ ("syntax" | "edition")) => {
                self.lexer.advance()?;
                self.lexer.expect('=')?;
                let parse = if keyword == "syntax" { Syntax::from_name } else { Syntax::from_edition };
                self.syntax = parse(&self.lexer.string()?, at)?;
                self.lexer.expect(';')
            }
            Token::Word("package") if !file.package.is_empty() => fail(at, "the package is declared twice"),
            Token::Word("package") => {
                self.lexer.advance()?;
                file.package = self.budget.string(self.lexer.dotted_name()?.trim_start_matches('.'))?;
                self.lexer.expect(';')
            }
            Token::Word("import") => {
                self.lexer.advance()?;
                let kind = match () {
                    () if self.lexer.keyword("public")? => DependencyKind::Public,
                    () if self.lexer.keyword("weak")? => DependencyKind::Weak,
                    () if self.syntax == Syntax::Edition2024 && self.lexer.keyword("option")? => {
                        DependencyKind::Option
                    }
                    () => DependencyKind::Plain,
                };
                self.budget.push(&mut file.imports, Dependency { path: self.lexer.string()?, kind, at })?;
                self.lexer.expect(';')
            }
            Token::Symbol(';') => self.lexer.expect(';'),
            _ => self.lexer.unexpected("syntax, package, import, option, message, enum, extend or service"),
        }
    }

    /// Reads braces, and calls `statement` for each statement in them that is not empty.
    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Result<(), Fault>) -> Result<(), Fault> {
        self.lexer.expect('{')?;
        while !self.lexer.accept('}')? {
            if self.lexer.token == Token::End {
                return self.lexer.unexpected("'}'");
            } else if !self.lexer.accept(';')? {
                statement(self)?;
            }
        }
        Ok(())
    }

    fn is_at_type(&self) -> bool {
        match self.lexer.token {
            Token::Word("message" | "enum") => true,
            Token::Word("export" | "local") => self.syntax == Syntax::Edition2024,
            _ => false,
        }
    }

    /// Reads a message or an enum.
    fn declaration(
        &mut self,
        messages: &mut Vec<Message>,
        enums: &mut Vec<Enum>,
        depth: usize,
    ) -> Result<(), Fault> {
        let visibility = match () {
            () if self.lexer.keyword("export")? => Visibility::Export,
            () if self.lexer.keyword("local")? => Visibility::Local,
            () => Visibility::Unset,
        };
        if self.lexer.keyword("enum")? {
            return self.enumeration(enums, visibility);
        } else if !self.lexer.keyword("message")? {
            return self.lexer.unexpected("'message' or 'enum'");
        }
        let mut message =
            Message { at: self.lexer.at, name: self.lexer.name()?, visibility, ..Message::default() };
        self.message_body(&mut message, depth)?;
        Ok(self.budget.push(messages, message)?)
    }

    fn message_body(&mut self, message: &mut Message, depth: usize) -> Result<(), Fault> {
        let depth = deeper(depth, message.at)?;
        self.block(|parser| match parser.lexer.token {
            _ if parser.is_at_type() => parser.declaration(&mut message.messages, &mut message.enums, depth),
            Token::Word("extend") => parser.extend(&mut message.extensions, &mut message.messages, depth),
            Token::Word("option") => parser.option_statement(&mut message.options),
            Token::Word("reserved") => parser.reserved(&mut message.reserved, FIELD_NUMBER_MAX),
            Token::Word("extensions") => parser.extension_ranges(message),
            Token::Word("oneof") => parser.oneof(message, depth),
            _ => {
                let field = parser.field(&mut message.messages, depth)?;
                Ok(parser.budget.push(&mut message.fields, field)?)
            }
        })
    }

    /// Reads a field, and adds the message of a map or a group to `messages`.
    fn field(&mut self, messages: &mut Vec<Message>, depth: usize) -> Result<Field, Fault> {
        let at = self.lexer.at;
        let label = match () {
            () if self.lexer.keyword("optional")? => Label::Optional,
            () if self.lexer.keyword("required")? => Label::Required,
            () if self.lexer.keyword("repeated")? => Label::Repeated,
            () => Label::None,
        };
        let kind = self.field_kind()?;
        let is_keyword = |word| matches!(&kind, FieldKind::Named(name) if &*name.written == word);
        if is_keyword("map") && self.lexer.token == Token::Symbol('<') {
            if label != Label::None {
                return fail(at, "a map cannot have a label");
            }
            return self.map(messages, at);
        }
        let is_group = is_keyword("group");
        let mut field = self.field_rest(label, kind, at)?;
        if is_group && self.lexer.token == Token::Symbol('{') {
            let mut group = Message {
                name: self.budget.string(&field.name)?,
                role: Role::Group,
                at,
                ..Message::default()
            };
            self.message_body(&mut group, depth)?;
            field.kind = FieldKind::Group(TypeName::new(&group.name, self.budget)?);
            field.name.make_ascii_lowercase();
            self.budget.push(messages, group)?;
        } else {
            self.lexer.expect(';')?;
        }
        Ok(field)
    }

    fn field_kind(&mut self) -> Result<FieldKind, Fault> {
        let name = self.lexer.dotted_name()?;
        Ok(match SCALARS.iter().find(|it| it.0 == name) {
            Some((_, scalar)) => FieldKind::Scalar(*scalar),
            None => FieldKind::Named(TypeName::new(&name, self.budget)?),
        })
    }

    /// Reads the name, the number and the options of a field.
    fn field_rest(&mut self, label: Label, kind: FieldKind, at: Option<usize>) -> Result<Field, Fault> {
        let name = self.lexer.name()?;
        self.lexer.expect('=')?;
        let field = Field::new(name, self.lexer.integer()?, label, kind, at);
        Ok(Field { options: self.option_list()?, ..field })
    }

    fn map(&mut self, messages: &mut Vec<Message>, at: Option<usize>) -> Result<Field, Fault> {
        self.lexer.expect('<')?;
        let key = Field::new(self.budget.string("key")?, 1, Label::None, self.field_kind()?, at);
        if !is_map_key(&key.kind) {
            return fail(at, "the key of a map must be an integer, a bool or a string");
        }
        self.lexer.expect(',')?;
        let value = Field::new(self.budget.string("value")?, 2, Label::None, self.field_kind()?, at);
        self.lexer.expect('>')?;
        let field = self.field_rest(Label::Repeated, key.kind.clone(), at)?;
        self.lexer.expect(';')?;
        let name = spell(entry_name(&field.name), field.name.len() + "Entry".len(), self.budget)?;
        if !is_name(&name) {
            return fail(at, format!("'{:.40}' is not a valid name for a map", field.name));
        }
        let kind = FieldKind::Map(TypeName::new(&name, self.budget)?);
        let mut entry = Message { name, role: Role::MapEntry, at, ..Message::default() };
        self.budget.reserve(&mut entry.fields, 2)?;
        entry.fields.extend([key, value]);
        self.budget.push(messages, entry)?;
        Ok(Field { kind, ..field })
    }

    fn oneof(&mut self, message: &mut Message, depth: usize) -> Result<(), Fault> {
        self.lexer.advance()?;
        let mut oneof = Oneof { name: self.lexer.name()?, ..Oneof::default() };
        let fields_before = message.fields.len();
        self.block(|parser| {
            if parser.lexer.token == Token::Word("option") {
                return parser.option_statement(&mut oneof.options);
            }
            let field = parser.field(&mut message.messages, depth)?;
            if matches!(field.label, Label::Repeated | Label::Required) {
                return fail(field.at, "a field of a oneof cannot be required, repeated or a map");
            }
            let field = Field { oneof: Some(message.oneofs.len()), label: Label::None, ..field };
            Ok(parser.budget.push(&mut message.fields, field)?)
        })?;
        // An empty oneof means nothing, and no runtime loads a descriptor that has one.
        if message.fields.len() > fields_before {
            self.budget.push(&mut message.oneofs, oneof)?;
        }
        Ok(())
    }

    fn extend(
        &mut self,
        fields: &mut Vec<Field>,
        messages: &mut Vec<Message>,
        depth: usize,
    ) -> Result<(), Fault> {
        self.lexer.advance()?;
        let extendee = TypeName::new(&self.lexer.dotted_name()?, self.budget)?;
        self.block(|parser| {
            let field = parser.field(messages, depth)?;
            if matches!(field.kind, FieldKind::Map(_)) {
                return fail(field.at, "an extension cannot be a map");
            }
            Ok(parser.budget.push(fields, Field { extendee: Some(extendee.clone()), ..field })?)
        })
    }

    fn range(&mut self, max: i32) -> Result<Range, Fault> {
        let first = self.lexer.integer()?;
        if !self.lexer.keyword("to")? {
            return Ok((first, first));
        }
        Ok((first, if self.lexer.keyword("max")? { max } else { self.lexer.integer()? }))
    }

    fn reserved(&mut self, reserved: &mut Reserved, max: i32) -> Result<(), Fault> {
        self.lexer.advance()?;
        loop {
            match self.lexer.token {
                Token::Text(_) => self.budget.push(&mut reserved.names, self.lexer.string()?)?,
                Token::Word(_) if self.syntax.is_edition() => {
                    self.budget.push(&mut reserved.names, self.lexer.name()?)?
                }
                _ => self.budget.push(&mut reserved.ranges, self.range(max)?)?,
            }
            if !self.lexer.accept(',')? {
                return self.lexer.expect(';');
            }
        }
    }

    fn extension_ranges(&mut self, message: &mut Message) -> Result<(), Fault> {
        self.lexer.advance()?;
        let mut ranges = self.budget.copy(&[self.range(FIELD_NUMBER_MAX)?])?;
        while self.lexer.accept(',')? {
            self.budget.push(&mut ranges, self.range(FIELD_NUMBER_MAX)?)?;
        }
        let at = self.lexer.at;
        let options = self.option_list()?;
        // In a descriptor, each range has a copy of the options.
        if ranges.len() > RANGES_WITH_OPTIONS_MAX && self.lexer.at != at {
            return fail(
                at,
                format!("more than {RANGES_WITH_OPTIONS_MAX} extension ranges share these options"),
            );
        }
        self.budget.push(&mut message.extension_ranges, (ranges, options))?;
        self.lexer.expect(';')
    }

    fn enumeration(&mut self, enums: &mut Vec<Enum>, visibility: Visibility) -> Result<(), Fault> {
        let mut it = Enum { at: self.lexer.at, name: self.lexer.name()?, visibility, ..Enum::default() };
        self.block(|parser| match parser.lexer.token {
            Token::Word("option") => parser.option_statement(&mut it.options),
            Token::Word("reserved") => parser.reserved(&mut it.reserved, i32::MAX),
            _ => {
                let (at, name) = (parser.lexer.at, parser.lexer.name()?);
                parser.lexer.expect('=')?;
                let value =
                    EnumValue { name, number: parser.lexer.integer()?, options: parser.option_list()?, at };
                parser.budget.push(&mut it.values, value)?;
                parser.lexer.expect(';')
            }
        })?;
        Ok(self.budget.push(enums, it)?)
    }

    fn service(&mut self, services: &mut Vec<Service>) -> Result<(), Fault> {
        self.lexer.advance()?;
        let mut service = Service { name: self.lexer.name()?, ..Service::default() };
        self.block(|parser| match parser.lexer.token {
            Token::Word("rpc") => Ok(parser.budget.push(&mut service.methods, parser.method()?)?),
            _ => parser.option_statement(&mut service.options),
        })?;
        Ok(self.budget.push(services, service)?)
    }

    fn method(&mut self) -> Result<Method, Fault> {
        self.lexer.advance()?;
        let (at, name, request) = (self.lexer.at, self.lexer.name()?, self.method_message()?);
        if !self.lexer.keyword("returns")? {
            return self.lexer.unexpected("'returns'");
        }
        let (response, mut options) = (self.method_message()?, Options::default());
        if !self.lexer.accept(';')? {
            self.block(|parser| parser.option_statement(&mut options))?;
        }
        Ok(Method { name, messages: [request, response], options, at })
    }

    fn method_message(&mut self) -> Result<(TypeName, bool), Fault> {
        self.lexer.expect('(')?;
        let is_stream = self.lexer.keyword("stream")?;
        let name = TypeName::new(&self.lexer.dotted_name()?, self.budget)?;
        self.lexer.expect(')').map(|()| (name, is_stream))
    }

    fn option_statement(&mut self, options: &mut Options) -> Result<(), Fault> {
        if !self.lexer.keyword("option")? {
            return self.lexer.unexpected("'option'");
        }
        self.option(options)?;
        self.lexer.expect(';')
    }

    /// Reads the options in brackets, if there are any.
    fn option_list(&mut self) -> Result<Options, Fault> {
        let mut options = Options::default();
        if self.lexer.accept('[')? {
            while !self.lexer.accept(']')? {
                self.option(&mut options)?;
                self.lexer.accept(',')?;
            }
        }
        Ok(options)
    }

    fn option(&mut self, options: &mut Options) -> Result<(), Fault> {
        let name = self.option_name()?;
        self.lexer.expect('=')?;
        let value = self.lexer.constants(name.len() - 1)?;
        Ok(self.budget.push(&mut options.written, Setting { name, value })?)
    }

    fn option_name(&mut self) -> Result<Vec<String>, Fault> {
        let (at, mut parts) = (self.lexer.at, Vec::new());
        while parts.is_empty() || self.lexer.token != Token::Symbol('=') {
            match self.lexer.token {
                Token::Symbol('(') => {
                    self.lexer.advance()?;
                    let part = self.budget.concat(&["(", &self.lexer.dotted_name()?, ")"])?;
                    self.budget.push(&mut parts, part)?;
                    self.lexer.expect(')')?;
                }
                Token::Word(word) if word.split('.').all(|part| part.is_empty() || is_name(part)) => {
                    for part in word.split('.').filter(|part| !part.is_empty()) {
                        deeper(parts.len(), at)?;
                        self.budget.push(&mut parts, self.budget.string(part)?)?;
                    }
                    self.lexer.advance()?;
                }
                _ => {
                    return self.lexer.unexpected(if parts.is_empty() {
                        "the name of an option"
                    } else {
                        "'='"
                    });
                }
            }
            deeper(parts.len().saturating_sub(1), at)?;
        }
        Ok(parts)
    }
}
