//! Checks and translates the keywords that have no subschemas.
//!
//! The checks are those of the meta-schema of draft 2020-12, which is the most tolerant. Like Confluent's registry,
//! they also accept duplicates in a list of names.

use std::sync::Arc;

use ottla_budget::OverBudget;
use ottla_patterns::{Dialect, Pattern, PatternError};

use super::{Linker, Role};
use crate::json::assertion::{Assertion, Bound, Expression, Texts, Values};
use crate::json::charge::{self, Fault, OVERHEAD_BYTES, heap_bytes};
use crate::json::meta::Draft;
use crate::json::number::Number;
use crate::json::text::{quoted, shortened};
use crate::json::tree::{Kind, Value};
use crate::json::type_set::Types;

impl<'a> Linker<'a> {
    pub(super) fn assert(&mut self, assertion: Assertion) -> Result<(), Fault> {
        Ok(charge::push(&mut self.assertions, assertion, self.budget)?)
    }

    /// Translates a keyword if it is an assertion of its draft.
    pub(super) fn assertion(&mut self, draft: Draft, keyword: &str, value: Value<'a>) -> Result<(), Fault> {
        let sibling = |name| self.current.value.get(name);
        let is_set = |name| draft == Draft::V4 && sibling(name).is_some_and(Value::is_true);
        let has_const = || draft >= Draft::V6 && sibling("const").is_some();
        match (keyword, value.kind()) {
            ("type", _) => self.declare_types(value),
            ("enum", Kind::Array) if has_const() => Ok(()),
            ("enum", Kind::Array) => {
                let values = self.values("enum", value.items())?;
                self.assert(Assertion::Values(values))
            }
            ("enum", _) => self.invalid(value, "it must be an array"),
            ("const", _) if has_const() => self.constant(value),
            ("minimum", _) if is_set("exclusiveMinimum") => self.bound("exclusiveMinimum", value),
            ("maximum", _) if is_set("exclusiveMaximum") => self.bound("exclusiveMaximum", value),
            ("exclusiveMinimum" | "exclusiveMaximum", Kind::Boolean) if draft == Draft::V4 => Ok(()),
            ("multipleOf", Kind::Number) if Number::read(value.text(), self.budget)?.sign().is_gt() => {
                let divisor = self.canonical(value)?;
                self.assert(Assertion::MultipleOf(divisor))
            }
            ("multipleOf", _) => self.invalid(value, "it must be a number above 0"),
            ("pattern", Kind::String) => match self.expression(value.text(), value)? {
                Some(expression) => self.assert(Assertion::Pattern(expression)),
                None => Ok(()),
            },
            ("pattern", _) => self.invalid(value, "it must be a string"),
            ("uniqueItems", _) if value.is_true() => self.assert(Assertion::UniqueItems),
            ("uniqueItems", kind) if kind != Kind::Boolean => self.invalid(value, "it must be a boolean"),
            ("required", _) => self.names(value)?.map_or(Ok(()), |it| self.assert(Assertion::Required(it))),
            ("minContains", _) if draft >= Draft::V2019 => {
                self.count(value)?.map_or(Ok(()), |it| self.assert(Assertion::MinContains(it)))
            }
            ("maxContains", _) if draft >= Draft::V2019 => {
                self.count(value)?.map_or(Ok(()), |it| self.assert(Assertion::MaxContains(it)))
            }
            ("dependentRequired", _) if draft >= Draft::V2019 => self.dependencies(value, |_| true),
            _ => self.bound(keyword, value),
        }
    }

    fn declare_types(&mut self, value: Value<'a>) -> Result<(), Fault> {
        let mut types = Types::NONE;
        for name in value.items().chain((value.kind() != Kind::Array || value.count() == 0).then_some(value))
        {
            self.budget.spend(1)?;
            let Some(named) = name.as_str().and_then(Types::named) else {
                let found = name.as_str().map_or("no name".to_owned(), quoted);
                let all = "null, boolean, integer, number, string, array and object";
                return self.invalid(value, &format!("it is {found}, but the types are {all}"));
            };
            types = types | named;
        }
        self.types = types;
        Ok(())
    }

    fn bound(&mut self, keyword: &str, value: Value<'a>) -> Result<(), Fault> {
        let Some(bound) = Bound::named(keyword) else { return Ok(()) };
        if bound.of != Types::NUMBER && self.count(value)?.is_none() {
            return Ok(());
        } else if value.kind() != Kind::Number {
            return self.invalid(value, "it must be a number");
        }
        let limit = self.canonical(value)?;
        self.assert(Assertion::Bound(bound, limit))
    }

    fn count(&self, value: Value<'a>) -> Result<Option<usize>, Fault> {
        if value.kind() == Kind::Number {
            let number = Number::read(value.text(), self.budget)?;
            if number.is_integer() && number.sign().is_ge() {
                return Ok(Some(number.to_count()));
            }
        }
        self.invalid(value, "it must be an integer of at least 0").map(|()| None)
    }

    fn names(&self, value: Value<'a>) -> Result<Option<Texts>, Fault> {
        self.budget.spend(value.count() as u64)?;
        if value.kind() != Kind::Array || value.items().any(|it| it.kind() != Kind::String) {
            return self.invalid(value, "it must be an array of strings").map(|()| None);
        }
        let mut names = Vec::new();
        charge::reserve(&mut names, value.count(), self.budget)?;
        for name in value.items() {
            names.push(charge::copy(name.text(), self.budget)?);
        }
        Ok(Some(self.sorted(names)?))
    }

    fn sorted(&self, mut texts: Vec<Box<str>>) -> Result<Texts, OverBudget> {
        charge::sort(texts.len(), texts.iter().map(|it| it.len()).sum(), self.budget)?;
        texts.sort_unstable();
        texts.dedup();
        self.budget.allocate(heap_bytes(&*texts)).map(|()| texts.into())
    }

    /// Translates the members of `dependencies` or `dependentRequired` that are meant as lists of names.
    pub(super) fn dependencies(
        &mut self,
        value: Value<'a>,
        is_list: fn(Value<'_>) -> bool,
    ) -> Result<(), Fault> {
        if value.kind() != Kind::Object {
            return self.invalid(value, "it must be an object");
        }
        let mut all = Vec::new();
        for (name, needed) in value.members().filter(|it| is_list(it.1)) {
            if let Some(needed) = self.names(needed)? {
                charge::push(&mut all, (charge::copy(name, self.budget)?, needed), self.budget)?;
            }
        }
        self.budget.allocate(heap_bytes(&*all))?;
        if all.is_empty() { Ok(()) } else { self.assert(Assertion::Dependencies(all.into())) }
    }

    fn canonical(&mut self, value: Value<'_>) -> Result<Box<str>, OverBudget> {
        self.printer.out.clear();
        self.printer.value(value)?;
        charge::copy(self.printer.text(), self.budget)
    }

    /// Translates `const`, and an `enum` beside it.
    fn constant(&mut self, value: Value<'a>) -> Result<(), Fault> {
        let mut values = self.values("const", [value].into_iter())?;
        if let Some(listed) = self.current.value.get("enum").filter(|it| it.kind() == Kind::Array)
            && self.values("enum", listed.items())?.texts.binary_search(&values.texts[0]).is_err()
        {
            (values.texts, values.types) = (Texts::default(), Types::NONE);
        }
        self.assert(Assertion::Values(values))
    }

    fn values(
        &mut self,
        keyword: &'static str,
        listed: impl Iterator<Item = Value<'a>>,
    ) -> Result<Values, Fault> {
        let (mut texts, mut types) = (Vec::new(), Types::NONE);
        for value in listed {
            if self.is_strict() && self.is_used {
                self.mark_as_data(value)?;
            }
            types = types | Types::of(value, self.budget)?;
            let text = self.canonical(value)?;
            charge::push(&mut texts, text, self.budget)?;
        }
        Ok(Values { texts: self.sorted(texts)?, types, keyword })
    }

    /// Keeps subschemas out of a listed value. Each level of such a nest would list all that is inside it again.
    fn mark_as_data(&mut self, value: Value<'a>) -> Result<(), Fault> {
        self.budget.spend(1)?;
        let source = self.current.with(value);
        if value.kind() == Kind::Object
            && let Role::Subschema(_) = std::mem::replace(self.role(source)?, Role::Data)
        {
            return Err(self.data_as_subschema(source)?);
        }
        value.items().chain(value.members().map(|it| it.1)).try_for_each(|it| self.mark_as_data(it))
    }

    /// Compiles a regular expression at its first use, which is at `place`. Returns `None` in an unused definition.
    pub(super) fn expression(
        &mut self,
        text: &'a str,
        place: Value<'a>,
    ) -> Result<Option<Arc<Expression>>, Fault> {
        charge::search(self.expressions.len(), text.len(), self.budget)?;
        if !self.is_used || self.expressions.contains_key(text) {
            return Ok(self.expressions.get(text).cloned());
        }
        let bytes_before = self.budget.bytes_held();
        let pattern = || format!("the pattern '{}'", shortened(text, 100));
        let compiled = match Pattern::compile(text, Dialect::Ecma, self.budget) {
            Ok(compiled) => Some(compiled),
            Err(PatternError::OverBudget(cause)) => return Err(cause.into()),
            Err(PatternError::TooLarge) => {
                self.unusable(place, || format!("{} is too large to compile", pattern())).map(|()| None)?
            }
            Err(PatternError::Invalid(reason)) => {
                let reason = || {
                    format!("{} is not a valid regular expression: {}", pattern(), shortened(&reason, 200))
                };
                self.unusable(place, reason).map(|()| None)?
            }
        };
        self.budget.allocate(size_of::<Expression>() + 2 * OVERHEAD_BYTES)?;
        let expression = Arc::new(Expression { text: charge::copy(text, self.budget)?, compiled });
        self.expression_bytes += self.budget.bytes_held() - bytes_before;
        self.budget.allocate(3 * size_of::<(&str, Arc<Expression>)>())?;
        self.expressions.insert(text, expression.clone());
        Ok(Some(expression))
    }
}
