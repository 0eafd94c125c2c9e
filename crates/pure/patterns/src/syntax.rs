//! Runs the parser of `regex-syntax`, after it has charged what the classes of an expression will cost.
//!
//! The length of an expression says little about that: folding the case of `\p{Any}` visits every code point.

use ottla_budget::Budget;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, ClassUnicodeKind, Flag};
use regex_syntax::hir::{self, Hir};

use crate::{COMPILE_STEPS_MAX, PatternError};

/// The memory of both syntax trees for one byte of an expression.
const TREE_BYTES: usize = 640;
const CODE_POINTS: u64 = 0x11_0000;
/// The code points whose case is folded in one step.
const FOLDS_PER_STEP: u64 = 4;
/// The ranges of a large Unicode class, and the steps of looking one up.
const NAMED_CLASS_RANGES: u64 = 1000;
const NAMED_CLASS_STEPS: u64 = 2500;

/// A caller's budget, of which one expression may use [`COMPILE_STEPS_MAX`].
pub struct Allowance<'a> {
    budget: &'a Budget,
    steps_end: u64,
}

impl<'a> Allowance<'a> {
    pub fn new(budget: &'a Budget) -> Self {
        Self { budget, steps_end: budget.steps_spent() + COMPILE_STEPS_MAX }
    }

    pub fn charge(&self, steps: u64, bytes: usize) -> Result<(), PatternError> {
        let all = steps.saturating_add(bytes as u64 / 32);
        if self.budget.steps_spent().saturating_add(all) > self.steps_end {
            return Err(PatternError::TooLarge);
        }
        self.budget.spend(steps)?;
        Ok(self.budget.allocate(bytes)?)
    }

    /// Parses an expression in the syntax of the crate `regex`, and passes its tree to `using`.
    pub fn with_tree<T>(
        &self,
        text: &str,
        ignores_case: bool,
        using: impl FnOnce(&Hir) -> Result<T, PatternError>,
    ) -> Result<T, PatternError> {
        self.charge(50 + 8 * text.len() as u64, TREE_BYTES * text.len())?;
        let invalid = |reason: &dyn ToString| PatternError::Invalid(reason.to_string());
        let ast = ast::parse::Parser::new().parse(text).map_err(|error| invalid(error.kind()))?;
        let Ok(weight) = ast::visit(&ast, Weight { ignores_case, ..Weight::default() });
        let class_bytes = (weight.named * NAMED_CLASS_RANGES * 32) as usize;
        self.charge(weight.steps(), class_bytes)?;
        let mut translator = hir::translate::TranslatorBuilder::new().case_insensitive(ignores_case).build();
        let result = using(&translator.translate(text, &ast).map_err(|error| invalid(error.kind()))?);
        self.budget.release(TREE_BYTES * text.len() + class_bytes);
        result
    }
}

/// What the classes of a syntax tree consist of.
#[derive(Default)]
struct Weight {
    /// Whether any part ignores case.
    ignores_case: bool,
    /// The members of all classes. Each is merged into the ranges before it, also across alternatives.
    items: u64,
    alternatives: u64,
    /// The classes such as `\w` and `\p{L}`, weighted by the work of looking them up.
    named: u64,
    /// An upper bound of the code points in each class that is open.
    open: Vec<u64>,
    /// The code points that are visited if case is ignored.
    folds: u64,
}

impl Weight {
    fn steps(&self) -> u64 {
        // A letter whose case is ignored becomes a class.
        let (items, folds) = match self.ignores_case {
            true => (self.items + self.alternatives, self.folds),
            false => (self.items, 0),
        };
        let ranges = items + self.named.min(4) * NAMED_CLASS_RANGES;
        self.named * NAMED_CLASS_STEPS + items * ranges / 8 + folds / FOLDS_PER_STEP
    }

    fn add(&mut self, code_points: u64) {
        self.items += 1;
        if let Some(size) = self.open.last_mut() {
            *size = CODE_POINTS.min(*size + code_points);
        }
    }

    fn add_unicode(&mut self, kind: &ClassUnicodeKind) {
        // An age is the union of all earlier ones.
        self.named += if matches!(kind, ClassUnicodeKind::NamedValue { .. }) { 20 } else { 1 };
        self.folds += CODE_POINTS;
        self.add(CODE_POINTS);
    }

    fn add_perl(&mut self) {
        self.named += 1;
        self.add(CODE_POINTS);
    }

    fn close(&mut self, is_negated: bool) {
        let size = self.open.pop().unwrap_or_default();
        self.folds += size;
        self.add(if is_negated { CODE_POINTS } else { size });
    }
}

impl ast::Visitor for Weight {
    type Output = Self;
    type Err = std::convert::Infallible;

    fn finish(self) -> Result<Self, Self::Err> {
        Ok(self)
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Self::Err> {
        let mut flags = None;
        match ast {
            Ast::Flags(it) => flags = Some(&it.flags),
            Ast::Group(it) => flags = it.flags(),
            Ast::Alternation(it) => self.alternatives += it.asts.len() as u64,
            Ast::ClassUnicode(it) => self.add_unicode(&it.kind),
            Ast::ClassPerl(_) => self.add_perl(),
            Ast::ClassBracketed(_) => self.open.push(0),
            _ => {}
        }
        self.ignores_case |= flags.and_then(|it| it.flag_state(Flag::CaseInsensitive)) == Some(true);
        Ok(())
    }

    fn visit_post(&mut self, ast: &Ast) -> Result<(), Self::Err> {
        if let Ast::ClassBracketed(it) = ast {
            self.close(it.negated);
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        match item {
            ClassSetItem::Literal(_) => self.add(1),
            ClassSetItem::Range(it) => self.add(1 + u64::from(it.end.c).abs_diff(it.start.c.into())),
            ClassSetItem::Ascii(it) => self.add(if it.negated { CODE_POINTS } else { 128 }),
            ClassSetItem::Unicode(it) => self.add_unicode(&it.kind),
            ClassSetItem::Perl(_) => self.add_perl(),
            ClassSetItem::Bracketed(_) => self.open.push(0),
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => {}
        }
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        if let ClassSetItem::Bracketed(it) = item {
            self.close(it.negated);
        }
        Ok(())
    }

    fn visit_class_set_binary_op_post(&mut self, _: &ClassSetBinaryOp) -> Result<(), Self::Err> {
        // Both sides are folded.
        self.folds += 2 * self.open.last().copied().unwrap_or_default();
        self.add(0);
        Ok(())
    }
}
