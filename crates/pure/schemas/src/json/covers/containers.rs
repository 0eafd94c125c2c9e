//! Finds a member or an item that the facts about an object or an array demand, and that no value can be.

use super::quantity::Range;
use super::terms::{Claim, Fact, Side};
use super::{Refuted, Search, Stop};
use crate::json::graph::{ANYTHING, Edge, Id, Keyword, NOTHING, Node};
use crate::json::print::{Printer, Style};
use crate::json::type_set::Types;

type Facts<'a> = [(Fact<'a>, bool)];

/// Returns the subschemas whose keywords for members and items hold.
fn parents<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (Side, &'a Node)> {
    facts
        .iter()
        .filter_map(|it| if let Fact::Children(side, node) = it.0 { Some((side, node)) } else { None })
}

/// Returns the subschemas that some parent has under a keyword.
fn claims_of(facts: &Facts<'_>, keyword: Keyword) -> Vec<Claim> {
    parents(facts).filter_map(|(side, node)| Some(accepts(side, node.one(keyword)?))).collect()
}

fn accepts(side: Side, id: Id) -> Claim {
    Claim { side, id, holds: true }
}

fn rejects(side: Side, id: Id) -> Claim {
    Claim { side, id, holds: false }
}

impl<'a> Search<'a, '_> {
    pub(super) fn refutes_object(&mut self, facts: &Facts<'a>, range: Range) -> Refuted {
        let names = claims_of(facts, Keyword::PropertyNames);
        if range.min > 0 && !names.is_empty() && self.is_empty(Types::STRING, names)? {
            return Ok(true);
        }
        // The latest fact is the most likely to contradict the others.
        for &fact in facts.iter().rev() {
            let is_refuted = match fact {
                (Fact::Has(name), true) => self.refutes_property(facts, name, None)?,
                (Fact::Violation(side, _, edge, _), _) if edge.keyword == Keyword::Properties => {
                    self.refutes_property(facts, &edge.name, Some(rejects(side, edge.to)))?
                }
                (Fact::Violation(side, node, edge, _), _) => {
                    self.refutes_any_property(facts, (side, node), edge)?
                }
                _ => false,
            };
            if is_refuted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the object cannot have this property, or not with a value that satisfies `claim`.
    fn refutes_property(&mut self, facts: &Facts<'a>, name: &str, claim: Option<Claim>) -> Refuted {
        let mut claims = Vec::from_iter(claim);
        for &fact in facts {
            self.spend(1 + name.len() / 32)?;
            match fact {
                (Fact::Has(absent), false) if absent == name => return Ok(true),
                (Fact::Violation(side, _, edge, _), _)
                    if edge.keyword == Keyword::Properties && &*edge.name == name =>
                {
                    claims.push(rejects(side, edge.to));
                }
                (Fact::Children(side, node), _) => {
                    claims.extend(node.named(Keyword::Properties, name).map(|it| accepts(side, it)));
                    for edge in node.all(Keyword::PatternProperties) {
                        claims.extend(
                            (self.matches(edge, name)? == Some(true)).then_some(accepts(side, edge.to)),
                        );
                    }
                    if let Some(others) = node.one(Keyword::AdditionalProperties)
                        && self.is_additional(node, name)? == Some(true)
                    {
                        claims.push(accepts(side, others));
                    }
                }
                _ => {}
            }
        }
        Ok(self.refutes_name(name, &claims_of(facts, Keyword::PropertyNames))?
            || self.is_empty(Types::ALL, claims)?)
    }

    fn matches(&self, edge: &Edge, name: &str) -> Result<Option<bool>, Stop> {
        self.spend(1)?;
        Ok(edge.matches(name, self.budget)?)
    }

    /// Returns whether `additionalProperties` applies to a name, or `None` if a pattern is not compiled.
    fn is_additional(&self, node: &Node, name: &str) -> Result<Option<bool>, Stop> {
        self.spend(4 + name.len() / 32)?;
        if node.named(Keyword::Properties, name).is_some() {
            return Ok(Some(false));
        }
        for edge in node.all(Keyword::PatternProperties) {
            match self.matches(edge, name)? {
                Some(false) => {}
                other => return Ok(other.map(|_| false)),
            }
        }
        Ok(Some(true))
    }

    fn refutes_name(&mut self, name: &str, claims: &[Claim]) -> Refuted {
        if claims.is_empty() {
            return Ok(false);
        }
        let _temporary = self.budget.scope();
        let mut printer = Printer::new(Style::Canonical, self.budget);
        printer.string(name)?;
        Ok(self.satisfies(printer.text(), Types::STRING, claims)? == Some(false))
    }

    /// Returns whether no property can fail the `patternProperties`, `additionalProperties` or `propertyNames` of a
    /// node. One parent must exclude that both for the names that it declares and for the others.
    fn refutes_any_property(
        &mut self,
        facts: &Facts<'a>,
        (side, node): (Side, &Node),
        edge: &Edge,
    ) -> Refuted {
        let failed = rejects(side, edge.to);
        if self.graph(side).target(edge.to) == ANYTHING {
            return Ok(true);
        } else if edge.keyword == Keyword::PropertyNames {
            self.spend(facts.len())?;
            let claims = [claims_of(facts, Keyword::PropertyNames), vec![failed]].concat();
            if self.is_empty(Types::STRING, claims)? {
                return Ok(true);
            }
        }
        for parent in parents(facts) {
            if self.refutes_undeclared(parent, node, edge, failed)?
                && self.refutes_declared(facts, parent.1, (node, edge), failed)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn refutes_undeclared(
        &mut self,
        (side, parent): (Side, &Node),
        node: &Node,
        edge: &Edge,
        failed: Claim,
    ) -> Refuted {
        let patterns = parent.all(Keyword::PatternProperties);
        let others = parent.one(Keyword::AdditionalProperties).unwrap_or(ANYTHING);
        self.spend(4 + parent.size() as usize / 4)?;
        let applied: Vec<_> = match (edge.keyword, parent.named(edge.keyword, &edge.name)) {
            (Keyword::PropertyNames, _) => {
                return Ok(patterns.is_empty() && self.graph(side).target(others) == NOTHING);
            }
            (Keyword::PatternProperties, Some(same)) => vec![same],
            _ => {
                // A name that matches a pattern of the node is not one of its additional properties.
                let is_excluded = |it: &Edge| {
                    edge.keyword == Keyword::AdditionalProperties
                        && node.named(it.keyword, &it.name).is_some()
                };
                patterns.iter().filter(|it| !is_excluded(it)).map(|it| it.to).chain([others]).collect()
            }
        };
        for id in applied {
            if !self.is_empty(Types::ALL, vec![accepts(side, id), failed])? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn refutes_declared(
        &mut self,
        facts: &Facts<'a>,
        parent: &Node,
        (node, edge): (&Node, &Edge),
        failed: Claim,
    ) -> Refuted {
        for name in parent.names(Keyword::Properties) {
            let is_spared = match edge.keyword {
                Keyword::PropertyNames => self.refutes_name(name, &[failed])?,
                Keyword::PatternProperties => self.matches(edge, name)? == Some(false),
                _ => self.is_additional(node, name)? == Some(false),
            };
            let claim = (edge.keyword != Keyword::PropertyNames).then_some(failed);
            if !is_spared && !self.refutes_property(facts, name, claim)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn refutes_array(&mut self, facts: &Facts<'a>, range: Range) -> Refuted {
        // The same subschemas apply to all items from this position on.
        let uniform = parents(facts).map(|it| it.1.all(Keyword::PrefixItems).len()).max().unwrap_or(0);
        let from = |first: usize| (first..=first.max(uniform)).take_while(|it| (*it as i128) < range.max);
        for &fact in facts.iter().rev() {
            let is_refuted = match fact {
                (Fact::Violation(side, _, edge, position), _) if edge.keyword == Keyword::PrefixItems => {
                    self.refutes_items(facts, [position], &[rejects(side, edge.to)])?
                }
                (Fact::Violation(side, node, edge, _), _) => self.refutes_items(
                    facts,
                    from(node.all(Keyword::PrefixItems).len()),
                    &[rejects(side, edge.to)],
                )?,
                (Fact::Contains(claim, count), true) => {
                    self.refutes_items(facts, from(0), &[claim])?
                        || self.refutes_count(facts, from(0), claim, count)?
                }
                (Fact::Contains(claim, count), false) if count as i128 <= range.min => {
                    self.refutes_items(facts, from(0), &[rejects(claim.side, claim.id)])?
                }
                _ => false,
            };
            if is_refuted {
                return Ok(true);
            }
        }
        for position in (0..=uniform).take_while(|it| (*it as i128) < range.min) {
            if self.refutes_items(facts, [position], &[])? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether `count` items that satisfy `claim` are too many for another fact.
    fn refutes_count(
        &mut self,
        facts: &Facts<'a>,
        positions: impl Iterator<Item = usize> + Clone,
        claim: Claim,
        count: usize,
    ) -> Refuted {
        self.spend(facts.len())?;
        for &fact in facts {
            if let (Fact::Contains(other, too_many), false) = fact
                && too_many <= count
                && self.refutes_items(facts, positions.clone(), &[claim, rejects(other.side, other.id)])?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether none of these positions can have an item that satisfies `claims`.
    fn refutes_items(
        &mut self,
        facts: &Facts<'a>,
        positions: impl IntoIterator<Item = usize>,
        claims: &[Claim],
    ) -> Refuted {
        for position in positions {
            self.spend(2 * facts.len())?;
            let of_facts = facts.iter().filter_map(|fact| match *fact {
                (Fact::Children(side, node), _) => node.item(position).map(|it| accepts(side, it)),
                (Fact::Contains(claim, 1), false) => Some(rejects(claim.side, claim.id)),
                (Fact::Violation(side, _, edge, at), _)
                    if (edge.keyword, at) == (Keyword::PrefixItems, position) =>
                {
                    Some(rejects(side, edge.to))
                }
                _ => None,
            });
            if !self.is_empty(Types::ALL, of_facts.chain(claims.iter().copied()).collect())? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
