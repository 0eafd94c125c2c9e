//! The keywords that have no subschemas. Their numbers and values are in canonical spelling.

use std::cmp::Ordering;
use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};
use ottla_patterns::Pattern;

use super::charge::{self, heap_bytes};
use super::type_set::Types;

/// Texts that are sorted and distinct.
pub type Texts = Box<[Box<str>]>;

/// A valid keyword without subschemas, other than `type` and `format`.
#[derive(Debug, PartialEq)]
pub enum Assertion {
    /// `enum` and `const` together.
    Values(Values),
    Bound(&'static Bound, Box<str>),
    MultipleOf(Box<str>),
    Pattern(Arc<Expression>),
    UniqueItems,
    MinContains(usize),
    MaxContains(usize),
    Required(Texts),
    /// `dependentRequired`, sorted by name.
    Dependencies(Box<[(Box<str>, Texts)]>),
    /// A `$ref` of a stored schema that has no target.
    Unresolved(Box<str>),
}

/// The only values that a subschema allows.
#[derive(Debug, PartialEq)]
pub struct Values {
    pub texts: Texts,
    /// The types that occur among them.
    pub types: Types,
    /// `const` or `enum`.
    pub keyword: &'static str,
}

/// A keyword that bounds a number, a length or a count.
#[derive(Debug, PartialEq)]
pub struct Bound {
    pub keyword: &'static str,
    /// The types of the values that it constrains.
    pub of: Types,
    /// The order of an allowed quantity and the limit.
    pub side: Ordering,
    /// Whether the limit itself is not allowed.
    pub is_exclusive: bool,
}

/// A regular expression. All its uses in a schema share it.
#[derive(Debug)]
pub struct Expression {
    pub text: Box<str>,
    /// `None` if the expression of a stored schema is invalid or too large.
    pub compiled: Option<Pattern>,
}

static BOUNDS: [Bound; 10] = {
    const fn bound(keyword: &'static str, of: Types, side: Ordering, is_exclusive: bool) -> Bound {
        Bound { keyword, of, side, is_exclusive }
    }
    [
        bound("maxLength", Types::STRING, Ordering::Less, false),
        bound("minLength", Types::STRING, Ordering::Greater, false),
        bound("maximum", Types::NUMBER, Ordering::Less, false),
        bound("minimum", Types::NUMBER, Ordering::Greater, false),
        bound("exclusiveMaximum", Types::NUMBER, Ordering::Less, true),
        bound("exclusiveMinimum", Types::NUMBER, Ordering::Greater, true),
        bound("maxItems", Types::ARRAY, Ordering::Less, false),
        bound("minItems", Types::ARRAY, Ordering::Greater, false),
        bound("maxProperties", Types::OBJECT, Ordering::Less, false),
        bound("minProperties", Types::OBJECT, Ordering::Greater, false),
    ]
};

impl Assertion {
    /// Returns the keyword as draft 2020-12 writes it.
    pub fn keyword(&self) -> &'static str {
        match self {
            Self::Values(values) => values.keyword,
            Self::Bound(bound, _) => bound.keyword,
            Self::MultipleOf(_) => "multipleOf",
            Self::Pattern(_) => "pattern",
            Self::UniqueItems => "uniqueItems",
            Self::MinContains(_) => "minContains",
            Self::MaxContains(_) => "maxContains",
            Self::Required(_) => "required",
            Self::Dependencies(_) => "dependentRequired",
            Self::Unresolved(_) => "$ref",
        }
    }

    /// Returns the types of the values that it constrains.
    #[inline]
    pub fn constrains(&self) -> Types {
        match self {
            Self::Values(_) | Self::Unresolved(_) => Types::ALL,
            Self::Bound(bound, _) => bound.of,
            Self::MultipleOf(_) => Types::NUMBER,
            Self::Pattern(_) => Types::STRING,
            Self::UniqueItems | Self::MinContains(_) | Self::MaxContains(_) => Types::ARRAY,
            Self::Required(_) | Self::Dependencies(_) => Types::OBJECT,
        }
    }

    /// Returns the value of the keyword for a message. It is empty for a list.
    pub fn argument(&self) -> &str {
        match self {
            Self::Bound(_, text) | Self::MultipleOf(text) | Self::Unresolved(text) => text,
            Self::Pattern(expression) => &expression.text,
            Self::UniqueItems => "true",
            _ => "",
        }
    }

    /// Returns the memory that it owns. A regular expression counts with its text.
    pub fn bytes(&self) -> usize {
        let of_texts =
            |texts: &Texts| heap_bytes(&**texts) + texts.iter().map(|it| heap_bytes(&**it)).sum::<usize>();
        match self {
            Self::Values(Values { texts, .. }) | Self::Required(texts) => of_texts(texts),
            Self::Dependencies(all) => {
                heap_bytes(&**all) + all.iter().map(|it| heap_bytes(&*it.0) + of_texts(&it.1)).sum::<usize>()
            }
            _ => heap_bytes(self.argument()),
        }
    }
}

impl Bound {
    /// Returns the bound that a keyword names.
    pub fn named(keyword: &str) -> Option<&'static Self> {
        BOUNDS.iter().find(|it| it.keyword == keyword)
    }

    /// Returns whether a quantity that has this order to the limit is allowed.
    pub fn allows(&self, order: Ordering) -> bool {
        order == self.side || (order.is_eq() && !self.is_exclusive)
    }
}

impl Expression {
    /// Returns whether the expression matches a part of `text`, or `None` if it is not compiled.
    pub fn is_found_in(&self, text: &str, budget: &Budget) -> Result<Option<bool>, OverBudget> {
        budget.spend(2)?;
        self.compiled.as_ref().map(|it| it.is_found_in(text, budget)).transpose()
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// Returns whether sorted texts include `text`.
pub fn contains(texts: &[Box<str>], text: &[u8], budget: &Budget) -> Result<bool, OverBudget> {
    charge::search(texts.len(), text.len(), budget)?;
    Ok(texts.binary_search_by(|it| it.as_bytes().cmp(text)).is_ok())
}
