//! Checks a schema's own file, and rewrites it into the form that its text and its descriptor share: names resolved,
//! options encoded, and default values in one spelling.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::ast::{
    Constant, Enum, FIELD_NUMBER_MAX, Fault, Field, FieldKind, File, Label, Message, Offset, Options, Range,
    Service, Syntax, TypeName, camel_case, check_length, fail, is_field_number,
};
use super::memory::Charge;
use super::options;
use super::table::{GLOBAL_SCOPE, Kind, ScopeId, Types};
use crate::format::Origin;

pub fn rewrite(file: &mut File, types: &Types, origin: Origin, budget: &Budget) -> Result<(), Fault> {
    let it = Rewriter { types, origin, syntax: file.syntax, budget };
    let scope = it.inside(GLOBAL_SCOPE, &file.package)?;
    drop_repeated_imports(file, budget)?;
    it.options(&mut file.options, "google.protobuf.FileOptions", scope)?;
    file.messages.iter_mut().try_for_each(|message| it.message(message, scope))?;
    file.enums.iter_mut().try_for_each(|declared| it.enumeration(declared, scope))?;
    file.extensions.iter_mut().try_for_each(|field| it.field(field, scope))?;
    file.services.iter_mut().try_for_each(|service| it.service(service, scope))
}

fn drop_repeated_imports(file: &mut File, budget: &Budget) -> Result<(), OverBudget> {
    let _scope = budget.scope();
    budget.tree(file.imports.len(), file.imports.iter().map(|it| it.path.len()).sum())?;
    let mut paths = BTreeSet::new();
    let is_first: Vec<_> = file.imports.iter().map(|it| paths.insert(&it.path)).collect();
    let mut is_first = is_first.into_iter();
    file.imports.retain(|_| is_first.next() == Some(true));
    Ok(())
}

struct Rewriter<'a> {
    types: &'a Types,
    origin: Origin,
    syntax: Syntax,
    budget: &'a Budget,
}

impl Rewriter<'_> {
    /// Fails for a new schema. A stored one has been accepted, and must stay readable.
    fn reject(&self, at: Offset, reason: std::fmt::Arguments<'_>) -> Result<(), Fault> {
        match self.origin {
            Origin::New => fail(at, reason.to_string()),
            Origin::Stored => Ok(()),
        }
    }

    fn inside(&self, scope: ScopeId, name: &str) -> Result<ScopeId, OverBudget> {
        Ok(self.types.descend(scope, name, self.budget)?.unwrap_or(scope))
    }

    fn options(&self, it: &mut Options, target: &str, scope: ScopeId) -> Result<(), Fault> {
        options::rewrite(it, target, self.types, scope, self.budget)
    }

    fn check_name(&self, name: &str, at: Offset) -> Result<(), Fault> {
        if name.contains('-') {
            self.reject(at, format_args!("'{name}' is not a valid name"))
        } else {
            Ok(())
        }
    }

    fn resolve(&self, name: &mut TypeName, scope: ScopeId, at: Offset) -> Result<Option<Kind>, Fault> {
        let found =
            self.types.resolve(scope, &name.written, self.budget, |it| Some((it.kind?, it.is_hidden)))?;
        let Some((kind, is_hidden)) = found else {
            let reason =
                format_args!("the type '{:.200}' is not defined in the schema or its imports", name.written);
            return self.reject(at, reason).map(|()| None);
        };
        let resolved = self.budget.concat(&[".", self.types.name_of(kind)])?;
        if is_hidden {
            self.reject(at, format_args!("the type '{}' is local to an imported file", &resolved[1..]))?;
        }
        // A descriptor can name a type by a word that text would read as a keyword.
        if at.is_none() && *name.written != resolved {
            *name = TypeName::new(&resolved, self.budget)?;
        }
        (name.resolved, name.is_enum) = (Some(resolved), matches!(kind, Kind::Enum(_)));
        Ok(Some(kind))
    }

    fn resolve_message(
        &self,
        name: &mut TypeName,
        scope: ScopeId,
        at: Offset,
    ) -> Result<Option<Kind>, Fault> {
        let kind = self.resolve(name, scope, at)?;
        check_length(name.qualified().trim_start_matches('.'), at)?;
        if name.is_enum {
            self.reject(at, format_args!("'{}' is not a message", name.written))?;
        }
        Ok(kind)
    }

    fn message(&self, message: &mut Message, outer: ScopeId) -> Result<(), Fault> {
        let scope = self.inside(outer, &message.name)?;
        self.check_message(message)?;
        self.options(&mut message.options, "google.protobuf.MessageOptions", outer)?;
        for field in message.fields.iter_mut().chain(&mut message.extensions) {
            self.field(field, scope)?;
        }
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options, "google.protobuf.OneofOptions", scope)?;
        }
        for (_, range_options) in &mut message.extension_ranges {
            self.options(range_options, "google.protobuf.ExtensionRangeOptions", scope)?;
        }
        message.enums.iter_mut().try_for_each(|it| self.enumeration(it, scope))?;
        message.messages.iter_mut().try_for_each(|it| self.message(it, scope))
    }

    fn check_message(&self, message: &Message) -> Result<(), Fault> {
        let Message { name: owner, reserved, .. } = message;
        self.check_name(owner, message.at)?;
        let _scope = self.budget.scope();
        let names = message.fields.iter().map(|it| &it.name).chain(message.oneofs.iter().map(|it| &it.name));
        self.budget.tree(names.clone().count(), names.map(String::len).sum())?;
        self.budget
            .tree(message.fields.len() + reserved.ranges.len() + message.each_extension_range().count(), 0)?;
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
        let name_bytes = names.iter().chain(members.values().map(|it| it.0)).map(String::len).sum();
        self.budget.tree(names.len(), 0)?;
        self.budget.sort(names.len() + ranges.len() + members.len(), name_bytes)?;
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

    fn field(&self, field: &mut Field, scope: ScopeId) -> Result<(), Fault> {
        let (name, at) = (&field.name, field.at);
        self.check_name(name, at)?;
        let extendee = field.extendee.as_mut().map(|it| self.resolve_message(it, scope, at)).transpose()?;
        let extends_set = extendee
            .flatten()
            .and_then(Kind::message)
            .is_some_and(|id| self.types.messages[id].is_message_set);
        if !(is_field_number(field.number) || (extends_set && field.number > FIELD_NUMBER_MAX)) {
            let rule = format_args!("from 1 to {FIELD_NUMBER_MAX}, and not from 19000 to 19999");
            self.reject(at, format_args!("the number of '{name}' is {}, but must be {rule}", field.number))?;
        }
        if self.syntax == Syntax::Proto3
            && (field.label == Label::Required || matches!(field.kind, FieldKind::Group(_)))
        {
            self.reject(at, format_args!("'{name}' is required or a group, which proto3 does not allow"))?;
        }
        if self.syntax.is_edition()
            && (matches!(field.label, Label::Required | Label::Optional)
                || matches!(field.kind, FieldKind::Group(_)))
        {
            self.reject(
                at,
                format_args!(
                    "'{name}' is optional, required or a group, which editions express with features"
                ),
            )?;
        }
        let kind = match &mut field.kind {
            FieldKind::Scalar(scalar) => Some(Kind::Scalar(*scalar)),
            FieldKind::Named(it) | FieldKind::Map(it) | FieldKind::Group(it) => {
                self.resolve(it, scope, at)?
            }
        };
        if let Some(json_name) = field.options.get("json_name").and_then(Constant::as_str) {
            let json_name = Some(json_name).filter(|it| !it.chars().eq(camel_case(name)));
            field.json_name = json_name.map(|it| self.budget.string(it)).transpose()?;
            field.options.written.retain(|it| !it.is("json_name"));
        }
        // In proto3 a default value has no effect, and stays an option that is not resolved.
        if let Some(value) = field.options.get("default").filter(|_| self.syntax != Syntax::Proto3) {
            let kind = kind.filter(|_| field.label != Label::Repeated);
            field.default =
                kind.map_or(Ok(None), |kind| options::default_value(self.types, kind, value, self.budget))?;
            match field.default {
                Some(_) => field.options.written.retain(|it| !it.is("default")),
                None => {
                    self.reject(at, format_args!("the default value of '{name}' does not fit its type"))?
                }
            }
        }
        self.options(&mut field.options, "google.protobuf.FieldOptions", scope)
    }

    fn enumeration(&self, it: &mut Enum, scope: ScopeId) -> Result<(), Fault> {
        self.check_enum(it)?;
        self.options(&mut it.options, "google.protobuf.EnumOptions", scope)?;
        it.values
            .iter_mut()
            .try_for_each(|value| self.options(&mut value.options, "google.protobuf.EnumValueOptions", scope))
    }

    fn check_enum(&self, it: &Enum) -> Result<(), Fault> {
        let _scope = self.budget.scope();
        self.budget.tree(it.values.len(), it.values.iter().map(|it| it.name.len()).sum())?;
        self.budget.tree(it.values.len(), 0)?;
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
        self.check_reserved(owner, &numbers, &it.reserved.ranges, &it.reserved.names)
    }

    fn service(&self, service: &mut Service, scope: ScopeId) -> Result<(), Fault> {
        self.options(&mut service.options, "google.protobuf.ServiceOptions", scope)?;
        for method in &mut service.methods {
            for (name, _) in &mut method.messages {
                self.resolve_message(name, scope, method.at)?;
            }
            self.options(&mut method.options, "google.protobuf.MethodOptions", scope)?;
        }
        Ok(())
    }
}
