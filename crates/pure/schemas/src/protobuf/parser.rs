//! Parses `.proto` text. It checks only the grammar, and accepts fields without a label in every syntax.

use super::ast::{
    Dependency, DependencyKind, Enum, EnumValue, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label,
    Message, Method, Oneof, Options, Range, Reserved, Role, SCALARS, Service, Setting, Syntax, TypeName,
    deeper, entry_name, fail, is_map_key,
};
use super::lexer::{Lexer, Token, is_name};
use crate::limits::PROTOBUF_RANGES_WITH_OPTIONS_MAX as RANGES_WITH_OPTIONS_MAX;

pub fn parse(text: &str) -> Result<File, Fault> {
    let mut parser = Parser(Lexer::new(text)?);
    if parser.0.token == Token::End {
        return fail(None, "the schema is empty");
    }
    let mut file = File::default();
    while parser.0.token != Token::End {
        parser.file_statement(&mut file)?;
    }
    Ok(file)
}

struct Parser<'a>(Lexer<'a>);

impl Parser<'_> {
    fn file_statement(&mut self, file: &mut File) -> Result<(), Fault> {
        let at = self.0.at;
        match self.0.token {
            Token::Word("message") => self.message(&mut file.messages, 0),
            Token::Word("enum") => self.enumeration(&mut file.enums),
            Token::Word("extend") => self.extend(&mut file.extensions, &mut file.messages, 0),
            Token::Word("service") => self.service(&mut file.services),
            Token::Word("option") => self.option_statement(&mut file.options),
            Token::Word("edition") => Syntax::from_name("editions", at).map(drop),
            Token::Word("syntax") => {
                self.0.advance()?;
                self.0.expect('=')?;
                file.syntax = Syntax::from_name(&self.0.string()?, at)?;
                self.0.expect(';')
            }
            Token::Word("package") if !file.package.is_empty() => fail(at, "the package is declared twice"),
            Token::Word("package") => {
                self.0.advance()?;
                file.package = self.0.dotted_name()?.trim_start_matches('.').to_owned();
                self.0.expect(';')
            }
            Token::Word("import") => {
                self.0.advance()?;
                let kind = match () {
                    () if self.0.keyword("public")? => DependencyKind::Public,
                    () if self.0.keyword("weak")? => DependencyKind::Weak,
                    () => DependencyKind::Plain,
                };
                file.imports.push(Dependency { path: self.0.string()?, kind, at });
                self.0.expect(';')
            }
            Token::Symbol(';') => self.0.expect(';'),
            _ => self.0.unexpected("syntax, package, import, option, message, enum, extend or service"),
        }
    }

    /// Reads braces, and calls `statement` for each statement in them that is not empty.
    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Result<(), Fault>) -> Result<(), Fault> {
        self.0.expect('{')?;
        while !self.0.accept('}')? {
            if self.0.token == Token::End {
                return self.0.unexpected("'}'");
            } else if !self.0.accept(';')? {
                statement(self)?;
            }
        }
        Ok(())
    }

    fn message(&mut self, messages: &mut Vec<Message>, depth: usize) -> Result<(), Fault> {
        self.0.advance()?;
        let mut message = Message { at: self.0.at, name: self.0.name()?, ..Message::default() };
        self.message_body(&mut message, depth)?;
        messages.push(message);
        Ok(())
    }

    fn message_body(&mut self, message: &mut Message, depth: usize) -> Result<(), Fault> {
        let depth = deeper(depth, message.at)?;
        self.block(|parser| match parser.0.token {
            Token::Word("message") => parser.message(&mut message.messages, depth),
            Token::Word("enum") => parser.enumeration(&mut message.enums),
            Token::Word("extend") => parser.extend(&mut message.extensions, &mut message.messages, depth),
            Token::Word("option") => parser.option_statement(&mut message.options),
            Token::Word("reserved") => parser.reserved(&mut message.reserved, FIELD_NUMBER_MAX),
            Token::Word("extensions") => parser.extension_ranges(message),
            Token::Word("oneof") => parser.oneof(message, depth),
            _ => parser.field(&mut message.messages, depth).map(|field| message.fields.push(field)),
        })
    }

    /// Reads a field, and adds the message of a map or a group to `messages`.
    fn field(&mut self, messages: &mut Vec<Message>, depth: usize) -> Result<Field, Fault> {
        let at = self.0.at;
        let label = match () {
            () if self.0.keyword("optional")? => Label::Optional,
            () if self.0.keyword("required")? => Label::Required,
            () if self.0.keyword("repeated")? => Label::Repeated,
            () => Label::None,
        };
        let kind = self.field_kind()?;
        let is_keyword = |word| matches!(&kind, FieldKind::Named(name) if &*name.written == word);
        if is_keyword("map") && self.0.token == Token::Symbol('<') {
            if label != Label::None {
                return fail(at, "a map cannot have a label");
            }
            return self.map(messages, at);
        }
        let is_group = is_keyword("group");
        let mut field = self.field_rest(label, kind, at)?;
        if is_group && self.0.token == Token::Symbol('{') {
            let mut group = Message { name: field.name.clone(), role: Role::Group, at, ..Message::default() };
            self.message_body(&mut group, depth)?;
            field.kind = FieldKind::Group(TypeName::new(group.name.clone()));
            field.name.make_ascii_lowercase();
            messages.push(group);
        } else {
            self.0.expect(';')?;
        }
        Ok(field)
    }

    fn field_kind(&mut self) -> Result<FieldKind, Fault> {
        let name = self.0.dotted_name()?;
        let scalar = SCALARS.iter().find(|it| it.0 == name);
        Ok(scalar.map_or_else(|| FieldKind::Named(TypeName::new(name)), |it| FieldKind::Scalar(it.1)))
    }

    /// Reads the name, the number and the options of a field.
    fn field_rest(&mut self, label: Label, kind: FieldKind, at: Option<usize>) -> Result<Field, Fault> {
        let name = self.0.name()?;
        self.0.expect('=')?;
        let field = Field::new(name, self.0.integer()?, label, kind, at);
        Ok(Field { options: self.option_list()?, ..field })
    }

    fn map(&mut self, messages: &mut Vec<Message>, at: Option<usize>) -> Result<Field, Fault> {
        self.0.expect('<')?;
        let key = Field::new("key".to_owned(), 1, Label::None, self.field_kind()?, at);
        if !is_map_key(&key.kind) {
            return fail(at, "the key of a map must be an integer, a bool or a string");
        }
        self.0.expect(',')?;
        let value = Field::new("value".to_owned(), 2, Label::None, self.field_kind()?, at);
        self.0.expect('>')?;
        let field = self.field_rest(Label::Repeated, key.kind.clone(), at)?;
        self.0.expect(';')?;
        let name = entry_name(&field.name);
        if !is_name(&name) {
            return fail(at, format!("'{:.40}' is not a valid name for a map", field.name));
        }
        let kind = FieldKind::Map(TypeName::new(name.clone()));
        messages.push(Message {
            name,
            role: Role::MapEntry,
            fields: vec![key, value],
            at,
            ..Message::default()
        });
        Ok(Field { kind, ..field })
    }

    fn oneof(&mut self, message: &mut Message, depth: usize) -> Result<(), Fault> {
        self.0.advance()?;
        let mut oneof = Oneof { name: self.0.name()?, ..Oneof::default() };
        let fields_before = message.fields.len();
        self.block(|parser| {
            if parser.0.token == Token::Word("option") {
                return parser.option_statement(&mut oneof.options);
            }
            let field = parser.field(&mut message.messages, depth)?;
            if matches!(field.label, Label::Repeated | Label::Required) {
                return fail(field.at, "a field of a oneof cannot be required, repeated or a map");
            }
            message.fields.push(Field { oneof: Some(message.oneofs.len()), label: Label::None, ..field });
            Ok(())
        })?;
        // An empty oneof means nothing, and no runtime loads a descriptor that has one.
        if message.fields.len() > fields_before {
            message.oneofs.push(oneof);
        }
        Ok(())
    }

    fn extend(
        &mut self,
        fields: &mut Vec<Field>,
        messages: &mut Vec<Message>,
        depth: usize,
    ) -> Result<(), Fault> {
        self.0.advance()?;
        let extendee = TypeName::new(self.0.dotted_name()?);
        self.block(|parser| {
            let field = parser.field(messages, depth)?;
            if matches!(field.kind, FieldKind::Map(_)) {
                return fail(field.at, "an extension cannot be a map");
            }
            fields.push(Field { extendee: Some(extendee.clone()), ..field });
            Ok(())
        })
    }

    fn range(&mut self, max: i32) -> Result<Range, Fault> {
        let first = self.0.integer()?;
        if !self.0.keyword("to")? {
            return Ok((first, first));
        }
        Ok((first, if self.0.keyword("max")? { max } else { self.0.integer()? }))
    }

    fn reserved(&mut self, reserved: &mut Reserved, max: i32) -> Result<(), Fault> {
        self.0.advance()?;
        loop {
            match self.0.token {
                Token::Text(_) => reserved.names.push(self.0.string()?),
                _ => reserved.ranges.push(self.range(max)?),
            }
            if !self.0.accept(',')? {
                return self.0.expect(';');
            }
        }
    }

    fn extension_ranges(&mut self, message: &mut Message) -> Result<(), Fault> {
        self.0.advance()?;
        let mut ranges = vec![self.range(FIELD_NUMBER_MAX)?];
        while self.0.accept(',')? {
            ranges.push(self.range(FIELD_NUMBER_MAX)?);
        }
        let at = self.0.at;
        let options = self.option_list()?;
        // In a descriptor, each range has a copy of the options.
        if ranges.len() > RANGES_WITH_OPTIONS_MAX && self.0.at != at {
            return fail(
                at,
                format!("more than {RANGES_WITH_OPTIONS_MAX} extension ranges share these options"),
            );
        }
        message.extension_ranges.push((ranges, options));
        self.0.expect(';')
    }

    fn enumeration(&mut self, enums: &mut Vec<Enum>) -> Result<(), Fault> {
        self.0.advance()?;
        let mut it = Enum { at: self.0.at, name: self.0.name()?, ..Enum::default() };
        self.block(|parser| match parser.0.token {
            Token::Word("option") => parser.option_statement(&mut it.options),
            Token::Word("reserved") => parser.reserved(&mut it.reserved, i32::MAX),
            _ => {
                let (at, name) = (parser.0.at, parser.0.name()?);
                parser.0.expect('=')?;
                it.values.push(EnumValue {
                    name,
                    number: parser.0.integer()?,
                    options: parser.option_list()?,
                    at,
                });
                parser.0.expect(';')
            }
        })?;
        enums.push(it);
        Ok(())
    }

    fn service(&mut self, services: &mut Vec<Service>) -> Result<(), Fault> {
        self.0.advance()?;
        let mut service = Service { name: self.0.name()?, ..Service::default() };
        self.block(|parser| match parser.0.token {
            Token::Word("rpc") => parser.method().map(|method| service.methods.push(method)),
            _ => parser.option_statement(&mut service.options),
        })?;
        services.push(service);
        Ok(())
    }

    fn method(&mut self) -> Result<Method, Fault> {
        self.0.advance()?;
        let (at, name, request) = (self.0.at, self.0.name()?, self.method_message()?);
        if !self.0.keyword("returns")? {
            return self.0.unexpected("'returns'");
        }
        let (response, mut options) = (self.method_message()?, Options::default());
        if !self.0.accept(';')? {
            self.block(|parser| parser.option_statement(&mut options))?;
        }
        Ok(Method { name, messages: [request, response], options, at })
    }

    fn method_message(&mut self) -> Result<(TypeName, bool), Fault> {
        self.0.expect('(')?;
        let is_stream = self.0.keyword("stream")?;
        let name = TypeName::new(self.0.dotted_name()?);
        self.0.expect(')').map(|()| (name, is_stream))
    }

    fn option_statement(&mut self, options: &mut Options) -> Result<(), Fault> {
        if !self.0.keyword("option")? {
            return self.0.unexpected("'option'");
        }
        self.option(options)?;
        self.0.expect(';')
    }

    /// Reads the options in brackets, if there are any.
    fn option_list(&mut self) -> Result<Options, Fault> {
        let mut options = Options::default();
        if self.0.accept('[')? {
            while !self.0.accept(']')? {
                self.option(&mut options)?;
                self.0.accept(',')?;
            }
        }
        Ok(options)
    }

    fn option(&mut self, options: &mut Options) -> Result<(), Fault> {
        let name = self.option_name()?;
        self.0.expect('=')?;
        let value = self.0.constants(name.len() - 1)?;
        options.written.push(Setting { name, value });
        Ok(())
    }

    fn option_name(&mut self) -> Result<Vec<String>, Fault> {
        let (at, mut parts) = (self.0.at, Vec::new());
        while parts.is_empty() || self.0.token != Token::Symbol('=') {
            match self.0.token {
                Token::Symbol('(') => {
                    self.0.advance()?;
                    parts.push(format!("({})", self.0.dotted_name()?));
                    self.0.expect(')')?;
                }
                Token::Word(word) if word.split('.').all(|part| part.is_empty() || is_name(part)) => {
                    parts.extend(word.split('.').filter(|part| !part.is_empty()).map(str::to_owned));
                    self.0.advance()?;
                }
                _ => {
                    return self.0.unexpected(if parts.is_empty() { "the name of an option" } else { "'='" });
                }
            }
            deeper(parts.len().saturating_sub(1), at)?;
        }
        Ok(parts)
    }
}
