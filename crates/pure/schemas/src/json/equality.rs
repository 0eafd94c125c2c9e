//! Finds the subschemas that two versions have in common, which need no further comparison.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::charge::Lease;
use super::graph::{Graph, Id, Node};

/// The steps and the memory of adding a pair to a map.
const STEPS_PER_PAIR: u64 = 8;
const BYTES_PER_PAIR: usize = 48;

/// The pairs of subschemas that are known to be equal or different. Their memory stays charged.
pub struct Equality<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    budget: &'a Budget,
    known: BTreeMap<(Id, Id), bool>,
}

impl<'a> Equality<'a> {
    pub fn new(reader: &'a Graph, writer: &'a Graph, budget: &'a Budget) -> Self {
        Self { reader, writer, budget, known: BTreeMap::new() }
    }

    /// Returns whether a subschema of the reader equals one of these of the writer.
    pub fn holds_for_any(&mut self, reader: Id, writers: &[Id]) -> Result<bool, OverBudget> {
        for &writer in writers {
            if self.holds(reader, writer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether two subschemas differ only in annotations and in how they use `$ref`. It does not recurse.
    pub fn holds(&mut self, reader: Id, writer: Id) -> Result<bool, OverBudget> {
        self.budget.spend(2)?;
        let first = (self.reader.target(reader), self.writer.target(writer));
        if !may_be_equal(&self.reader.nodes[first.0], &self.writer.nodes[first.1]) {
            return Ok(false);
        }
        let mut memory = Lease::new(4 * BYTES_PER_PAIR, self.budget)?;
        // Each pair has the index of the pair that led to it.
        let (mut pairs, mut seen, mut next) = (vec![(first, None)], BTreeSet::from([first]), 0);
        while let Some(&(pair, _)) = pairs.get(next) {
            self.budget.spend(STEPS_PER_PAIR)?;
            let (ours, theirs) = (&self.reader.nodes[pair.0], &self.writer.nodes[pair.1]);
            let known = self.known.get(&pair).copied();
            if known.is_none() && self.have_same_keywords(ours, theirs)? {
                for (a, b) in ours.edges.iter().zip(&theirs.edges) {
                    self.budget.spend(STEPS_PER_PAIR)?;
                    let child = (self.reader.target(a.to), self.writer.target(b.to));
                    if seen.insert(child) {
                        memory.grow(3 * BYTES_PER_PAIR)?;
                        pairs.push((child, Some(next)));
                    }
                }
            } else if known != Some(true) {
                for index in std::iter::successors(Some(next), |index| pairs[*index].1) {
                    self.remember(pairs[index].0, false)?;
                }
                return Ok(false);
            }
            next += 1;
        }
        seen.into_iter().try_for_each(|pair| self.remember(pair, true)).map(|()| true)
    }

    fn have_same_keywords(&self, ours: &Node, theirs: &Node) -> Result<bool, OverBudget> {
        if !may_be_equal(ours, theirs) {
            return Ok(false);
        }
        self.budget.spend(ours.size())?;
        Ok(ours.assertions == theirs.assertions
            && ours.edges.iter().zip(&theirs.edges).all(|(a, b)| a.keyword == b.keyword && a.name == b.name))
    }

    fn remember(&mut self, pair: (Id, Id), is_equal: bool) -> Result<(), OverBudget> {
        self.budget.spend(STEPS_PER_PAIR)?;
        self.known.insert(pair, is_equal).map_or_else(|| self.budget.allocate(BYTES_PER_PAIR), |_| Ok(()))
    }
}

fn may_be_equal(ours: &Node, theirs: &Node) -> bool {
    (ours.types, ours.bytes, ours.edges.len()) == (theirs.types, theirs.bytes, theirs.edges.len())
}
