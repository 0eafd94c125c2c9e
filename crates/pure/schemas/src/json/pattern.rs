//! Compiles regular expressions within limits, and estimates what a match costs.
//!
//! The engines do not report the size of an expression, so it is compiled under rising limits until one suffices.

use jsonschema::{Draft, PatternOptions, ValidationOptions};
use serde_json::{Value, json};

use super::text::shortened;
use crate::limits::{PATTERN_BACKTRACKS_MAX, PATTERN_BYTES_MAX, PATTERN_COMPILED_BYTES_MAX};

const SIZE_LIMITS: [usize; 4] = [8 << 10, 64 << 10, 512 << 10, PATTERN_COMPILED_BYTES_MAX];
/// The most memory that an expression's lazy DFA takes on each thread.
const DFA_BYTES_MAX: usize = 256 << 10;

/// The engine that an expression needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    /// Takes time that is linear in the text.
    Linear,
    /// Also has look-around and back-references.
    Backtracking,
}

impl Engine {
    /// Returns the options for a document that was printed from a graph.
    pub fn options(self, size_limit: usize) -> ValidationOptions<'static> {
        let options = jsonschema::options().with_draft(Draft::Draft202012).offline();
        match self {
            Self::Linear => options.with_pattern_options(
                PatternOptions::regex().size_limit(size_limit).dfa_size_limit(DFA_BYTES_MAX),
            ),
            Self::Backtracking => options.with_pattern_options(
                PatternOptions::fancy_regex()
                    .size_limit(size_limit)
                    .dfa_size_limit(DFA_BYTES_MAX)
                    .backtrack_limit(PATTERN_BACKTRACKS_MAX),
            ),
        }
    }
}

/// A compiled regular expression.
#[derive(Debug)]
pub struct Pattern {
    validator: jsonschema::Validator,
    pub engine: Engine,
    /// An upper bound of its compiled size.
    pub bytes: usize,
}

impl Pattern {
    /// Compiles an expression to at most `bytes_max` bytes.
    pub fn compile(text: &str, bytes_max: usize) -> Result<Self, String> {
        let fail = |reason: &str| Err(format!("the pattern '{}' {reason}", shortened(text, 100)));
        if text.len() > PATTERN_BYTES_MAX {
            return fail(&format!("is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let schema = json!({ "pattern": text });
        // The backtracking engine compiles the parts between its own constructs separately, each within the limit.
        let parts = 1 + text.matches(['(', '|']).count();
        for (engine, parts) in [(Engine::Linear, 1), (Engine::Backtracking, parts)] {
            for limit in SIZE_LIMITS.into_iter().filter(|it| it * parts <= bytes_max) {
                if let Ok(validator) = engine.options(limit).build(&schema) {
                    return Ok(Self { validator, engine, bytes: limit * parts });
                }
            }
        }
        fail("is not a valid regular expression, or the schema's patterns are too large when compiled")
    }

    /// Returns whether the expression matches a part of `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.validator.is_valid(&Value::from(text))
    }

    /// Returns the steps that a match on `bytes` bytes may take.
    pub fn steps(&self, bytes: usize) -> u64 {
        let linear = (1 + bytes as u64) * (self.bytes as u64 >> 11).min(512);
        match self.engine {
            Engine::Linear => linear,
            Engine::Backtracking => linear + PATTERN_BACKTRACKS_MAX as u64 * (1 + bytes as u64 / 64),
        }
    }
}
