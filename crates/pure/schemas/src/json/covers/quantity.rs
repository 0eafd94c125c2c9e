//! Finds contradictions in the facts about a number, or about the size of a string, an array or an object.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::terms::Fact;
use super::{Branch, Refuted, Search, Stop};
use crate::json::assertion::Assertion;
use crate::json::graph::{Keyword, NOTHING};
use crate::json::number::Number;
use crate::json::type_set::Types;

/// The most integers of a range that are tried one by one.
const FEW_MAX: i128 = 256;

/// Inclusive bounds of an integer or a size. They may be wider than the facts.
#[derive(Clone, Copy)]
pub struct Range {
    pub min: i128,
    pub max: i128,
}

/// A limit, and whether it is exclusive.
type Limit<'a> = Option<(Number<'a>, bool)>;

/// Returns all values of a type in a range as JSON, if they are few.
pub fn few_values(of: Types, Range { min, max }: Range) -> Option<Vec<Box<str>>> {
    let texts: &[&str] = match of {
        Types::NULL => &["null"],
        Types::BOOLEAN => &["true", "false"],
        Types::STRING if max == 0 => &["\"\""],
        Types::ARRAY if max == 0 => &["[]"],
        Types::OBJECT if max == 0 => &["{}"],
        Types::INTEGER if max.saturating_sub(min) < FEW_MAX => {
            return Some((min..=max).map(|it| it.to_string().into()).collect());
        }
        _ => return None,
    };
    Some(texts.iter().map(|it| Box::from(*it)).collect())
}

impl<'a> Search<'a, '_> {
    /// Returns the range of the value or of its size, or `None` if the facts leave none.
    pub(super) fn range(&self, branch: &Branch<'a>) -> Result<Option<Range>, Stop> {
        let (lower, upper) = (self.limit(branch, Ordering::Greater)?, self.limit(branch, Ordering::Less)?);
        if let (Some(lower), Some(upper)) = (lower, upper) {
            let is_excluded = lower.1 || upper.1 || (branch.of == Types::FRACTION && lower.0.is_integer());
            if lower
                .0
                .compare(upper.0)
                .then(if is_excluded { Ordering::Greater } else { Ordering::Less })
                .is_gt()
            {
                return Ok(None);
            }
        }
        let mut range =
            Range { min: if Types::NUMBER.includes(branch.of) { i128::MIN } else { 0 }, max: i128::MAX };
        if branch.of != Types::FRACTION {
            let min =
                lower.and_then(|(it, is_open)| Some(it.floor()? + i128::from(is_open || !it.is_integer())));
            let max =
                upper.and_then(|(it, is_open)| Some(it.floor()? - i128::from(is_open && it.is_integer())));
            range = Range { min: min.unwrap_or(range.min), max: max.unwrap_or(range.max) };
        }
        self.narrow_by_children(&branch.facts, branch.of, &mut range)?;
        Ok((range.min <= range.max).then_some(range))
    }

    /// Returns the tightest limit that has the quantity on this side of it.
    fn limit(&self, branch: &Branch<'a>, side: Ordering) -> Result<Limit<'a>, Stop> {
        let mut tightest: Limit<'a> = None;
        for &(fact, is_true) in &branch.facts {
            if let Fact::Assertion(Assertion::Bound(bound, text)) = fact
                && (bound.side == side) == is_true
            {
                let (limit, is_exclusive) = (Number::read(text, self.budget)?, bound.is_exclusive == is_true);
                let order = tightest.map_or(side, |it| limit.compare(it.0));
                if order == side || (order.is_eq() && is_exclusive) {
                    tightest = Some((limit, is_exclusive));
                }
            }
        }
        Ok(tightest)
    }

    fn narrow_by_children(
        &self,
        facts: &[(Fact<'a>, bool)],
        of: Types,
        range: &mut Range,
    ) -> Result<(), Stop> {
        let mut names = BTreeSet::new();
        for &fact in facts {
            let min = match fact {
                (Fact::Has(name), true) => {
                    self.spend(4 + name.len() / 32)?;
                    names.insert(name);
                    names.len()
                }
                (Fact::Assertion(Assertion::UniqueItems), false) => 2,
                (Fact::Contains(_, count), true) => count,
                (Fact::Violation(_, node, edge, position), _) => match edge.keyword {
                    Keyword::PrefixItems => position + 1,
                    Keyword::Items => node.all(Keyword::PrefixItems).len() + 1,
                    _ => 1,
                },
                (Fact::Children(side, node), _) => {
                    let (declared, others) = match of {
                        Types::ARRAY => (Keyword::PrefixItems, Keyword::Items),
                        _ if node.has(Keyword::PatternProperties) => continue,
                        _ => (Keyword::Properties, Keyword::AdditionalProperties),
                    };
                    if node.one(others).is_some_and(|it| self.graph(side).target(it) == NOTHING) {
                        range.max = range.max.min(node.all(declared).len() as i128);
                    }
                    continue;
                }
                _ => continue,
            };
            range.min = range.min.max(min as i128);
        }
        Ok(())
    }

    /// Returns whether a number must and must not be a multiple of something.
    pub(super) fn refutes_multiples(&self, branch: &Branch<'a>) -> Refuted {
        let divisors = |wanted| {
            let of_facts = branch.facts.iter().filter_map(move |it| match it {
                (Fact::Assertion(Assertion::MultipleOf(text)), is_true) if *is_true == wanted => {
                    Some(&**text)
                }
                _ => None,
            });
            of_facts
                .chain((branch.of == if wanted { Types::INTEGER } else { Types::FRACTION }).then_some("1"))
        };
        for met in divisors(true) {
            self.spend(branch.facts.len() / 4)?;
            for failed in divisors(false) {
                self.spend(2)?;
                if Number::read(met, self.budget)?
                    .is_multiple_of(Number::read(failed, self.budget)?, self.budget)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
