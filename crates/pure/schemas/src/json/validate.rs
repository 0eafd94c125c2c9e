//! Applies the subschemas of a graph to a value, and charges each keyword as it is evaluated.
//!
//! Many paths can lead to one subschema for one value. A validation that takes long therefore starts to cache results.

use ottla_budget::{Budget, OverBudget};

use super::assertion::{self, Assertion};
use super::charge::{self, Lease};
use super::graph::{self, ANYTHING, Edge, Graph, Id, Keyword, Node};
use super::mismatch::{Mismatch, Reason};
use super::number::Number;
use super::print::{Printer, Style};
use super::tree::{Kind, Value};
use super::type_set::Types;

/// The entries of the cache, and the visits of shared subschemas before it is created.
const CACHE_ENTRIES: usize = 1 << 12;
/// Stands for all positions in [`Validator::evaluated`].
const EVERY_CHILD: u32 = u32::MAX;

/// Whether the `format` keywords count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Formats {
    Checked,
    Ignored,
}

/// Returns the reason why a subschema rejects a value, if it does. The graph must have no defect.
///
/// Fails with [`OverBudget::Depth`] inside more than `depth_max` subschemas.
pub fn validate<'a>(
    (graph, id): (&'a Graph, Id),
    value: Value<'a>,
    formats: Formats,
    depth_max: usize,
    budget: &'a Budget,
) -> Result<Option<Mismatch<'a>>, OverBudget> {
    let _temporary = budget.scope();
    let mut validator = Validator {
        graph,
        formats,
        budget,
        depth_left: depth_max,
        level: 0,
        mismatch: Mismatch { value, level: 0, reason: Reason::Repeated },
        evaluated: Vec::new(),
        printer: Printer::new(Style::Canonical, budget),
        shared_visits: 0,
        cache: Vec::new(),
    };
    Ok((!validator.accepts(id, value, Track::No)?).then_some(validator.mismatch))
}

/// Whether an `unevaluated` keyword needs to know which children of the value a subschema evaluates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Track {
    Yes,
    No,
}

struct Validator<'a> {
    graph: &'a Graph,
    formats: Formats,
    budget: &'a Budget,
    depth_left: usize,
    /// The number of containers around the current value.
    level: usize,
    /// The reason for the latest rejection.
    mismatch: Mismatch<'a>,
    /// The positions of the children that tracked subschemas have evaluated. One that fails removes its own.
    evaluated: Vec<u32>,
    printer: Printer<'a>,
    shared_visits: usize,
    /// A subschema, a value and the result in each entry. A new entry replaces the one that has the same hash.
    cache: Vec<u64>,
}

/// Whether a value is accepted.
type Verdict = Result<bool, OverBudget>;

impl<'a> Validator<'a> {
    fn reject(&mut self, value: Value<'a>, reason: Reason<'a>) -> Verdict {
        self.mismatch = Mismatch { value, level: self.level, reason };
        Ok(false)
    }

    fn accepts(&mut self, id: Id, value: Value<'a>, track: Track) -> Verdict {
        self.budget.spend(2)?;
        if id == ANYTHING {
            return Ok(true);
        }
        let node = &self.graph.nodes[id];
        if !self.passes_own_keywords(node, value)? {
            return Ok(false);
        } else if node.edges.is_empty() {
            return Ok(true);
        }
        let key = (id as u64) << 33 | (value.index() as u64) << 1;
        let entry = if node.is_shared { self.cache_entry(key)? } else { None };
        match entry.map(|it| self.cache[it] ^ key) {
            Some(0) => return self.reject(value, Reason::Repeated),
            Some(1) if track == Track::No => return Ok(true),
            _ => {}
        }
        self.depth_left = self.depth_left.checked_sub(1).ok_or(OverBudget::Depth)?;
        let first_evaluated = self.evaluated.len();
        let inner = if node.has_unevaluated() { Track::Yes } else { track };
        let is_accepted = self.passes_children(node, value, inner)?
            && self.passes_in_place(node, value, inner)?
            && (!node.has_unevaluated() || self.passes_unevaluated(node, value, first_evaluated)?);
        if !is_accepted || track == Track::No {
            self.evaluated.truncate(first_evaluated);
        }
        self.depth_left += 1;
        if let Some(entry) = entry {
            self.cache[entry] = key | u64::from(is_accepted);
        }
        Ok(is_accepted)
    }

    fn cache_entry(&mut self, key: u64) -> Result<Option<usize>, OverBudget> {
        self.shared_visits += 1;
        if self.shared_visits == CACHE_ENTRIES {
            charge::reserve(&mut self.cache, CACHE_ENTRIES, self.budget)?;
            self.cache.resize(CACHE_ENTRIES, 0);
        }
        let hash = key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - CACHE_ENTRIES.ilog2());
        Ok((!self.cache.is_empty()).then_some(hash as usize))
    }

    fn accepts_child(&mut self, id: Id, child: Value<'a>) -> Verdict {
        self.level += 1;
        let verdict = self.accepts(id, child, Track::No);
        self.level -= 1;
        verdict
    }

    fn mark(&mut self, position: u32, track: Track) -> Result<(), OverBudget> {
        if track == Track::Yes { charge::push(&mut self.evaluated, position, self.budget) } else { Ok(()) }
    }

    fn passes_own_keywords(&mut self, node: &'a Node, value: Value<'a>) -> Verdict {
        if node.asserts_nothing() && node.format.is_none() {
            return Ok(true);
        }
        let actual = Types::of(value, self.budget)?;
        if !node.types.overlaps(actual) {
            return self.reject(value, Reason::Type(node.types));
        }
        for assertion in &node.assertions {
            self.budget.spend(1)?;
            if assertion.constrains().overlaps(actual)
                && let Some(reason) = self.violation(assertion, value, actual)?
            {
                return self.reject(value, reason);
            }
        }
        if let (Some(format), Types::STRING, Formats::Checked) = (node.format, actual, self.formats)
            && !format.accepts(value.text(), self.budget)?
        {
            return self.reject(value, Reason::Format(format));
        }
        Ok(true)
    }

    /// Evaluates an assertion that constrains the type of the value.
    fn violation(
        &mut self,
        assertion: &'a Assertion,
        value: Value<'a>,
        actual: Types,
    ) -> Result<Option<Reason<'a>>, OverBudget> {
        let budget = self.budget;
        let number = |text| Number::read(text, budget);
        let holds = match assertion {
            Assertion::Values(values) if !values.types.overlaps(actual) => false,
            Assertion::Values(values) => {
                self.printer.out.clear();
                self.printer.value(value)?;
                assertion::contains(&values.texts, &self.printer.out, budget)?
            }
            Assertion::Bound(bound, limit) => bound.allows(match value.kind() {
                Kind::Number => number(value.text())?.compare(number(limit)?),
                Kind::String => {
                    budget.scan(value.text().len())?;
                    value.text().chars().count().cmp(&number(limit)?.to_count())
                }
                _ => value.count().cmp(&number(limit)?.to_count()),
            }),
            Assertion::MultipleOf(divisor) => {
                number(value.text())?.is_multiple_of(number(divisor)?, budget)?
            }
            Assertion::Pattern(expression) => expression.is_found_in(value.text(), budget)? == Some(true),
            Assertion::UniqueItems => value.count() < 2 || self.has_unique_items(value)?,
            Assertion::Required(names) => return self.first_missing(value, names),
            Assertion::Dependencies(all) => {
                for (name, needed) in all {
                    if self.position(value, name)?.is_some()
                        && let Some(reason) = self.first_missing(value, needed)?
                    {
                        return Ok(Some(reason));
                    }
                }
                true
            }
            Assertion::MinContains(_) | Assertion::MaxContains(_) => true,
            Assertion::Unresolved(_) => false,
        };
        Ok((!holds).then_some(Reason::Assertion(assertion)))
    }

    fn position(&self, object: Value<'a>, name: &str) -> Result<Option<usize>, OverBudget> {
        charge::search(object.count(), name.len(), self.budget).map(|()| object.position(name))
    }

    fn first_missing(
        &self,
        object: Value<'a>,
        names: &'a [Box<str>],
    ) -> Result<Option<Reason<'a>>, OverBudget> {
        for name in names {
            if self.position(object, name)?.is_none() {
                return Ok(Some(Reason::Missing(name)));
            }
        }
        Ok(None)
    }

    /// Sorts the canonical texts of the items. Unlike hashing, that has no worst case for a payload to choose.
    fn has_unique_items(&mut self, array: Value<'a>) -> Verdict {
        let _memory = Lease::new(array.count() * size_of::<(usize, usize)>(), self.budget)?;
        let mut ranges = Vec::with_capacity(array.count());
        self.printer.out.clear();
        for item in array.items() {
            let start = self.printer.out.len();
            self.printer.value(item)?;
            ranges.push((start, self.printer.out.len()));
        }
        let text = |&(start, end): &(usize, usize)| &self.printer.out[start..end];
        charge::sort(ranges.len(), self.printer.out.len(), self.budget)?;
        ranges.sort_unstable_by(|a, b| text(a).cmp(text(b)));
        Ok(ranges.windows(2).all(|pair| text(&pair[0]) != text(&pair[1])))
    }

    fn passes_children(&mut self, node: &'a Node, value: Value<'a>, track: Track) -> Verdict {
        match value.kind() {
            _ if node.edges.last().is_none_or(Edge::is_in_place) => Ok(true),
            Kind::Object => self.passes_members(node, value, track),
            Kind::Array => {
                Ok(self.passes_items(node, value, track)? && self.passes_contains(node, value, track)?)
            }
            _ => Ok(true),
        }
    }

    fn passes_members(&mut self, node: &'a Node, object: Value<'a>, track: Track) -> Verdict {
        self.budget.spend(2)?;
        let (declared, patterns) = (node.all(Keyword::Properties), node.all(Keyword::PatternProperties));
        let (others, names) = (node.one(Keyword::AdditionalProperties), node.one(Keyword::PropertyNames));
        if declared.len() < object.count() && patterns.is_empty() && others.or(names).is_none() {
            return self.passes_declared(declared, object, track);
        }
        for position in 0..object.count() {
            let (name, member) = object.member(position);
            charge::search(declared.len(), name.text().len(), self.budget)?;
            let own = graph::find(declared, name.text());
            let mut is_matched = own.is_some();
            for edge in patterns {
                if edge.matches(name.text(), self.budget)? == Some(true) {
                    is_matched = true;
                    if !self.accepts_child(edge.to, member)? {
                        return Ok(false);
                    }
                }
            }
            let own = if is_matched { own } else { others };
            if !self.accepts_child_if(own, member)? || !self.accepts_child_if(names, name)? {
                return Ok(false);
            } else if is_matched || others.is_some() {
                self.mark(position as u32, track)?;
            }
        }
        Ok(true)
    }

    fn accepts_child_if(&mut self, id: Option<Id>, child: Value<'a>) -> Verdict {
        id.map_or(Ok(true), |id| self.accepts_child(id, child))
    }

    /// Applies `properties` without reading the other members.
    fn passes_declared(&mut self, declared: &'a [Edge], object: Value<'a>, track: Track) -> Verdict {
        for edge in declared {
            if let Some(position) = self.position(object, &edge.name)? {
                if !self.accepts_child(edge.to, object.member(position).1)? {
                    return Ok(false);
                }
                self.mark(position as u32, track)?;
            }
        }
        Ok(true)
    }

    fn passes_items(&mut self, node: &'a Node, array: Value<'a>, track: Track) -> Verdict {
        self.budget.spend(1)?;
        let (first, rest) = (node.all(Keyword::PrefixItems), node.one(Keyword::Items));
        for (position, item) in array.items().enumerate() {
            let Some(id) = first.get(position).map(|it| it.to).or(rest) else { break };
            if !self.accepts_child(id, item)? {
                return Ok(false);
            } else if rest.is_none() {
                self.mark(position as u32, track)?;
            }
        }
        rest.map_or(Ok(()), |_| self.mark(EVERY_CHILD, track)).map(|()| true)
    }

    fn passes_contains(&mut self, node: &'a Node, array: Value<'a>, track: Track) -> Verdict {
        let Some(id) = node.one(Keyword::Contains) else { return Ok(true) };
        let ((min, max), mut count) = (node.contained_range(), 0);
        for (position, item) in array.items().enumerate() {
            if count >= min && max == usize::MAX && track == Track::No {
                break;
            } else if self.accepts_child(id, item)? {
                count += 1;
                self.mark(position as u32, track)?;
            }
        }
        if (min..=max).contains(&count) {
            Ok(true)
        } else {
            self.reject(array, Reason::Matches(Keyword::Contains))
        }
    }

    fn passes_in_place(&mut self, node: &'a Node, value: Value<'a>, track: Track) -> Verdict {
        let mut rest = &*node.edges;
        while let Some(edge) = rest.first().filter(|it| it.is_in_place()) {
            self.budget.spend(1)?;
            let mut count = 1;
            let is_accepted = match edge.keyword {
                Keyword::AllOf => self.accepts(edge.to, value, track)?,
                Keyword::AnyOf | Keyword::OneOf => {
                    let branches = node.all(edge.keyword);
                    count = branches.len();
                    self.passes_choice(branches, value, track)?
                }
                Keyword::Not => {
                    !self.accepts(edge.to, value, Track::No)?
                        || self.reject(value, Reason::Matches(Keyword::Not))?
                }
                Keyword::If => {
                    let branch =
                        if self.accepts(edge.to, value, track)? { Keyword::Then } else { Keyword::Else };
                    self.accepts(node.one(branch).unwrap_or(ANYTHING), value, track)?
                }
                Keyword::DependentSchemas => {
                    self.position(value, &edge.name)?.is_none() || self.accepts(edge.to, value, track)?
                }
                _ => true,
            };
            if !is_accepted {
                return Ok(false);
            }
            rest = &rest[count..];
        }
        Ok(true)
    }

    /// Evaluates `anyOf` or `oneOf`. If all branches fail, the reason is that of the closest.
    fn passes_choice(&mut self, branches: &'a [Edge], value: Value<'a>, track: Track) -> Verdict {
        let (keyword, mut matches) = (branches[0].keyword, 0);
        let mut closest = (0, Mismatch { value, level: self.level, reason: Reason::Matches(keyword) });
        for branch in branches {
            if !self.accepts(branch.to, value, track)? {
                let closeness = self.mismatch.closeness(self.level);
                if closeness > closest.0 {
                    closest = (closeness, self.mismatch);
                }
                continue;
            }
            matches += 1;
            match keyword {
                Keyword::AnyOf if track == Track::No => break,
                Keyword::OneOf if matches > 1 => return self.reject(value, Reason::Matches(keyword)),
                _ => {}
            }
        }
        self.mismatch = closest.1;
        Ok(matches > 0)
    }

    /// Applies an `unevaluated` keyword to the children that are not listed from `first_evaluated` on.
    fn passes_unevaluated(&mut self, node: &'a Node, value: Value<'a>, first_evaluated: usize) -> Verdict {
        let id = match value.kind() {
            Kind::Object => node.one(Keyword::UnevaluatedProperties),
            Kind::Array => node.one(Keyword::UnevaluatedItems),
            _ => None,
        };
        let Some(id) = id else { return Ok(true) };
        let (mut next, end) = (first_evaluated, self.evaluated.len());
        charge::sort((end - next).div_ceil(2), 0, self.budget)?;
        self.evaluated[next..].sort_unstable();
        if self.evaluated[next..].last() != Some(&EVERY_CHILD) {
            for position in 0..value.count() {
                let repeats =
                    self.evaluated[next..end].iter().take_while(|it| **it == position as u32).count();
                let child =
                    if value.kind() == Kind::Array { value.item(position) } else { value.member(position).1 };
                next += repeats;
                if repeats == 0 && !self.accepts_child(id, child)? {
                    return Ok(false);
                }
            }
        }
        self.evaluated.truncate(first_evaluated);
        self.mark(EVERY_CHILD, Track::Yes).map(|()| true)
    }
}
