//! The incompatibilities of one pair of subschemas.

use ottla_budget::{Budget, OverBudget};

use super::charge::{Lease, OVERHEAD_BYTES};
use crate::format::Incompatibility;
use crate::limits::INCOMPATIBILITIES_MAX;

/// The rule for schemas that cannot be compared. Confluent has none.
pub const UNKNOWN: &str = "COMPATIBILITY_UNKNOWN";
/// The steps of formatting a problem, without copying its texts.
const STEPS_PER_PROBLEM: u64 = 25;

/// A limited list of problems, with paths that are relative to their pair.
pub struct Problems<'a> {
    pub list: Vec<Incompatibility>,
    /// Whether the rules may have missed a reason why the writer has no value that the reader rejects.
    pub is_doubtful: bool,
    budget: &'a Budget,
    memory: Lease<'a>,
}

impl<'a> Problems<'a> {
    pub fn new(budget: &'a Budget) -> Self {
        Self { list: Vec::new(), is_doubtful: false, budget, memory: Lease::empty(budget) }
    }

    /// Adds a problem, unless there are enough.
    pub fn add(&mut self, rule: &'static str, path: &str, description: &str) -> Result<(), OverBudget> {
        self.budget.spend(STEPS_PER_PROBLEM)?;
        self.budget.scan(description.len() + path.len() * (1 + self.list.len()))?;
        if self.list.len() < INCOMPATIBILITIES_MAX
            && !self.list.iter().any(|it| it.rule == rule && it.path == path)
        {
            let text_bytes = path.len() + description.len() + 2 * OVERHEAD_BYTES;
            self.memory.grow(size_of::<Incompatibility>() + text_bytes)?;
            self.list.reserve_exact(1);
            self.list.push(Incompatibility {
                rule,
                path: path.to_owned(),
                description: description.to_owned(),
            });
        }
        Ok(())
    }

    /// Adds a problem that a proof of containment may refute.
    pub fn suspect(&mut self, rule: &'static str, path: &str, description: &str) -> Result<(), OverBudget> {
        self.is_doubtful = true;
        self.add(rule, path, description)
    }

    /// Adds the problems of the subschemas at `path`.
    pub fn nest(&mut self, path: &str, inner: &Self) -> Result<(), OverBudget> {
        inner.list.iter().try_for_each(|it| self.add(it.rule, &[path, &it.path].concat(), &it.description))
    }

    /// Appends a note to the first problem, unless it ends with that note.
    pub fn annotate(&mut self, note: &str) -> Result<(), OverBudget> {
        if let Some(first) = self.list.first_mut().filter(|it| !it.description.ends_with(note)) {
            self.memory.grow(note.len())?;
            first.description = [&first.description, note].concat();
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}
