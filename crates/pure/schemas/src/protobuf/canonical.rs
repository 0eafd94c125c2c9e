//! Checks a schema's own file, and rewrites it into the form that its text and its descriptor share: names resolved,
//! options encoded, and default values in one spelling.

use std::collections::{BTreeMap, BTreeSet};

use super::ast::{
    Allowance, Constant, Enum, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label, Message, Offset,
    Options, Range, Service, Syntax, TypeName, camel_case, fail, is_field_number,
};
use super::options;
use super::table::{GLOBAL_SCOPE, Kind, ScopeId, Types};
use crate::format::Origin;

pub fn rewrite(
    file: &mut File,
    types: &Types,
    origin: Origin,
    allowance: &mut Allowance,
) -> Result<(), Fault> {
    let mut it = Rewriter { types, origin, syntax: file.syntax, allowance };
    let scope = it.inside(GLOBAL_SCOPE, &file.package);
    let mut paths = BTreeSet::new();
    file.imports.retain(|import| paths.insert(import.path.clone()));
    it.options(&mut file.options, "FileOptions", scope)?;
    file.messages.iter_mut().try_for_each(|message| it.message(message, scope))?;
    file.enums.iter_mut().try_for_each(|declared| it.enumeration(declared, scope))?;
    file.extensions.iter_mut().try_for_each(|field| it.field(field, scope))?;
    file.services.iter_mut().try_for_each(|service| it.service(service, scope))
}

struct Rewriter<'a> {
    types: &'a Types,
    origin: Origin,
    syntax: Syntax,
    allowance: &'a mut Allowance,
}

impl Rewriter<'_> {
    /// Fails for a new schema. A stored one has been accepted, and must stay readable.
    fn reject(&self, at: Offset, reason: std::fmt::Arguments<'_>) -> Result<(), Fault> {
        match self.origin {
            Origin::New => fail(at, reason.to_string()),
            Origin::Stored => Ok(()),
        }
    }

    fn inside(&self, scope: ScopeId, name: &str) -> ScopeId {
        self.types.descend(scope, name).unwrap_or(scope)
    }

    fn options(&mut self, it: &mut Options, target: &str, scope: ScopeId) -> Result<(), Fault> {
        options::rewrite(it, target, self.types, scope, self.allowance)
    }

    fn check_name(&self, name: &str, at: Offset) -> Result<(), Fault> {
        if name.contains('-') {
            self.reject(at, format_args!("'{name}' is not a valid name"))
        } else {
            Ok(())
        }
    }

    fn resolve(&mut self, name: &mut TypeName, scope: ScopeId, at: Offset) -> Result<Option<Kind>, Fault> {
        let Some(kind) = self.types.resolve(scope, &name.written, |it| it.kind) else {
            let reason =
                format_args!("the type '{:.200}' is not defined in the schema or its imports", name.written);
            return self.reject(at, reason).map(|()| None);
        };
        let resolved = format!(".{}", self.types.name_of(kind));
        // A descriptor can name a type by a word that text would read as a keyword.
        if at.is_none() {
            name.written = resolved.as_str().into();
        }
        (name.resolved, name.is_enum) = (Some(resolved), matches!(kind, Kind::Enum(_)));
        Ok(Some(kind))
    }

    fn resolve_message(&mut self, name: &mut TypeName, scope: ScopeId, at: Offset) -> Result<(), Fault> {
        self.resolve(name, scope, at)?;
        self.allowance.charge(name.qualified().trim_start_matches('.'), at)?;
        if name.is_enum {
            self.reject(at, format_args!("'{}' is not a message", name.written))
        } else {
            Ok(())
        }
    }

    fn message(&mut self, message: &mut Message, outer: ScopeId) -> Result<(), Fault> {
        let scope = self.inside(outer, &message.name);
        self.check_message(message)?;
        self.options(&mut message.options, "MessageOptions", outer)?;
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            self.field(field, scope)?;
        }
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options, "OneofOptions", scope)?;
        }
        for (_, range_options) in &mut message.extension_ranges {
            self.options(range_options, "ExtensionRangeOptions", scope)?;
        }
        message.enums.iter_mut().try_for_each(|it| self.enumeration(it, scope))?;
        message.messages.iter_mut().try_for_each(|it| self.message(it, scope))
    }

    fn check_message(&self, message: &Message) -> Result<(), Fault> {
        let Message { name: owner, reserved, .. } = message;
        self.check_name(owner, message.at)?;
        let mut ranges = reserved.ranges.clone();
        ranges.extend(message.each_extension_range().map(|it| it.0));
        if let Some((first, last)) = ranges.iter().find(|it| it.0 < 1 || it.0 > it.1) {
            self.reject(message.at, format_args!("the range {first} to {last} of '{owner}' is invalid"))?;
        }
        let mut names = BTreeSet::new();
        let oneofs = message.oneofs.iter().map(|it| (&it.name, message.at));
        for (name, at) in oneofs.chain(message.fields.iter().map(|it| (&it.name, it.at))) {
            if !names.insert(name) {
                self.reject(at, format_args!("'{owner}' has two fields or oneofs with the name '{name}'"))?;
            }
        }
        let mut numbers = BTreeMap::new();
        for field in &message.fields {
            if let Some(other) = numbers.insert(field.number, (&field.name, field.at)) {
                let Field { name, number, .. } = field;
                let reason =
                    format_args!("'{}' and '{name}' in '{owner}' both have the number {number}", other.0);
                self.reject(field.at, reason)?;
            }
        }
        self.check_reserved(owner, &numbers, &ranges, &reserved.names)
    }

    /// Checks that no member of a message or an enum has one of these numbers or names.
    fn check_reserved(
        &self,
        owner: &str,
        members: &BTreeMap<i32, (&String, Offset)>,
        ranges: &[Range],
        names: &[String],
    ) -> Result<(), Fault> {
        let names: BTreeSet<_> = names.iter().collect();
        let by_number =
            ranges.iter().filter(|it| it.0 <= it.1).find_map(|it| members.range(it.0..=it.1).next());
        match by_number.or_else(|| members.iter().find(|(_, (name, _))| names.contains(name))) {
            Some((number, (name, at))) => self.reject(
                *at,
                format_args!("the name or the number of '{name}' = {number} is reserved in '{owner}'"),
            ),
            None => Ok(()),
        }
    }

    fn field(&mut self, field: &mut Field, scope: ScopeId) -> Result<(), Fault> {
        let (name, at) = (&field.name, field.at);
        self.check_name(name, at)?;
        if !is_field_number(field.number) {
            let rule = format_args!("from 1 to {FIELD_NUMBER_MAX}, and not from 19000 to 19999");
            self.reject(at, format_args!("the number of '{name}' is {}, but must be {rule}", field.number))?;
        }
        if self.syntax == Syntax::Proto3
            && (field.label == Label::Required || matches!(field.kind, FieldKind::Group(_)))
        {
            self.reject(at, format_args!("'{name}' is required or a group, which proto3 does not allow"))?;
        }
        if let Some(extendee) = &mut field.extendee {
            self.resolve_message(extendee, scope, at)?;
        }
        let kind = match &mut field.kind {
            FieldKind::Scalar(scalar) => Some(Kind::Scalar(*scalar)),
            FieldKind::Named(it) | FieldKind::Map(it) | FieldKind::Group(it) => {
                self.resolve(it, scope, at)?
            }
        };
        if let Some(json_name) = field.options.get("json_name").and_then(Constant::as_str) {
            field.json_name = Some(json_name.to_owned()).filter(|it| *it != camel_case(name));
            field.options.written.retain(|it| !it.is("json_name"));
        }
        // In proto3 a default value has no effect, and stays an option that is not resolved.
        if let Some(value) = field.options.get("default").filter(|_| self.syntax == Syntax::Proto2) {
            let kind = kind.filter(|_| field.label != Label::Repeated);
            field.default = kind.and_then(|kind| options::default_value(self.types, kind, value));
            match field.default {
                Some(_) => field.options.written.retain(|it| !it.is("default")),
                None => {
                    self.reject(at, format_args!("the default value of '{name}' does not fit its type"))?
                }
            }
        }
        self.options(&mut field.options, "FieldOptions", scope)
    }

    fn enumeration(&mut self, it: &mut Enum, scope: ScopeId) -> Result<(), Fault> {
        let owner = &it.name;
        self.check_name(owner, it.at)?;
        if it.values.is_empty() {
            self.reject(it.at, format_args!("the enum '{owner}' has no values"))?;
        }
        let allows_aliases = it.options.flag("allow_alias", 2) == Some(true);
        let (mut names, mut numbers) = (BTreeSet::new(), BTreeMap::new());
        for value in &it.values {
            let (name, at) = (&value.name, value.at);
            self.check_name(name, at)?;
            if !names.insert(name) {
                self.reject(at, format_args!("the enum '{owner}' has two values with the name '{name}'"))?;
            }
            if let Some((other, _)) = numbers.insert(value.number, (name, at)).filter(|_| !allows_aliases) {
                self.reject(
                    at,
                    format_args!("'{other}' and '{name}' have the same number, without allow_alias"),
                )?;
            }
        }
        self.check_reserved(owner, &numbers, &it.reserved.ranges, &it.reserved.names)?;
        self.options(&mut it.options, "EnumOptions", scope)?;
        it.values.iter_mut().try_for_each(|value| self.options(&mut value.options, "EnumValueOptions", scope))
    }

    fn service(&mut self, service: &mut Service, scope: ScopeId) -> Result<(), Fault> {
        self.options(&mut service.options, "ServiceOptions", scope)?;
        for method in &mut service.methods {
            for (name, _) in &mut method.messages {
                self.resolve_message(name, scope, method.at)?;
            }
            self.options(&mut method.options, "MethodOptions", scope)?;
        }
        Ok(())
    }
}
