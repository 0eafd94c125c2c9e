//! A schema and its imports as numbered subschemas, in the keywords of draft 2020-12 and without annotations.
//!
//! An *in-place* keyword, such as `allOf` or `$ref`, applies a subschema to the same value. The others apply it to a
//! member or an item. In-place edges form no cycle, and `chains` has bounded their length.

use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};

use super::assertion::{Assertion, Expression, Values};
use super::charge::heap_bytes;
use super::formats::StringFormat;
use super::type_set::Types;

/// The index of a subschema in its graph.
pub type Id = usize;

/// The subschema that accepts everything.
pub const ANYTHING: Id = 0;
/// The subschema that accepts nothing.
pub const NOTHING: Id = 1;
/// The memory of about one keyword, name or value of a subschema.
pub const BYTES_PER_UNIT: usize = 48;

/// The subschemas that a schema uses, of its own and of its imports.
#[derive(Debug)]
pub struct Graph {
    pub nodes: Vec<Node>,
    pub root: Id,
    /// The reason why a stored schema can be compared, but cannot validate: a `$ref` or a pattern that does not work.
    pub defect: Option<String>,
    /// The memory that it holds.
    pub bytes: usize,
}

/// One subschema.
#[derive(Debug)]
pub struct Node {
    pub types: Types,
    /// Sorted by keyword. A keyword occurs once, except for a reference without a target.
    pub assertions: Box<[Assertion]>,
    /// Sorted by keyword and name. Those of a list are in its order.
    pub edges: Box<[Edge]>,
    /// A bit for each keyword of the edges.
    keywords: u32,
    /// A `format` that validation checks. A comparison ignores it, as Confluent's does.
    pub format: Option<StringFormat>,
    /// Whether it has a `default`, or references a subschema that has one.
    pub has_default: bool,
    /// Whether several edges lead here.
    pub is_shared: bool,
    /// The result of [`Graph::target`].
    pub target: Id,
    /// A subschema that accepts at least the values that its `unevaluatedProperties` does.
    pub implied: Id,
    /// A subschema that accepts at most those values, provided that its other keywords accept them.
    pub sufficient: Id,
    /// The memory of its assertions and edges.
    pub bytes: usize,
}

/// A keyword that has subschemas. The in-place ones come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keyword {
    AllOf,
    AnyOf,
    OneOf,
    Not,
    If,
    Then,
    Else,
    DependentSchemas,
    Properties,
    PatternProperties,
    AdditionalProperties,
    PropertyNames,
    PrefixItems,
    Items,
    Contains,
    UnevaluatedItems,
    UnevaluatedProperties,
}

/// The use of a subschema by a keyword.
#[derive(Debug)]
pub struct Edge {
    pub keyword: Keyword,
    /// The key under `properties`, `patternProperties` or `dependentSchemas`, or empty.
    pub name: Box<str>,
    /// The compiled name under `patternProperties`.
    pub pattern: Option<Arc<Expression>>,
    /// Whether this edge of `allOf` stands for a `$ref`.
    pub is_ref: bool,
    pub to: Id,
}

impl Graph {
    /// Follows subschemas that are only a `$ref`, apart from a `format`. Returns [`ANYTHING`] for one without keywords.
    pub fn target(&self, id: Id) -> Id {
        self.nodes[id].target
    }
}

impl Keyword {
    /// Returns the keyword as draft 2020-12 writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::AllOf => "allOf",
            Self::AnyOf => "anyOf",
            Self::OneOf => "oneOf",
            Self::Not => "not",
            Self::If => "if",
            Self::Then => "then",
            Self::Else => "else",
            Self::DependentSchemas => "dependentSchemas",
            Self::Properties => "properties",
            Self::PatternProperties => "patternProperties",
            Self::AdditionalProperties => "additionalProperties",
            Self::PropertyNames => "propertyNames",
            Self::PrefixItems => "prefixItems",
            Self::Items => "items",
            Self::Contains => "contains",
            Self::UnevaluatedItems => "unevaluatedItems",
            Self::UnevaluatedProperties => "unevaluatedProperties",
        }
    }
}

impl Edge {
    /// Returns whether the subschema applies to the same value as its parent.
    #[inline]
    pub fn is_in_place(&self) -> bool {
        self.keyword <= Keyword::DependentSchemas
    }

    /// Returns whether the pattern matches the name of a property, or `None` if it is not compiled.
    pub fn matches(&self, name: &str, budget: &Budget) -> Result<Option<bool>, OverBudget> {
        self.pattern.as_ref().map_or(Ok(None), |it| it.is_found_in(name, budget))
    }
}

impl Node {
    /// Returns a subschema with these sorted keywords.
    pub fn new(types: Types, assertions: Box<[Assertion]>, edges: Box<[Edge]>) -> Self {
        let parts =
            assertions.iter().map(Assertion::bytes).chain(edges.iter().map(|it| heap_bytes(&*it.name)));
        Self {
            types,
            keywords: edges.iter().fold(0, |all, it| all | 1 << it.keyword as u32),
            format: None,
            has_default: false,
            is_shared: false,
            target: ANYTHING,
            implied: ANYTHING,
            sufficient: NOTHING,
            bytes: heap_bytes(&*assertions) + heap_bytes(&*edges) + parts.sum::<usize>(),
            assertions,
            edges,
        }
    }

    /// Returns roughly the number of its keywords, names and values. A long text counts as several.
    pub fn size(&self) -> u64 {
        1 + (self.bytes / BYTES_PER_UNIT) as u64
    }

    /// Returns whether it has an edge of a keyword.
    #[inline]
    pub fn has(&self, keyword: Keyword) -> bool {
        self.keywords & 1 << keyword as u32 != 0
    }

    /// Returns the edges of a keyword.
    #[inline]
    pub fn all(&self, keyword: Keyword) -> &[Edge] {
        if !self.has(keyword) {
            return &[];
        } else if self.keywords.is_power_of_two() {
            return &self.edges;
        }
        let rest = &self.edges[self.edges.partition_point(|it| it.keyword < keyword)..];
        &rest[..rest.partition_point(|it| it.keyword == keyword)]
    }

    /// Returns the subschema of a keyword that has one.
    #[inline]
    pub fn one(&self, keyword: Keyword) -> Option<Id> {
        self.all(keyword).first().map(|it| it.to)
    }

    /// Returns the subschema that `properties`, `patternProperties` or `dependentSchemas` has for a name.
    pub fn named(&self, keyword: Keyword, name: &str) -> Option<Id> {
        find(self.all(keyword), name)
    }

    /// Returns the names under `properties`, `patternProperties` or `dependentSchemas`.
    pub fn names(&self, keyword: Keyword) -> impl Iterator<Item = &str> {
        self.all(keyword).iter().map(|it| &*it.name)
    }

    /// Returns the subschema for the item at an index, if there is one.
    pub fn item(&self, index: usize) -> Option<Id> {
        self.all(Keyword::PrefixItems).get(index).map(|it| it.to).or_else(|| self.one(Keyword::Items))
    }

    /// Returns the assertion of a keyword.
    pub fn assertion(&self, keyword: &str) -> Option<&Assertion> {
        self.assertions.iter().find(|it| it.keyword() == keyword)
    }

    /// Returns the names under `required`.
    pub fn required(&self) -> &[Box<str>] {
        match self.assertion("required") {
            Some(Assertion::Required(names)) => names,
            _ => &[],
        }
    }

    /// Returns the values that `enum` and `const` allow.
    pub fn values(&self) -> Option<&Values> {
        self.assertions
            .iter()
            .find_map(|it| if let Assertion::Values(values) = it { Some(values) } else { None })
    }

    /// Returns the fewest and the most items that may match `contains`.
    pub fn contained_range(&self) -> (usize, usize) {
        self.assertions.iter().fold((1, usize::MAX), |(min, max), it| match it {
            Assertion::MinContains(count) => (*count, max),
            Assertion::MaxContains(count) => (min, *count),
            _ => (min, max),
        })
    }

    /// Returns whether it has a keyword that depends on what its in-place subschemas have evaluated.
    #[inline]
    pub fn has_unevaluated(&self) -> bool {
        self.has(Keyword::UnevaluatedItems) || self.has(Keyword::UnevaluatedProperties)
    }

    /// Returns whether only its edges constrain a value, apart from a `format`.
    pub fn asserts_nothing(&self) -> bool {
        self.types == Types::ALL && self.assertions.is_empty()
    }
}

/// Returns the subschema for a name among the edges of one keyword.
#[inline]
pub fn find(edges: &[Edge], name: &str) -> Option<Id> {
    edges.binary_search_by(|it| (*it.name).cmp(name)).ok().map(|index| edges[index].to)
}
