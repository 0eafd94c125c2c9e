//! Validates values with `jsonschema`, which has no limits of its own on time or on the stack.
//!
//! A value is therefore weighed first: one pass finds every subschema that may be applied to each of its parts.

use std::collections::{BTreeMap, BinaryHeap};

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind;
use serde_json::Value;

use super::graph::{Formats, Graph, Id, Node, REF};
use super::link::unresolved;
use super::pattern::{Engine, Pattern};
use super::text::{self, shortened};
use crate::limits::{
    JSON_VALIDATION_DEPTH_MAX, JSON_VALIDATION_STEPS_MAX, PATTERN_COMPILED_BYTES_MAX,
    PATTERNS_COMPILED_BYTES_MAX,
};

/// The most values that may be copied to explain why a value is invalid.
const EXPLANATION_VALUES_MAX: u64 = 1 << 20;

/// The compiled form of a graph.
#[derive(Debug)]
pub struct Validator {
    compiled: jsonschema::Validator,
    patterns: BTreeMap<String, Pattern>,
    /// Whether a subschema is applied to a value only once, however many paths lead to it.
    is_memoized: bool,
}

impl Validator {
    /// Compiles a graph. It fails for a `$ref` without a target, and for patterns that are invalid or too large.
    pub fn compile(graph: &Graph) -> Result<Self, String> {
        let (mut patterns, mut bytes_left, mut is_memoized) =
            (BTreeMap::new(), PATTERNS_COMPILED_BYTES_MAX, true);
        for node in graph.reachable() {
            if let Some(reference) = node.assertions.get(REF).and_then(Value::as_str) {
                return Err(unresolved(reference));
            }
            is_memoized &= !node.has_unevaluated();
            for text in node.patterns() {
                if !patterns.contains_key(text) {
                    let pattern = Pattern::compile(text, bytes_left)?;
                    bytes_left -= pattern.bytes;
                    patterns.insert(text.to_owned(), pattern);
                }
            }
        }
        let engine = patterns.values().map(|it| it.engine).max().unwrap_or(Engine::Linear);
        for (text, pattern) in &mut patterns {
            // A schema has one engine, and the backtracking one also backtracks for word boundaries.
            if text.contains("\\b") || text.contains("\\B") {
                pattern.engine = engine;
            }
        }
        let options = engine.options(PATTERN_COMPILED_BYTES_MAX).should_validate_formats(true);
        let compiled =
            options.should_ignore_unknown_formats(true).build(&graph.document(&[graph.root], Formats::Kept));
        let compiled = compiled.map_err(|error| shortened(&error.to_string(), 300))?;
        Ok(Self { compiled, patterns, is_memoized })
    }

    /// Validates a value whose nesting is bounded. `graph` is the one that was compiled.
    pub fn check(&self, graph: &Graph, value: &Value) -> Result<(), String> {
        let mut scale = Scale { validator: self, graph, steps: 0, unmemoized_steps: 0, copied_values: 0 };
        scale.weigh(vec![(graph.root, 1)], value, 0, false)?;
        if self.compiled.is_valid(value) {
            return Ok(());
        }
        let is_explicable = scale.unmemoized_steps <= JSON_VALIDATION_STEPS_MAX
            && scale.copied_values <= EXPLANATION_VALUES_MAX;
        match is_explicable.then(|| self.compiled.validate(value)) {
            Some(Err(error)) => Err(describe(&error)),
            _ => Err("the value does not match the schema, which has too many alternatives to say where"
                .to_owned()),
        }
    }
}

/// A subschema that may be applied to a value, and the number of paths that lead to it.
type Applied = (Id, u64);

/// The cost of validating one value.
struct Scale<'a> {
    validator: &'a Validator,
    graph: &'a Graph,
    steps: u64,
    /// The steps if a subschema is applied once for each path to it.
    unmemoized_steps: u64,
    /// An error of `anyOf` or `oneOf` holds the errors of all branches, each with a copy of its value.
    copied_values: u64,
}

impl Scale<'_> {
    /// Adds the cost of a value, and returns its size. `depth` counts the subschemas that are being applied around it.
    fn weigh(
        &mut self,
        applied: Vec<Applied>,
        value: &Value,
        depth: usize,
        in_choice: bool,
    ) -> Result<u64, String> {
        let nodes = &self.graph.nodes;
        let Some(height) = applied.iter().map(|it| nodes[it.0].height).max() else {
            return Ok(text::size(value));
        };
        let depth = depth + height;
        if depth > JSON_VALIDATION_DEPTH_MAX {
            return Err(format!(
                "validating the value nests more than {JSON_VALIDATION_DEPTH_MAX} subschemas"
            ));
        }
        let applied = if height == 1 && applied.len() == 1 { applied } else { self.with_in_place(applied)? };
        let is_choice = |it: &Applied| nodes[it.0].one("anyOf").or(nodes[it.0].one("oneOf")).is_some();
        let in_choice = in_choice || (height > 1 && applied.iter().any(is_choice));
        let mut size = 1;
        match value {
            Value::Object(members) => {
                for (name, member) in members {
                    let (for_member, for_name) = self.for_member(&applied, name)?;
                    size += name.len() as u64 / 32 + self.weigh(for_member, member, depth, in_choice)?;
                    if !for_name.is_empty() {
                        self.weigh(for_name, &Value::from(name.as_str()), depth, in_choice)?;
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    let mut for_item = Vec::new();
                    for &(id, paths) in &applied {
                        self.spend(1, paths)?;
                        let own = nodes[id].item(index).or(nodes[id].one("unevaluatedItems"));
                        for_item
                            .extend(own.into_iter().chain(nodes[id].one("contains")).map(|it| (it, paths)));
                    }
                    size += self.weigh(for_item, item, depth, in_choice)?;
                }
            }
            _ => size = text::size(value),
        }
        for &(id, paths) in &applied {
            self.spend(self.own_steps(&nodes[id], value, size), paths)?;
            if in_choice {
                let errors = paths.saturating_mul(1 + nodes[id].required().count() as u64);
                self.copied_values =
                    self.copied_values.saturating_add(errors.saturating_mul(size + nodes[id].size));
            }
        }
        Ok(size)
    }

    /// Adds the in-place subschemas, and lists each once. Taking the highest first sums all paths to a subschema.
    fn with_in_place(&mut self, applied: Vec<Applied>) -> Result<Vec<Applied>, String> {
        let nodes = &self.graph.nodes;
        let mut pending: BinaryHeap<_> =
            applied.into_iter().map(|(id, paths)| (nodes[id].height, id, paths)).collect();
        let mut all = Vec::new();
        while let Some((height, id, mut paths)) = pending.pop() {
            self.spend(2, 1)?;
            while let Some(&(_, _, more)) = pending.peek().filter(|it| it.1 == id) {
                paths = paths.saturating_add(more);
                pending.pop();
            }
            if height > 1 {
                self.spend(nodes[id].edges.len() as u64, 1)?;
                let paths = paths.saturating_mul(1 + u64::from(nodes[id].has_unevaluated()));
                let in_place = nodes[id].edges.iter().filter(|it| it.is_in_place());
                pending.extend(in_place.map(|it| (nodes[it.to].height, it.to, paths)));
            }
            all.push((id, paths));
        }
        Ok(all)
    }

    /// Returns the subschemas that may be applied to a member's value, and those for its name.
    fn for_member(
        &mut self,
        applied: &[Applied],
        name: &str,
    ) -> Result<(Vec<Applied>, Vec<Applied>), String> {
        let (mut for_member, mut for_name) = (Vec::new(), Vec::new());
        for &(id, paths) in applied {
            let node = &self.graph.nodes[id];
            self.spend(2 + name.len() as u64 / 32, paths)?;
            for edge in node.all("patternProperties") {
                self.spend(self.match_steps(&edge.name, name), paths)?;
                for_member.push((edge.to, paths));
            }
            let other = || node.one("additionalProperties").or(node.one("unevaluatedProperties"));
            for_member.extend(node.named("properties", name).or_else(other).map(|it| (it, paths)));
            for_name.extend(node.one("propertyNames").map(|it| (it, paths)));
        }
        Ok((for_member, for_name))
    }

    /// Returns the steps of a subschema's assertions.
    fn own_steps(&self, node: &Node, value: &Value, size: u64) -> u64 {
        match value {
            Value::String(text) => {
                let pattern = node.assertions.get("pattern").and_then(Value::as_str);
                let format = if node.format.is_some() { text.len() as u64 } else { 0 };
                // Strings are looked up in an `enum` by their hash, or compared by their length first.
                1 + node.size / 8 + size + format + pattern.map_or(0, |it| self.match_steps(it, text))
            }
            Value::Array(_) if node.assertions.contains_key("uniqueItems") => node.size + 8 * size,
            _ => node.size,
        }
    }

    fn match_steps(&self, pattern: &str, text: &str) -> u64 {
        self.validator.patterns.get(pattern).map_or(0, |it| it.steps(text.len()))
    }

    fn spend(&mut self, steps: u64, paths: u64) -> Result<(), String> {
        self.unmemoized_steps = self.unmemoized_steps.saturating_add(steps.saturating_mul(paths));
        self.steps = if self.validator.is_memoized { self.steps + steps } else { self.unmemoized_steps };
        if self.steps > JSON_VALIDATION_STEPS_MAX {
            return Err(
                "the value is too large to validate with this schema within about a second".to_owned()
            );
        }
        Ok(())
    }
}

/// Names the place of an error. Of alternatives that all fail, it describes the one that fits the value deepest.
fn describe(outermost: &ValidationError<'_>) -> String {
    let depth = |error: &ValidationError<'_>| error.instance_path().as_str().matches('/').count();
    let mut error = outermost;
    while let ValidationErrorKind::AnyOf { context } | ValidationErrorKind::OneOfNotValid { context } =
        error.kind()
    {
        let is_other_type = |it: &&ValidationError<'_>| {
            matches!(it.kind(), ValidationErrorKind::Type { .. }) && depth(it) == depth(error)
        };
        let fitting = context.iter().filter(|errors| !errors.iter().any(|it| is_other_type(&it)));
        match fitting.min_by_key(|errors| errors.len()).and_then(|errors| errors.first()) {
            Some(inner) => error = inner,
            None => break,
        }
    }
    let quoted = match &**error.instance() {
        Value::Object(_) => "the object".to_owned(),
        Value::Array(_) => "the array".to_owned(),
        Value::String(text) => Value::from(shortened(text, 40)).to_string(),
        scalar => scalar.to_string(),
    };
    let path = error.instance_path().as_str();
    let place = if path.is_empty() { "the root".to_owned() } else { shortened(path, 200) };
    format!("at {place}: {}", shortened(&error.masked_with(quoted).to_string(), 200))
}
