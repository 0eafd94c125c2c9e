//! Proves that a reader accepts all values of a writer, by showing that no value satisfies the writer and fails the
//! reader.
//!
//! For each type, the claims about such a value are expanded into facts and choices. Every combination of choices must
//! lead to a contradiction. The search is sound but incomplete, and gives up when its share of the budget is spent.

mod containers;
mod quantity;
mod terms;

use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_budget::{Budget, OverBudget};

use self::quantity::Range;
use self::terms::{Claim, Fact, Side, Term};
use super::assertion::Assertion;
use super::charge::{Fault, Lease};
use super::equality::Equality;
use super::graph::{ANYTHING, Graph, Id, NOTHING};
use super::parse::parse;
use super::type_set::Types;
use super::validate::{Formats, validate};
use crate::limits::{REQUEST_STEPS_MAX, SCHEMA_DEPTH_MAX};

/// The most steps of all questions of one comparison. The rest of the budget is left to find and name its problems.
const STEPS_MAX: u64 = REQUEST_STEPS_MAX / 4;
/// The most steps of one question.
const QUESTION_STEPS_MAX: u64 = 500_000;
/// The most nested choices, members and items, and the most nested subschemas when a listed value is validated.
const DEPTH_MAX: usize = 64;
/// The memory of a term, with its places in a branch.
const BYTES_PER_TERM: usize = 160;

/// Whether the reader accepts all values of the writer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Containment {
    Yes,
    /// The search ended without a proof, and understood all that it met.
    No,
    Unknown,
}

/// The questions of one comparison.
pub struct Covers<'a> {
    graphs: [&'a Graph; 2],
    budget: &'a Budget,
    steps_left: u64,
}

impl<'a> Covers<'a> {
    pub fn new(reader: &'a Graph, writer: &'a Graph, budget: &'a Budget) -> Self {
        Self { graphs: [reader, writer], budget, steps_left: STEPS_MAX }
    }

    /// Returns whether `reader` accepts every value that all of `writers` accept.
    pub fn ask(
        &mut self,
        reader: Id,
        writers: &[Id],
        equality: &mut Equality<'a>,
    ) -> Result<Containment, OverBudget> {
        let start = self.budget.steps_spent();
        let mut search = Search {
            graphs: self.graphs,
            budget: self.budget,
            equality,
            steps_end: start + self.steps_left.min(QUESTION_STEPS_MAX),
            depth: 0,
            is_unsure: false,
            results: BTreeMap::new(),
            assumed: Vec::new(),
            memory: Lease::empty(self.budget),
        };
        let written = writers.iter().map(|&id| Claim { side: Side::Writer, id, holds: true });
        let claims = written.chain([Claim { side: Side::Reader, id: reader, holds: false }]).collect();
        let containment = match search.is_empty(Types::ALL, claims) {
            Ok(true) => Containment::Yes,
            Ok(false) if !search.is_unsure => Containment::No,
            Ok(false) | Err(Stop::GaveUp) => Containment::Unknown,
            Err(Stop::OverBudget(cause)) => return Err(cause),
        };
        self.steps_left = self.steps_left.saturating_sub(self.budget.steps_spent() - start);
        Ok(containment)
    }
}

/// The reason why a search has ended early.
enum Stop {
    GaveUp,
    OverBudget(OverBudget),
}

impl From<OverBudget> for Stop {
    fn from(cause: OverBudget) -> Self {
        if cause == OverBudget::Depth { Self::GaveUp } else { Self::OverBudget(cause) }
    }
}

/// Whether a contradiction was found.
type Refuted = Result<bool, Stop>;
/// Some types, and sorted claims about a value of one of them.
type Goal = (Types, Rc<[Claim]>);

struct Search<'a, 'e> {
    graphs: [&'a Graph; 2],
    budget: &'a Budget,
    equality: &'e mut Equality<'a>,
    /// The value of [`Budget::steps_spent`] at which the search gives up.
    steps_end: u64,
    depth: usize,
    /// Whether a branch stayed open that has a fact which the search does not understand.
    is_unsure: bool,
    /// Whether a goal has no value. One that is being searched has none for its own members and items, because its
    /// smallest value cannot contain another.
    results: BTreeMap<Goal, bool>,
    /// The goals without a value, oldest first. Each may rely on earlier ones that are still being searched.
    assumed: Vec<Goal>,
    /// All memory of the search. The limit on its steps bounds it.
    memory: Lease<'a>,
}

/// What is assumed about a value of one type.
struct Branch<'a> {
    of: Types,
    goal: Rc<[Claim]>,
    claims: Vec<Claim>,
    /// Each fact, and whether it is true.
    facts: Vec<(Fact<'a>, bool)>,
    choices: Vec<Rc<[Term<'a>]>>,
}

impl<'a> Search<'a, '_> {
    fn spend(&self, steps: usize) -> Result<(), Stop> {
        if self.budget.steps_spent() + steps as u64 > self.steps_end {
            return Err(Stop::GaveUp);
        }
        Ok(self.budget.spend(steps as u64)?)
    }

    /// Charges the work and the memory of this many terms.
    fn allocate(&mut self, count: usize) -> Result<(), Stop> {
        self.spend(2 * count)?;
        Ok(self.memory.grow(count * BYTES_PER_TERM)?)
    }

    fn graph(&self, side: Side) -> &'a Graph {
        self.graphs[side as usize]
    }

    /// Returns whether no value of these types satisfies all claims.
    fn is_empty(&mut self, types: Types, mut claims: Vec<Claim>) -> Refuted {
        self.allocate(2 + claims.len() / 2)?;
        claims.iter_mut().for_each(|it| it.id = self.graph(it.side).target(it.id));
        claims.sort_unstable();
        claims.dedup();
        let goal = (types, Rc::<[Claim]>::from(claims));
        if let Some(&is_empty) = self.results.get(&goal) {
            return Ok(is_empty);
        }
        let assumed_before = self.assumed.len();
        self.results.insert(goal.clone(), true);
        self.assumed.push(goal.clone());
        let held = goal.1.iter().filter(|it| it.holds);
        for of in held.fold(types, |all, it| all & self.graph(it.side).nodes[it.id].types).each() {
            self.allocate(2 + goal.1.len())?;
            let (claims, facts, choices) = (Vec::new(), Vec::new(), Vec::new());
            let mut branch = Branch { of, goal: goal.1.clone(), claims, facts, choices };
            if !self.refutes(&mut branch, &Term::All(goal.1.iter().copied().map(Term::Claim).collect()), 0)? {
                self.assumed.drain(assumed_before..).for_each(|relying| _ = self.results.remove(&relying));
                self.results.insert(goal, false);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether `term` contradicts the branch, however its choices from `next_choice` on are made.
    fn refutes(&mut self, branch: &mut Branch<'a>, term: &Term<'a>, next_choice: usize) -> Refuted {
        if self.depth == DEPTH_MAX {
            return Err(Stop::GaveUp);
        }
        self.depth += 1;
        let lengths = (branch.claims.len(), branch.facts.len(), branch.choices.len());
        let is_refuted = self.assume(branch, term)? || self.explore(branch, next_choice)?;
        branch.claims.truncate(lengths.0);
        branch.facts.truncate(lengths.1);
        branch.choices.truncate(lengths.2);
        self.depth -= 1;
        Ok(is_refuted)
    }

    fn explore(&mut self, branch: &mut Branch<'a>, next_choice: usize) -> Refuted {
        self.spend(10 + 4 * branch.facts.len())?;
        let Some(range) = self.range(branch)? else { return Ok(true) };
        if let Some(is_refuted) = self.try_each_value(branch, range)? {
            return Ok(is_refuted);
        }
        let is_refuted = match branch.of {
            Types::OBJECT => self.refutes_object(&branch.facts, range)?,
            Types::ARRAY => self.refutes_array(&branch.facts, range)?,
            _ => self.refutes_multiples(branch)?,
        };
        if is_refuted {
            return Ok(true);
        }
        let Some(choice) = branch.choices.get(next_choice).cloned() else {
            let patterns =
                branch.facts.iter().filter(|it| matches!(it.0, Fact::Assertion(Assertion::Pattern(_))));
            self.is_unsure |=
                patterns.count() > 1 || branch.facts.iter().any(|it| matches!(it.0, Fact::Unknown));
            return Ok(false);
        };
        for alternative in &*choice {
            if !self.refutes(branch, alternative, next_choice + 1)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds a term to the branch, and returns whether that contradicts it at once.
    fn assume(&mut self, branch: &mut Branch<'a>, term: &Term<'a>) -> Refuted {
        let mut pending = vec![term.clone()];
        while let Some(term) = pending.pop() {
            self.spend(3)?;
            match term {
                Term::All(terms) => {
                    self.spend(terms.len())?;
                    pending.extend(terms.iter().rev().cloned());
                }
                Term::Any(terms) if terms.is_empty() => return Ok(true),
                Term::Any(terms) => branch.choices.push(terms),
                Term::Fact(fact, is_true) => {
                    if self.has_opposite(branch, fact, is_true)? {
                        return Ok(true);
                    }
                    branch.facts.push((fact, is_true));
                }
                Term::Claim(claim) => {
                    let claim = Claim { id: self.graph(claim.side).target(claim.id), ..claim };
                    match self.known_truth(branch, claim)? {
                        Some(holds) if holds == claim.holds => {}
                        Some(_) => return Ok(true),
                        None => {
                            let node = &self.graph(claim.side).nodes[claim.id];
                            self.allocate(terms::count(node, branch.of))?;
                            branch.claims.push(claim);
                            pending.push(terms::expand(node, claim, branch.of));
                        }
                    }
                }
            }
        }
        Ok(false)
    }

    /// Returns whether the subschema of a claim accepts the value, if the branch says so for an equal subschema.
    fn known_truth(&mut self, branch: &Branch<'a>, claim: Claim) -> Result<Option<bool>, Stop> {
        if claim.id == ANYTHING || claim.id == NOTHING {
            return Ok(Some(claim.id == ANYTHING));
        }
        self.spend(branch.claims.len() / 4)?;
        for known in &branch.claims {
            let is_same = match (claim.side, known.side) {
                (ours, theirs) if ours == theirs => claim.id == known.id,
                _ if claim.holds == known.holds => false,
                (Side::Reader, _) => self.equality.holds(claim.id, known.id)?,
                (Side::Writer, _) => self.equality.holds(known.id, claim.id)?,
            };
            if is_same {
                return Ok(Some(known.holds));
            }
        }
        Ok(None)
    }

    fn has_opposite(&self, branch: &Branch<'a>, fact: Fact<'a>, is_true: bool) -> Refuted {
        self.spend(branch.facts.len() / 4)?;
        for (known, _) in branch.facts.iter().filter(|it| it.1 != is_true) {
            let (is_same, bytes) = match (fact, *known) {
                (Fact::Has(ours), Fact::Has(theirs)) => (ours == theirs, ours.len()),
                (Fact::Assertion(Assertion::Values(_)), _) => continue,
                (Fact::Assertion(ours), Fact::Assertion(theirs)) => (ours == theirs, ours.argument().len()),
                _ => continue,
            };
            self.spend(1 + bytes / 64)?;
            if is_same {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Decides a branch that allows only a few known values, by validating each of them.
    fn try_each_value(&mut self, branch: &Branch<'a>, range: Range) -> Result<Option<bool>, Stop> {
        let listed = branch.facts.iter().filter_map(|it| match it {
            (Fact::Assertion(Assertion::Values(values)), true) => Some(&*values.texts),
            _ => None,
        });
        let few = quantity::few_values(branch.of, range);
        self.spend(4 * few.as_ref().map_or(0, Vec::len))?;
        let Some(texts) = listed.chain(few.as_deref()).min_by_key(|it| it.len()) else { return Ok(None) };
        for text in texts {
            match self.satisfies(text, branch.of, &branch.goal)? {
                Some(false) => {}
                Some(true) => return Ok(Some(false)),
                None => return Ok(None),
            }
        }
        Ok(Some(true))
    }

    /// Returns whether a JSON text has the type `of` and satisfies all claims, or `None` if validation cannot say.
    fn satisfies(&mut self, text: &str, of: Types, claims: &[Claim]) -> Result<Option<bool>, Stop> {
        self.spend(10)?;
        let _temporary = self.budget.scope();
        let document = match parse(text, SCHEMA_DEPTH_MAX, self.budget) {
            Ok(document) => document,
            Err(Fault::Invalid(_)) => return Ok(None),
            Err(Fault::OverBudget(cause)) => return Err(cause.into()),
        };
        if Types::of(document.root(), self.budget)? != of {
            return Ok(Some(false));
        }
        for claim in claims {
            let graph = self.graph(claim.side);
            if graph.defect.is_some() {
                self.is_unsure = true;
                return Ok(None);
            }
            self.spend(4)?;
            let mismatch =
                validate((graph, claim.id), document.root(), Formats::Ignored, DEPTH_MAX, self.budget)?;
            if mismatch.is_none() != claim.holds {
                return Ok(Some(false));
            }
        }
        Ok(Some(true))
    }
}
