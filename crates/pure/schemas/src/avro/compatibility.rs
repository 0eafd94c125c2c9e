//! Decides whether a reader's schema reads what a writer's has written, with the verdict of `SchemaCompatibility` in
//! Avro for Java.
//!
//! A pair of types has a list of conditions, some of which are other pairs. The first pass decides each pair once, and
//! assumes that a pair in progress is compatible. It visits pairs in Java's order, because a verdict that rests on such
//! an assumption is kept even if the assumption fails. The second pass follows the failed pairs and describes them.
//! Both keep their own stack, so a chain of types can have any length.

use std::collections::{BTreeMap, BTreeSet};

use ottla_budget::{Budget, OverBudget};

use super::model::{Enum, Field, Kind, Record, Type, TypeId, Types};
use crate::format::Incompatibility;
use crate::limits::INCOMPATIBILITIES_MAX;

/// The cost of a pair that is remembered, and of one on a stack.
const PAIR_STEPS: u64 = 50;
const PAIR_BYTES: usize = 48;
const FRAME_BYTES: usize = 3 * size_of::<Frame>();
/// The cost of a condition, or of finding a short name.
const LOOKUP_STEPS: u64 = 6;
/// The depth up to which a stack's memory needs no lasting charge.
const DEPTH_REUSED: usize = 256;
/// The most fields of a path in a message. The innermost ones are shown.
const PATH_FIELDS_MAX: usize = 16;
/// The most symbols in a message.
const SYMBOLS_MAX: usize = 10;

/// A type of the reader and one of the writer.
type Pair = (TypeId, TypeId);

pub fn check(reader: &Types, writer: &Types, budget: &Budget) -> Result<Vec<Incompatibility>, OverBudget> {
    let mut checker = Checker { reader, writer, budget, verdicts: BTreeMap::new() };
    let root = (reader.root, writer.root);
    if checker.decide(root)? { Ok(Vec::new()) } else { checker.explain(root) }
}

struct Checker<'a, 'b> {
    reader: &'a Types,
    writer: &'a Types,
    budget: &'b Budget,
    /// Whether each pair is compatible. One in progress is.
    verdicts: BTreeMap<Pair, bool>,
}

/// One condition of a pair.
enum Condition<'a> {
    Met,
    Broken(Problem<'a>),
    Depends(Pair),
}

enum Problem<'a> {
    Type,
    Name,
    Size(usize, usize),
    /// Symbols of the writer, at most one more than [`SYMBOLS_MAX`].
    Symbols(Vec<&'a str>),
    Branch,
    Default,
    /// Two fields of the writer that match one of the reader. Java throws an exception.
    Aliases(&'a str, &'a str),
}

/// A pair in progress.
struct Frame {
    pair: Pair,
    /// The index of the next condition.
    next: usize,
    /// The number of conditions that are met.
    met: usize,
}

impl Frame {
    fn new(pair: Pair) -> Self {
        Self { pair, next: 0, met: 0 }
    }
}

impl<'a> Checker<'a, '_> {
    fn types(&self, pair: Pair) -> (&'a Type, &'a Type) {
        (&self.reader[pair.0], &self.writer[pair.1])
    }

    /// Returns the reader's branches if one of them must read the writer's type. Other pairs need all their conditions.
    fn alternatives(&self, pair: Pair) -> Option<&'a [TypeId]> {
        let (reader, writer) = self.types(pair);
        match (&reader.kind, &writer.kind) {
            (Kind::Union(branches), writer) if !matches!(writer, Kind::Union(_)) => Some(branches),
            _ => None,
        }
    }

    fn spend_on(&mut self, name: &str) -> Result<(), OverBudget> {
        self.budget.spend(LOOKUP_STEPS + name.len() as u64 / 16)
    }

    fn decide(&mut self, root: Pair) -> Result<bool, OverBudget> {
        let mut stack = Vec::new();
        let mut verdict = self.enter(root, &mut stack)?;
        while let Some(mut frame) = stack.pop() {
            frame.met += usize::from(verdict == Some(true));
            let needs_one = self.alternatives(frame.pair).is_some();
            let is_decided = needs_one && frame.met > 0;
            let condition = if is_decided { None } else { self.condition(frame.pair, frame.next)? };
            let Some(condition) = condition else {
                let is_compatible = if needs_one { is_decided } else { frame.met == frame.next };
                self.verdicts.insert(frame.pair, is_compatible);
                verdict = Some(is_compatible);
                self.budget.release(if stack.len() < DEPTH_REUSED { FRAME_BYTES } else { 0 });
                continue;
            };
            stack.push(Frame { next: frame.next + 1, ..frame });
            verdict = match condition {
                Condition::Met => Some(true),
                Condition::Broken(_) => Some(false),
                Condition::Depends(pair) => self.enter(pair, &mut stack)?,
            };
        }
        Ok(verdict == Some(true))
    }

    /// Returns the verdict on a pair if it is known, or else pushes the pair.
    fn enter(&mut self, pair: Pair, stack: &mut Vec<Frame>) -> Result<Option<bool>, OverBudget> {
        let known = self.known(pair)?;
        if known.is_none() {
            self.budget.spend(PAIR_STEPS)?;
            self.budget.allocate(PAIR_BYTES + FRAME_BYTES)?;
            self.verdicts.insert(pair, true);
            stack.push(Frame::new(pair));
        }
        Ok(known)
    }

    fn known(&mut self, pair: Pair) -> Result<Option<bool>, OverBudget> {
        let (reader, writer) = self.types(pair);
        let may_recurse = self.reader.may_recurse && self.writer.may_recurse;
        match (&reader.kind, &writer.kind) {
            // Without recursion, the fields of records with different names affect no other verdict. Skipping them
            // keeps a union of many records cheap.
            (Kind::Record(_), Kind::Record(_)) if !may_recurse && !self.names_match(pair)? => Ok(Some(false)),
            (Kind::Union(_), _)
            | (_, Kind::Union(_))
            | (Kind::Record(_), Kind::Record(_))
            | (Kind::Array(_), Kind::Array(_))
            | (Kind::Map(_), Kind::Map(_))
            | (Kind::Enum(_), Kind::Enum(_))
            | (Kind::Fixed(..), Kind::Fixed(..)) => {
                self.budget.spend(LOOKUP_STEPS)?;
                Ok(self.verdicts.get(&pair).copied())
            }
            (reader, writer) => Ok(Some(is_promotion(reader, writer))),
        }
    }

    /// Returns a condition of a pair, or `None` after the last.
    fn condition(&mut self, pair: Pair, index: usize) -> Result<Option<Condition<'a>>, OverBudget> {
        self.budget.spend(LOOKUP_STEPS)?;
        let (reader, writer) = self.types(pair);
        let require =
            |is_met, problem| Some(if is_met { Condition::Met } else { Condition::Broken(problem) });
        Ok(match (&reader.kind, &writer.kind, index) {
            (_, Kind::Union(branches), _) => branches.get(index).map(|it| Condition::Depends((pair.0, *it))),
            (Kind::Union(branches), ..) => branches.get(index).map(|it| Condition::Depends((*it, pair.1))),
            (Kind::Array(reader), Kind::Array(writer), 0) | (Kind::Map(reader), Kind::Map(writer), 0) => {
                Some(Condition::Depends((*reader, *writer)))
            }
            (Kind::Record(_), Kind::Record(_), 0)
            | (Kind::Enum(_), Kind::Enum(_), 0)
            | (Kind::Fixed(..), Kind::Fixed(..), 0) => require(self.names_match(pair)?, Problem::Name),
            (Kind::Record(reader), Kind::Record(writer), _) => {
                reader.fields.get(index - 1).map(|field| self.field(field, writer)).transpose()?
            }
            (Kind::Enum(reader), Kind::Enum(writer), 1) => {
                let missing = self.missing_symbols(reader, writer)?;
                require(missing.is_empty(), Problem::Symbols(missing))
            }
            (Kind::Fixed(reader, _), Kind::Fixed(writer, _), 1) => {
                require(reader == writer, Problem::Size(*reader, *writer))
            }
            (reader, writer, 0) => require(is_promotion(reader, writer), Problem::Type),
            _ => None,
        })
    }

    /// Returns whether the short names are equal, or the writer's full name is an alias of the reader.
    fn names_match(&mut self, pair: Pair) -> Result<bool, OverBudget> {
        let (reader, writer) = self.types(pair);
        let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else { return Ok(true) };
        let name = &writer.name;
        self.spend_on(name.full())?;
        // In Java, a type with a namespace has no alias that matches a type without one.
        let alias = match name.space() {
            space if space == reader.name.space() => Some(name.short()),
            "" => None,
            _ => Some(name.full()),
        };
        Ok(reader.name.short() == name.short() || alias.and_then(|it| reader.aliases.position(it)).is_some())
    }

    fn field(&mut self, field: &'a Field, writer: &'a Record) -> Result<Condition<'a>, OverBudget> {
        let mut found: Option<&Field> = None;
        for name in std::iter::once(&field.name).chain(field.aliases.list()) {
            self.spend_on(name)?;
            match (found, writer.positions.get(name).map(|it| &writer.fields[*it])) {
                (Some(first), Some(second)) if first.name != second.name => {
                    return Ok(Condition::Broken(Problem::Aliases(&first.name, &second.name)));
                }
                (_, second) => found = found.or(second),
            }
        }
        Ok(match found {
            Some(written) => Condition::Depends((field.id, written.id)),
            None if field.default.is_some() => Condition::Met,
            None => Condition::Broken(Problem::Default),
        })
    }

    fn missing_symbols(&mut self, reader: &Enum, writer: &'a Enum) -> Result<Vec<&'a str>, OverBudget> {
        let mut missing = Vec::new();
        if let Some(default) = &reader.default {
            self.spend_on(default)?;
            if reader.symbols.position(default).is_some() {
                return Ok(missing);
            }
        }
        for symbol in writer.symbols.list() {
            self.spend_on(symbol)?;
            if reader.symbols.position(symbol).is_none() && missing.len() <= SYMBOLS_MAX {
                missing.push(symbol);
            }
        }
        Ok(missing)
    }

    /// Describes an incompatible pair, and those that it depends on.
    fn explain(&mut self, root: Pair) -> Result<Vec<Incompatibility>, OverBudget> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::from([root]));
        let mut stack = vec![Frame::new(root)];
        while found.len() < INCOMPATIBILITIES_MAX
            && let Some(frame) = stack.last_mut()
        {
            let (pair, index) = (frame.pair, frame.next);
            frame.next += 1;
            let condition = match (self.alternatives(pair), index) {
                (None, _) => self.condition(pair, index)?,
                (Some(_), 0) => Some(Condition::Broken(Problem::Branch)),
                (Some(branches), 1) => self.counterpart(branches, pair.1)?.map(Condition::Depends),
                (Some(_), _) => None,
            };
            match condition {
                None => _ = stack.pop(),
                Some(Condition::Met) => {}
                Some(Condition::Broken(problem)) => found.push(self.describe(&problem, pair, &stack)),
                Some(Condition::Depends(pair)) => {
                    if !self.decide(pair)? && seen.insert(pair) {
                        self.budget.allocate(PAIR_BYTES + 2 * FRAME_BYTES)?;
                        stack.push(Frame::new(pair));
                    }
                }
            }
        }
        Ok(found)
    }

    /// Finds the branch that is meant to read a type. Java does not say why it fails to, but users need to know.
    fn counterpart(&mut self, branches: &[TypeId], written: TypeId) -> Result<Option<Pair>, OverBudget> {
        for pair in branches.iter().map(|branch| (*branch, written)) {
            self.budget.spend(1)?;
            let (reader, writer) = self.types(pair);
            if reader.kind.name() == writer.kind.name() && self.names_match(pair)? {
                return Ok(Some(pair));
            }
        }
        Ok(None)
    }

    fn path(&self, stack: &[Frame]) -> String {
        let mut names = Vec::new();
        for frame in stack {
            let (reader, writer) = self.types(frame.pair);
            if names.is_empty() && reader.named.is_some() {
                names.push(reader.short_label());
            }
            // The first condition of a record is its name, and `next` is past the current one.
            if let (Kind::Record(record), Kind::Record(_), 2..) = (&reader.kind, &writer.kind, frame.next) {
                names.push(&record.fields[frame.next - 2].name);
            }
        }
        if names.len() > PATH_FIELDS_MAX + 1 {
            names.splice(1..names.len() - PATH_FIELDS_MAX, ["…"]);
        }
        let names: Vec<_> = names.iter().map(|name| format!("{name:.100}")).collect();
        if names.is_empty() { "the root".to_owned() } else { names.join(".") }
    }

    fn describe(&self, problem: &Problem<'_>, pair: Pair, stack: &[Frame]) -> Incompatibility {
        let (reader, writer) = self.types(pair);
        let (reader, writer) = (reader.describe(), writer.describe());
        let (rule, description) = match problem {
            Problem::Type => {
                ("TYPE_MISMATCH", format!("the reader's {reader} cannot read the writer's {writer}"))
            }
            Problem::Name => {
                ("NAME_MISMATCH", format!("the reader's {reader} has no alias for the writer's {writer}"))
            }
            Problem::Size(read, written) => (
                "FIXED_SIZE_MISMATCH",
                format!("the reader's {reader} has {read} bytes, and the writer's has {written}"),
            ),
            Problem::Symbols(symbols) => {
                let shown: Vec<_> = symbols.iter().take(SYMBOLS_MAX).map(|it| format!("{it:.100}")).collect();
                let shown = shown.join(", ") + if symbols.len() > SYMBOLS_MAX { ", …" } else { "" };
                ("MISSING_ENUM_SYMBOLS", format!("the reader's {reader} has no default, and lacks {shown}"))
            }
            Problem::Branch => (
                "MISSING_UNION_BRANCH",
                format!("no branch of the reader's union reads the writer's {writer}"),
            ),
            Problem::Default => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format!("the reader's field has no default, and is missing in the writer's {writer}"),
            ),
            Problem::Aliases(first, second) => (
                "AMBIGUOUS_FIELD_ALIAS",
                format!("the reader's field matches both '{first:.100}' and '{second:.100}' of the writer"),
            ),
        };
        Incompatibility { rule, path: self.path(stack), description }
    }
}

/// Returns whether two types that contain no others are the same, or the writer's is promoted to the reader's.
fn is_promotion(reader: &Kind, writer: &Kind) -> bool {
    matches!(
        (reader, writer),
        (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Int | Kind::Long | Kind::Float | Kind::Double, Kind::Int)
            | (Kind::Long | Kind::Float | Kind::Double, Kind::Long)
            | (Kind::Float | Kind::Double, Kind::Float)
            | (Kind::Double, Kind::Double)
            | (Kind::Bytes(_) | Kind::String, Kind::Bytes(_) | Kind::String)
    )
}
