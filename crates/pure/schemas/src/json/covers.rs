//! Asks `jsonschema` whether one subschema accepts all values of others, if that is affordable.
//!
//! Its canonical form multiplies out alternatives. It gives up after a million intersections, and `covers` after tens
//! of thousands more, but it limits neither the size of an intersection nor its recursion. So it gets only shallow
//! subschemas with few combinations, and an estimate of its work is charged first.

use jsonschema::canonical::{self, Containment};
use jsonschema::{Draft, PatternOptions};

use super::graph::{Formats, Graph, Id, REF};
use crate::limits::{Budget, COMPARISON_STEPS_MAX, OverBudget, PATTERN_BYTES_MAX};

/// The deepest nesting of subschemas, through references too.
const DEPTH_MAX: usize = 24;
/// The largest size, with each subschema counted once for every path to it.
const SIZE_MAX: u64 = 5_000;
/// The most steps of all questions of one comparison. The rest of the budget is left to find and name its problems.
const STEPS_MAX: u64 = COMPARISON_STEPS_MAX / 3;
/// The steps of a question about the smallest schemas.
const STEPS_MIN: u64 = 10_000;
/// The steps for each unit of size and each pair of alternatives.
const STEPS_PER_UNIT: u64 = 200;
/// The size that a pattern counts for, and the most bytes that it is compiled to.
const PATTERN_SIZE: u64 = 100;
const PATTERN_COMPILED_BYTES_MAX: usize = 64 << 10;

/// The questions of one comparison.
#[derive(Default)]
pub struct Covers {
    spent_steps: u64,
}

impl Covers {
    /// Returns whether `reader` accepts every value that all of `writers` accept, or `None` if that is unknown.
    pub fn ask(
        &mut self,
        (reader_graph, reader): (&Graph, Id),
        (writer_graph, writers): (&Graph, &[Id]),
        budget: &mut Budget,
    ) -> Result<Option<bool>, OverBudget> {
        let mut estimate = Estimate::default();
        let widths = estimate.width(reader_graph, reader).zip(
            writers
                .iter()
                .try_fold(1_u64, |product, id| product.checked_mul(estimate.width(writer_graph, *id)?)),
        );
        budget.spend(estimate.size.min(SIZE_MAX) * 4)?;
        let steps = widths.and_then(|(reader, writer)| {
            reader.checked_add(writer)?.checked_pow(2)?.checked_mul(estimate.size * STEPS_PER_UNIT)
        });
        let steps = steps.map_or(u64::MAX, |it| it.saturating_add(STEPS_MIN));
        if steps > STEPS_MAX - self.spent_steps {
            return Ok(None);
        }
        self.spent_steps += steps;
        budget.spend(steps)?;
        let canonical = |graph: &Graph, roots: &[Id]| {
            let patterns = PatternOptions::regex().size_limit(PATTERN_COMPILED_BYTES_MAX);
            let options =
                canonical::options().with_draft(Draft::Draft202012).offline().with_pattern_options(patterns);
            options.canonicalize(&graph.document(roots, Formats::Dropped)).ok()
        };
        let both = canonical(reader_graph, &[reader]).zip(canonical(writer_graph, writers));
        Ok(match both.map(|(reader, writer)| reader.covers(&writer)) {
            Some(Ok(Containment::Yes)) => Some(true),
            Some(Ok(Containment::No)) => Some(false),
            _ => None,
        })
    }
}

#[derive(Default)]
struct Estimate {
    size: u64,
    /// The subschemas that are being measured.
    stack: Vec<Id>,
}

impl Estimate {
    /// Adds the size of a subschema, and returns the most alternatives that its canonical form has for one value.
    /// Returns `None` beyond the limits.
    fn width(&mut self, graph: &Graph, id: Id) -> Option<u64> {
        let node = &graph.nodes[id];
        if self.stack.contains(&id) {
            return Some(1);
        }
        self.size += node.size + PATTERN_SIZE * node.patterns().count() as u64;
        let is_usable =
            !node.assertions.contains_key(REF) && node.patterns().all(|it| it.len() <= PATTERN_BYTES_MAX);
        if self.stack.len() == DEPTH_MAX || self.size > SIZE_MAX || !is_usable {
            return None;
        }
        self.stack.push(id);
        let dependencies = node.assertions.get("dependentRequired").and_then(|it| it.as_object());
        let mut product = 2_u64.checked_pow(dependencies.map_or(0, |it| it.len() as u32))?;
        let mut widest_part = 1;
        for edges in node.edges.chunk_by(|a, b| a.keyword == b.keyword) {
            let mut sum = 0_u64;
            for edge in edges {
                let size_before = self.size;
                let width = self.width(graph, edge.to)?;
                match edge.keyword {
                    "anyOf" | "oneOf" => sum = sum.checked_add(width)?,
                    "allOf" | "then" | "else" | "patternProperties" => {
                        product = product.checked_mul(width)?
                    }
                    "dependentSchemas" => product = product.checked_mul(width.checked_add(1)?)?,
                    // The negation has an alternative for each way to fail.
                    "not" | "if" => {
                        product = product.checked_mul(width.checked_add(self.size - size_before)?)?
                    }
                    _ => widest_part = widest_part.max(width),
                }
            }
            product = product.checked_mul(sum.max(1))?;
        }
        self.stack.pop();
        product.checked_mul(widest_part)
    }
}
