//! Users' regular expressions, compiled and matched within a [`Budget`].
//!
//! [`Pattern::compile`] is the only place where the product compiles an expression that a user wrote. It bounds the
//! work before it does it, and a match charges the steps that it really takes.
//!
//! | module | job |
//! |---|---|
//! | `ecma`, `java`, `re2` | rewrite a dialect for the parsers of `fancy-regex` and `regex-syntax` |
//! | `syntax` | runs `regex-syntax` after it has weighed the classes |
//! | `compiler`, `program` | turn a syntax tree into instructions |
//! | `matcher` | runs them |
//!
//! `docs/adr/0025-patterns-count-their-steps.md` says why no library does the matching.

#![warn(missing_docs)]

mod compiler;
mod ecma;
mod java;
mod matcher;
mod program;
mod re2;
mod syntax;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub use ottla_budget::{Budget, OverBudget};

use self::matcher::{Extent, Matcher, UNSET};
use self::program::Program;

/// The most bytes of an expression.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The most work of compiling one expression, or one [list](Pattern::compile_all): about 0.1 s.
pub const COMPILE_STEPS_MAX: u64 = 5_000_000;
/// The memory of the budgets that this crate creates.
const BUDGET_BYTES_MAX: usize = 64 << 20;

/// The syntax of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// ECMA 262 without the `u` flag, as in JSON Schema. It matches code points, and also has Java's classes, anchors,
    /// flags and quotes.
    Ecma,
    /// `java.util.regex`, as in Kafka's configs and tools.
    Java,
    /// RE2, which Kafka's protocol prescribes.
    Re2,
    /// The crate `regex`.
    Rust,
}

/// The reason why an expression was not compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// Its syntax is wrong. For [`Dialect::Re2`], the reason has the words of Kafka's library.
    #[error("{0}")]
    Invalid(String),
    /// It is valid as far as it was read, but exceeds the limits for one expression.
    #[error("expression too large")]
    TooLarge,
    /// The caller's budget is used up.
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
}

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: Box<str>,
    program: Program,
}

/// The places of a match and of its groups.
#[derive(Debug)]
pub struct Captures(Vec<usize>);

/// Returns a budget for compiling where no request has one.
pub fn compile_budget() -> Budget {
    Budget::new(COMPILE_STEPS_MAX, BUDGET_BYTES_MAX)
}

/// Returns a budget for matching texts of this size where no request has one: about 20 ms, and more for long texts.
pub fn match_budget(bytes: usize) -> Budget {
    Budget::new(1_000_000 + 16 * bytes as u64, BUDGET_BYTES_MAX.max(64 * bytes))
}

impl Pattern {
    /// Compiles an expression. Its memory remains charged to `budget`.
    pub fn compile(text: &str, dialect: Dialect, budget: &Budget) -> Result<Self, PatternError> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let program = {
            let _temporary = budget.scope();
            compiler::compile(text, dialect, budget)?
        };
        budget.allocate(text.len() + program.bytes())?;
        Ok(Self { text: text.into(), program })
    }

    /// Compiles the expressions of a config within one [`compile_budget`]. An error comes with its expression.
    pub fn compile_all<'a>(
        texts: impl IntoIterator<Item = &'a str>,
        dialect: Dialect,
    ) -> Result<Vec<Self>, (&'a str, PatternError)> {
        let budget = compile_budget();
        let compile = |text| match Self::compile(text, dialect, &budget) {
            Err(PatternError::OverBudget(_)) => Err((text, PatternError::TooLarge)),
            other => other.map_err(|error| (text, error)),
        };
        texts.into_iter().map(compile).collect()
    }

    /// Compiles an expression within a [`compile_budget`] of its own.
    pub fn new(text: &str, dialect: Dialect) -> Result<Self, PatternError> {
        Self::compile_all([text], dialect).map(|mut it| it.remove(0)).map_err(|(_, error)| error)
    }

    /// Returns the expression as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the expression matches a part of `text`.
    pub fn is_found_in(&self, text: &str, budget: &Budget) -> Result<bool, OverBudget> {
        let _temporary = budget.scope();
        Matcher::new(&self.program, text, Extent::Part, budget)?.search(0)
    }

    /// Returns whether the expression matches all of `text`.
    pub fn matches(&self, text: &str, budget: &Budget) -> Result<bool, OverBudget> {
        let _temporary = budget.scope();
        Matcher::new(&self.program, text, Extent::Whole, budget)?.search(0)
    }

    /// As [`Self::matches`], within a [`match_budget`] of its own.
    pub fn matches_name(&self, name: &str) -> Result<bool, OverBudget> {
        self.matches(name, &match_budget(name.len()))
    }

    /// Returns the first match that starts at the character boundary `from` or later.
    pub fn find(&self, text: &str, from: usize, budget: &Budget) -> Result<Option<Captures>, OverBudget> {
        let _temporary = budget.scope();
        let mut matcher = Matcher::new(&self.program, text, Extent::Part, budget)?;
        Ok(matcher.search(from)?.then(|| Captures(matcher.slots()[..2 * self.groups()].to_vec())))
    }

    /// Returns the number of groups. The whole match counts as group 0.
    pub fn groups(&self) -> usize {
        self.program.groups
    }

    /// Returns the number of a named group of [`Dialect::Java`].
    pub fn group_named(&self, name: &str) -> Option<usize> {
        self.program.names.iter().find(|it| it.0 == name).map(|it| it.1)
    }
}

impl Captures {
    /// Returns the bytes of the whole match.
    pub fn range(&self) -> Range<usize> {
        self.0[0]..self.0[1]
    }

    /// Returns the bytes of a group, if it exists and took part in the match.
    pub fn group(&self, number: usize) -> Option<Range<usize>> {
        let &[start, end] = self.0.as_chunks().0.get(number)?;
        (start <= end && end != UNSET).then_some(start..end)
    }
}
