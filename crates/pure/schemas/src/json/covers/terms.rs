//! Expands a claim about a subschema into a formula over simple facts, for a value of one type.

use std::rc::Rc;

use crate::json::assertion::Assertion;
use crate::json::graph::{ANYTHING, Edge, Id, Keyword, Node};
use crate::json::type_set::Types;

/// The most branches of a `oneOf` that are expanded to exclude each other, which takes their square.
const EXCLUSIVE_BRANCHES_MAX: usize = 16;

/// One of the two graphs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Reader,
    Writer,
}

/// The statement that a subschema accepts a value, or that it rejects it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub side: Side,
    pub id: Id,
    pub holds: bool,
}

/// A statement about a value that is not expanded further.
#[derive(Clone, Copy)]
pub enum Fact<'a> {
    /// The value satisfies an assertion other than `required` and `dependentRequired`.
    Assertion(&'a Assertion),
    /// The object has this property.
    Has(&'a str),
    /// All members or items satisfy what the node applies to them. This is never false.
    Children(Side, &'a Node),
    /// A member or item fails the node's edge that has this position among those of its keyword. This is never false.
    Violation(Side, &'a Node, &'a Edge, usize),
    /// At least this many items satisfy a claim.
    Contains(Claim, usize),
    /// Something that the search does not understand. It contradicts nothing.
    Unknown,
}

/// A formula, in which only claims and facts are negated.
#[derive(Clone)]
pub enum Term<'a> {
    Claim(Claim),
    Fact(Fact<'a>, bool),
    All(Rc<[Self]>),
    Any(Rc<[Self]>),
}

/// Returns about the number of terms that [`expand`] builds.
pub fn count(node: &Node, of: Types) -> usize {
    if !node.types.overlaps(of) {
        return 1;
    }
    let names = node.assertions.iter().filter(|_| of == Types::OBJECT).map(|it| match it {
        Assertion::Required(names) => names.len(),
        Assertion::Dependencies(all) => all.iter().map(|it| 4 + it.1.len()).sum(),
        _ => 0,
    });
    let pairs = node.all(Keyword::OneOf).len().min(EXCLUSIVE_BRANCHES_MAX).pow(2);
    let edges = node.edges.len() + 2 * node.all(Keyword::DependentSchemas).len();
    3 + node.assertions.len() + names.sum::<usize>() + edges + pairs
}

/// Returns a formula that is true for each value of the type `of` for which the claim about `node` is.
pub fn expand(node: &Node, claim: Claim, of: Types) -> Term<'_> {
    let build = Builder { side: claim.side, holds: claim.holds };
    if !node.types.overlaps(of) {
        return build.any([]);
    }
    let assertions = node.assertions.iter().filter(|it| it.constrains().overlaps(of));
    let mut terms: Vec<_> = assertions.map(|it| build.assertion(it, of)).collect();
    for edges in node.edges.chunk_by(|a, b| a.keyword == b.keyword) {
        terms.extend(build.keyword(node, edges, of));
    }
    if claim.holds && (Types::OBJECT | Types::ARRAY).includes(of) {
        terms.push(Term::Fact(Fact::Children(claim.side, node), true));
    }
    build.all(terms)
}

/// Builds the terms that describe a subschema, or their negations if its claim does not hold.
#[derive(Clone, Copy)]
struct Builder {
    side: Side,
    holds: bool,
}

impl Builder {
    fn all<'a>(self, terms: impl IntoIterator<Item = Term<'a>>) -> Term<'a> {
        combine(terms, self.holds)
    }

    fn any<'a>(self, terms: impl IntoIterator<Item = Term<'a>>) -> Term<'a> {
        combine(terms, !self.holds)
    }

    fn schema<'a>(self, id: Id, accepts: bool) -> Term<'a> {
        Term::Claim(Claim { side: self.side, id, holds: accepts == self.holds })
    }

    fn fact(self, fact: Fact<'_>, is_true: bool) -> Term<'_> {
        Term::Fact(fact, is_true == self.holds)
    }

    fn has_all(self, names: &[Box<str>]) -> Term<'_> {
        self.all(names.iter().map(|it| self.fact(Fact::Has(it), true)))
    }

    fn assertion(self, assertion: &Assertion, of: Types) -> Term<'_> {
        match assertion {
            Assertion::Values(values) if !values.types.overlaps(of) => self.any([]),
            Assertion::Required(names) => self.has_all(names),
            Assertion::Dependencies(all) => self.all(
                all.iter().map(|it| self.any([self.fact(Fact::Has(&it.0), false), self.has_all(&it.1)])),
            ),
            Assertion::MinContains(_) | Assertion::MaxContains(_) => self.all([]),
            Assertion::Unresolved(_) => self.fact(Fact::Unknown, true),
            _ => self.fact(Fact::Assertion(assertion), true),
        }
    }

    /// Returns the term for the edges of one keyword, if it constrains the type.
    fn keyword<'a>(self, node: &'a Node, edges: &'a [Edge], of: Types) -> Option<Term<'a>> {
        let (first, each) = (edges[0].to, edges.iter().map(|it| self.schema(it.to, true)));
        Some(match (edges[0].keyword, of) {
            (Keyword::AllOf, _) => self.all(each),
            (Keyword::AnyOf, _) => self.any(each),
            (Keyword::OneOf, _) if edges.len() > EXCLUSIVE_BRANCHES_MAX => {
                self.all([self.any(each), self.fact(Fact::Unknown, true)])
            }
            (Keyword::OneOf, _) => self.any((0..edges.len()).map(|only| {
                self.all(edges.iter().enumerate().map(|(index, it)| self.schema(it.to, index == only)))
            })),
            (Keyword::Not, _) => self.schema(first, false),
            (Keyword::If, _) => {
                self.any([(true, Keyword::Then), (false, Keyword::Else)].map(|(is_met, branch)| {
                    self.all([
                        self.schema(first, is_met),
                        self.schema(node.one(branch).unwrap_or(ANYTHING), true),
                    ])
                }))
            }
            (Keyword::DependentSchemas, Types::OBJECT) => self.all(
                edges
                    .iter()
                    .map(|it| self.any([self.fact(Fact::Has(&it.name), false), self.schema(it.to, true)])),
            ),
            (Keyword::Contains, Types::ARRAY) => {
                let (min, max) = node.contained_range();
                let at_least =
                    |count| Fact::Contains(Claim { side: self.side, id: first, holds: true }, count);
                let lower = (min > 0).then(|| self.fact(at_least(min), true));
                self.all(lower.into_iter().chain(max.checked_add(1).map(|it| self.fact(at_least(it), false))))
            }
            (Keyword::UnevaluatedProperties, Types::OBJECT) if first != ANYTHING => {
                let known = self.schema(if self.holds { node.implied } else { node.sufficient }, true);
                let rest = (node.implied != node.sufficient).then_some(Term::Fact(Fact::Unknown, true));
                combine([known].into_iter().chain(rest), true)
            }
            (Keyword::UnevaluatedItems, Types::ARRAY) => {
                (first != ANYTHING).then(|| self.fact(Fact::Unknown, true))?
            }
            (
                Keyword::Properties
                | Keyword::PatternProperties
                | Keyword::AdditionalProperties
                | Keyword::PropertyNames,
                Types::OBJECT,
            )
            | (Keyword::PrefixItems | Keyword::Items, Types::ARRAY)
                if !self.holds =>
            {
                let violation =
                    |(position, edge)| Term::Fact(Fact::Violation(self.side, node, edge, position), true);
                self.all(edges.iter().enumerate().map(violation))
            }
            _ => return None,
        })
    }
}

/// Returns the conjunction or the disjunction of terms, without the constants among them.
fn combine<'a>(terms: impl IntoIterator<Item = Term<'a>>, is_conjunction: bool) -> Term<'a> {
    let mut kept = Vec::new();
    for term in terms {
        match &term {
            Term::All(parts) | Term::Any(parts) if parts.is_empty() => {
                if matches!(term, Term::All(_)) != is_conjunction {
                    return term;
                }
            }
            _ => kept.push(term),
        }
    }
    match kept.len() {
        1 => kept.remove(0),
        _ if is_conjunction => Term::All(kept.into()),
        _ => Term::Any(kept.into()),
    }
}
