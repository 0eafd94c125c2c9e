//! The reason why a value does not fit a subschema. It is formatted only if the whole payload is invalid.

use ottla_budget::{Budget, OverBudget};

use super::assertion::Assertion;
use super::formats::StringFormat;
use super::graph::Keyword;
use super::text::{quoted, shortened};
use super::tree::{Kind, Value};
use super::type_set::Types;

/// A value that does not fit, and the reason.
#[derive(Clone, Copy)]
pub struct Mismatch<'a> {
    pub value: Value<'a>,
    /// The number of containers around the value.
    pub level: usize,
    pub reason: Reason<'a>,
}

#[derive(Clone, Copy)]
pub enum Reason<'a> {
    Type(Types),
    Assertion(&'a Assertion),
    Format(StringFormat),
    /// The object lacks this property.
    Missing(&'a str),
    /// Too few or too many of the keyword's subschemas or items match.
    Matches(Keyword),
    /// The value has failed the same subschema before, and the reason was not kept.
    Repeated,
}

impl Mismatch<'_> {
    /// Ranks the failure of a branch for a value at `level`. The branch that the value was meant for usually fails
    /// deepest, and not by its type or by a constant that tags it.
    pub fn closeness(&self, level: usize) -> usize {
        match self.reason {
            Reason::Repeated => 0,
            Reason::Type(_) if self.level == level => 0,
            Reason::Assertion(Assertion::Values(_)) if self.level <= level + 1 => 1,
            _ => 2 + self.level,
        }
    }

    /// Returns a message that names the place, and quotes little of the value.
    pub fn describe(&self, budget: &Budget) -> Result<String, OverBudget> {
        budget.spend(100)?;
        let value = match self.value.kind() {
            Kind::Object => "the object".to_owned(),
            Kind::Array => "the array".to_owned(),
            Kind::String => quoted(self.value.text()),
            _ => shortened(self.value.text(), 40),
        };
        let sentence = match self.reason {
            Reason::Type(Types::NONE) => "the schema allows no value here".to_owned(),
            Reason::Type(types) => {
                format!(
                    "{value} is not of type {}",
                    types.names().map(quoted).collect::<Vec<_>>().join(" or ")
                )
            }
            Reason::Assertion(assertion) => format!("{value} {}", violation(assertion)),
            Reason::Format(format) => format!("{value} does not have the format \"{}\"", format.name()),
            Reason::Missing(name) => format!("{} is a required property", quoted(name)),
            Reason::Matches(Keyword::Not) => format!("{value} matches the subschema of \"not\""),
            Reason::Matches(Keyword::Contains) => "too few or too many items match \"contains\"".to_owned(),
            Reason::Matches(Keyword::OneOf) => {
                format!("{value} does not match exactly one branch of \"oneOf\"")
            }
            Reason::Matches(keyword) => {
                format!("{value} does not match any branch of \"{}\"", keyword.name())
            }
            Reason::Repeated => format!("{value} does not match the schema"),
        };
        let pointer = self.value.pointer(budget)?;
        Ok(format!("at {}: {sentence}", if pointer.is_empty() { "the root" } else { &pointer }))
    }
}

fn violation(assertion: &Assertion) -> String {
    match assertion {
        Assertion::Values(values) => {
            let listed: Vec<_> = values.texts.iter().take(20).map(|it| shortened(it, 40)).collect();
            let more = if values.texts.len() > listed.len() { ", …" } else { "" };
            format!("is not one of [{}]", shortened(&(listed.join(", ") + more), 100))
        }
        Assertion::Pattern(expression) => {
            format!("does not match the pattern '{}'", shortened(&expression.text, 100))
        }
        Assertion::UniqueItems => "has equal items".to_owned(),
        _ => format!("does not satisfy \"{}\": {}", assertion.keyword(), shortened(assertion.argument(), 40)),
    }
}
