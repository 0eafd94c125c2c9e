//! Turns the syntax trees of `fancy-regex` and `regex-syntax` into instructions.

use fancy_regex::{Assertion, Expr, LookAround};
use ottla_budget::Budget;
use regex_automata::util::look::Look;
use regex_syntax::hir::{self, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use crate::program::{Class, Inner, Instruction, NO_ROW, Program, UNBOUNDED};
use crate::syntax::Allowance;
use crate::{Dialect, PatternError, ecma, java, re2};

/// The most instructions of one expression, with its repetitions expanded.
const INSTRUCTIONS_MAX: usize = 200_000;
/// The memory of the tree of `fancy-regex` for one byte of an expression.
const TREE_BYTES: usize = 192;

/// The characters that a part of an expression can match at least and at most.
#[derive(Clone, Copy, Default)]
struct Length {
    min: u32,
    max: u32,
}

const ONE: Length = Length { min: 1, max: 1 };

type Compiled = Result<Length, PatternError>;

pub fn compile(text: &str, dialect: Dialect, budget: &Budget) -> Result<Program, PatternError> {
    let allowance = Allowance::new(budget);
    // The translations look ahead for closing braces, and write up to 100 bytes for a class escape.
    let (bytes, escapes) = (text.len(), text.matches('\\').count());
    allowance.charge((2 * bytes + bytes * bytes / 2048) as u64, 16 * bytes + 200 * escapes)?;
    let program = Program { groups: 1, matches_unset_groups: dialect == Dialect::Ecma, ..Program::default() };
    let mut compiler = Compiler { program, allowance: &allowance, dialect, loops: 0 };
    match dialect {
        Dialect::Ecma => compiler.with_look_around(&ecma::translate(text).map_err(invalid)?)?,
        Dialect::Java => compiler.with_look_around(&java::translate(text))?,
        Dialect::Re2 => {
            let compiled = compiler.regular(&re2::translate(text).map_err(invalid)?, false);
            compiled.map_err(re2::reworded)?
        }
        Dialect::Rust => compiler.regular(text, false)?,
    };
    compiler.finish()
}

fn invalid(reason: &str) -> PatternError {
    PatternError::Invalid(reason.to_owned())
}

struct Compiler<'a> {
    program: Program,
    allowance: &'a Allowance<'a>,
    dialect: Dialect,
    /// The loops that need a slot. Until the groups are counted, their slots count down from `u32::MAX`.
    loops: u32,
}

impl Compiler<'_> {
    fn finish(mut self) -> Result<Program, PatternError> {
        self.push(Instruction::End)?;
        let mut program = self.program;
        let first_of_loops = 2 * program.groups as u32;
        for instruction in &mut program.instructions {
            match instruction {
                Instruction::Save(slot) | Instruction::ExitIfEmpty { slot, .. }
                    if *slot >= first_of_loops =>
                {
                    *slot = first_of_loops + !*slot;
                }
                Instruction::Backreference { group, .. } if !(1..program.groups as u32).contains(group) => {
                    return Err(invalid("a backreference names a group that does not exist"));
                }
                _ => {}
            }
        }
        program.slots = (first_of_loops + self.loops) as usize;
        program.assign_rows();
        program.instructions.shrink_to_fit();
        program.classes.shrink_to_fit();
        Ok(program)
    }

    fn with_look_around(&mut self, text: &str) -> Compiled {
        self.allowance.charge(4 * text.len() as u64, TREE_BYTES * text.len())?;
        let tree = Expr::parse_tree(text).map_err(|error| match error {
            fancy_regex::Error::ParseError(_, reason) => PatternError::Invalid(reason.to_string()),
            other => PatternError::Invalid(other.to_string()),
        })?;
        self.program.names =
            tree.named_groups.into_iter().filter_map(|(name, mut it)| Some((name, it.pop()?))).collect();
        self.expression(&tree.expr)
    }

    fn regular(&mut self, text: &str, ignores_case: bool) -> Compiled {
        self.allowance.with_tree(text, ignores_case, |tree| self.tree(tree))
    }

    fn expression(&mut self, expression: &Expr) -> Compiled {
        match expression {
            Expr::Empty => Ok(Length::default()),
            Expr::Any { newline: true, .. } => self.all_but(&[]),
            Expr::Any { .. } if self.dialect == Dialect::Ecma => {
                self.all_but(&['\n', '\r', '\u{2028}', '\u{2029}'])
            }
            Expr::Any { crlf, .. } => self.all_but(if *crlf { &['\n', '\r'] } else { &['\n'] }),
            Expr::Assertion(assertion) => self.assertion(*assertion),
            Expr::GeneralNewline { .. } => {
                self.inner(|_| Inner::Atomic, |it| it.regular(r"\r\n|[\n-\r\x{85}\x{2028}\x{2029}]", false))
            }
            Expr::Literal { val, casei } => self.sequence(val.chars(), |it, char| it.literal(char, *casei)),
            Expr::Concat(parts) => self.sequence(parts, Self::expression),
            Expr::Alt(parts) => self.choice(parts, Self::expression),
            Expr::Group(inner) => {
                let slot = 2 * self.program.groups as u32;
                self.program.groups += 1;
                self.push(Instruction::Save(slot))?;
                let length = self.expression(inner)?;
                self.push(Instruction::Save(slot + 1)).map(|_| length)
            }
            Expr::LookAround(inner, side) => {
                let is_negated = matches!(side, LookAround::LookAheadNeg | LookAround::LookBehindNeg);
                let kind = |length: Length| match side {
                    LookAround::LookAhead | LookAround::LookAheadNeg => Inner::Ahead { is_negated },
                    _ => Inner::Behind { is_negated, chars_max: length.max },
                };
                self.inner(kind, |it| it.expression(inner)).map(|_| Length::default())
            }
            Expr::AtomicGroup(inner) => self.inner(|_| Inner::Atomic, |it| it.expression(inner)),
            Expr::Repeat { child, lo, hi, greedy } => {
                let [min, max] = [lo, hi].map(|it| u32::try_from(*it).unwrap_or(UNBOUNDED));
                self.repeat(Length { min, max }, *greedy, |it| it.expression(child))
            }
            Expr::Delegate { inner, casei } => self.regular(inner, *casei),
            Expr::Backref { group, casei } => {
                let group = u32::try_from(*group).unwrap_or(u32::MAX);
                self.push(Instruction::Backreference { group, ignores_case: *casei })?;
                Ok(Length { min: 0, max: UNBOUNDED })
            }
            _ => {
                Err(invalid("conditions, subroutines, verbs, \\G, \\K and unknown groups are not supported"))
            }
        }
    }

    fn assertion(&mut self, assertion: Assertion) -> Compiled {
        let is_ascii = self.dialect == Dialect::Ecma;
        let look = match assertion {
            Assertion::StartText => Look::Start,
            Assertion::EndText => Look::End,
            Assertion::EndTextIgnoreTrailingNewlines { .. } => {
                let kind = |_| Inner::Ahead { is_negated: false };
                return self.inner(kind, |it| it.regular(r"\r?\n?\z", false)).map(|_| Length::default());
            }
            Assertion::StartLine { crlf } | Assertion::StartLineOniguruma { crlf } => {
                if crlf {
                    Look::StartCRLF
                } else {
                    Look::StartLF
                }
            }
            Assertion::EndLine { crlf: true } => Look::EndCRLF,
            Assertion::EndLine { crlf: false } => Look::EndLF,
            Assertion::LeftWordBoundary => Look::WordStartUnicode,
            Assertion::LeftWordHalfBoundary => Look::WordStartHalfUnicode,
            Assertion::RightWordBoundary => Look::WordEndUnicode,
            Assertion::RightWordHalfBoundary => Look::WordEndHalfUnicode,
            Assertion::WordBoundary if is_ascii => Look::WordAscii,
            Assertion::NotWordBoundary if is_ascii => Look::WordAsciiNegate,
            Assertion::WordBoundary => Look::WordUnicode,
            Assertion::NotWordBoundary => Look::WordUnicodeNegate,
        };
        self.push(Instruction::Look(look)).map(|_| Length::default())
    }

    /// Compiles a tree of `regex-syntax`. Its groups capture nothing.
    fn tree(&mut self, tree: &Hir) -> Compiled {
        let not_text = || invalid("the expression can match invalid UTF-8");
        match tree.kind() {
            HirKind::Empty => Ok(Length::default()),
            HirKind::Literal(hir::Literal(bytes)) => {
                let text = str::from_utf8(bytes).map_err(|_| not_text())?;
                self.sequence(text.chars(), |it, char| it.literal(char, false))
            }
            HirKind::Class(hir::Class::Unicode(class)) => self.class(class),
            HirKind::Class(hir::Class::Bytes(class)) => {
                self.class(&class.to_unicode_class().ok_or_else(not_text)?)
            }
            HirKind::Look(look) => {
                let look = Look::from_repr(look.as_repr()).ok_or_else(|| invalid("unknown assertion"))?;
                self.push(Instruction::Look(look)).map(|_| Length::default())
            }
            HirKind::Repetition(hir::Repetition { min, max, greedy, sub }) => {
                self.repeat(Length { min: *min, max: max.unwrap_or(UNBOUNDED) }, *greedy, |it| it.tree(sub))
            }
            HirKind::Capture(capture) => self.tree(&capture.sub),
            HirKind::Concat(parts) => self.sequence(parts, Self::tree),
            HirKind::Alternation(parts) => self.choice(parts, Self::tree),
        }
    }

    fn literal(&mut self, char: char, ignores_case: bool) -> Compiled {
        if !ignores_case {
            return self.push(Instruction::Char(char)).map(|_| ONE);
        }
        let mut class = class_of(&[char]);
        class.case_fold_simple();
        self.class(&class)
    }

    fn all_but(&mut self, chars: &[char]) -> Compiled {
        let mut class = class_of(chars);
        class.negate();
        self.class(&class)
    }

    fn class(&mut self, class: &ClassUnicode) -> Compiled {
        self.allowance.charge(16, 3 * size_of::<Class>() + 24 * class.ranges().len())?;
        self.program.classes.push(Class::new(class.ranges().iter().map(|it| (it.start(), it.end()))));
        self.push(Instruction::Class(self.program.classes.len() as u32 - 1)).map(|_| ONE)
    }

    fn sequence<T>(
        &mut self,
        parts: impl IntoIterator<Item = T>,
        mut compile: impl FnMut(&mut Self, T) -> Compiled,
    ) -> Compiled {
        parts.into_iter().try_fold(Length::default(), |sum, part| {
            let Length { min, max } = compile(self, part)?;
            Ok(Length { min: sum.min.saturating_add(min), max: sum.max.saturating_add(max) })
        })
    }

    fn choice<T>(&mut self, parts: &[T], compile: impl Fn(&mut Self, &T) -> Compiled) -> Compiled {
        let Some((last, others)) = parts.split_last() else { return Ok(Length::default()) };
        let (mut jumps, mut all) = (Vec::new(), Length { min: UNBOUNDED, max: 0 });
        let mut include = |it: Length| all = Length { min: all.min.min(it.min), max: all.max.max(it.max) };
        for part in others {
            let split = self.push(Instruction::End)?;
            include(compile(self, part)?);
            jumps.push(self.push(Instruction::End)?);
            self.program.instructions[split] = split_to(self.distance_from(split), true);
        }
        include(compile(self, last)?);
        for jump in jumps {
            self.program.instructions[jump] = Instruction::Jump(self.distance_from(jump));
        }
        Ok(all)
    }

    fn inner(
        &mut self,
        kind: impl FnOnce(Length) -> Inner,
        compile: impl FnOnce(&mut Self) -> Compiled,
    ) -> Compiled {
        let start = self.push(Instruction::End)?;
        let length = compile(self)?;
        let end = self.push(Instruction::End)?;
        self.program.instructions[start] =
            Instruction::Inner { kind: kind(length), length: (end - start) as u32 };
        Ok(length)
    }

    fn repeat(
        &mut self,
        times: Length,
        is_greedy: bool,
        compile: impl FnOnce(&mut Self) -> Compiled,
    ) -> Compiled {
        if times.min > times.max {
            return Err(invalid("the minimum of a repetition is above its maximum"));
        }
        let start = self.program.instructions.len();
        let once = compile(self)?;
        if let [Instruction::Char(char)] = self.program.instructions[start..] {
            self.program.instructions.pop();
            self.class(&class_of(&[char]))?;
        }
        self.allowance.charge(2, size_of_val(&self.program.instructions[start..]))?;
        let body = self.program.instructions.split_off(start);
        match body[..] {
            [] => {}
            [Instruction::Class(class)] if is_greedy || times.min == times.max => self.run(class, times)?,
            _ => self.expand(&body, once, times, is_greedy)?,
        }
        Ok(Length { min: once.min.saturating_mul(times.min), max: once.max.saturating_mul(times.max) })
    }

    /// Repeats a class. A run without a maximum has no minimum, so that its visits can be remembered at each position.
    fn run(&mut self, class: u32, Length { min, max }: Length) -> Result<(), PatternError> {
        let run = |min, max| Instruction::Run { class, min, max, row: NO_ROW };
        match min {
            _ if max != UNBOUNDED => self.append(&[run(min, max)]),
            0 => self.append(&[run(0, max)]),
            1 => self.append(&[Instruction::Class(class), run(0, max)]),
            _ => self.append(&[run(min, min.min(UNBOUNDED - 1)), run(0, max)]),
        }
    }

    fn expand(
        &mut self,
        body: &[Instruction],
        once: Length,
        times: Length,
        is_greedy: bool,
    ) -> Result<(), PatternError> {
        let copies = if times.max == UNBOUNDED { times.min } else { times.max };
        if (copies as usize).saturating_mul(body.len()) > INSTRUCTIONS_MAX {
            return Err(PatternError::TooLarge);
        }
        (0..times.min).try_for_each(|_| self.append(body))?;
        let size = body.len() as i32;
        if times.max != UNBOUNDED {
            for left in (1..=(times.max - times.min) as i32).rev() {
                self.push(split_to(left * (size + 1), is_greedy))?;
                self.append(body)?;
            }
            Ok(())
        } else if once.min > 0 {
            self.push(split_to(size + 2, is_greedy))?;
            self.append(body)?;
            self.append(&[Instruction::Jump(-size - 1)])
        } else {
            let slot = !self.loops;
            self.loops += 1;
            self.append(&[split_to(size + 4, is_greedy), Instruction::Save(slot)])?;
            self.append(body)?;
            self.append(&[Instruction::ExitIfEmpty { slot, exit: 2 }, Instruction::Jump(-size - 3)])
        }
    }

    /// Appends an instruction, and returns its index.
    fn push(&mut self, instruction: Instruction) -> Result<usize, PatternError> {
        self.append(&[instruction]).map(|()| self.program.instructions.len() - 1)
    }

    fn append(&mut self, instructions: &[Instruction]) -> Result<(), PatternError> {
        if self.program.instructions.len() + instructions.len() > INSTRUCTIONS_MAX {
            return Err(PatternError::TooLarge);
        }
        // While a vector grows, it has three times its size.
        self.allowance.charge(1, 3 * size_of_val(instructions))?;
        self.program.instructions.extend_from_slice(instructions);
        Ok(())
    }

    /// Returns the jump from an instruction to the next one that will be appended.
    fn distance_from(&self, index: usize) -> i32 {
        (self.program.instructions.len() - index) as i32
    }
}

/// Returns a choice between the next instruction and the one at `other`.
fn split_to(other: i32, prefers_next: bool) -> Instruction {
    let (first, second) = if prefers_next { (1, other) } else { (other, 1) };
    Instruction::Split { first, second, row: NO_ROW }
}

fn class_of(chars: &[char]) -> ClassUnicode {
    ClassUnicode::new(chars.iter().map(|it| ClassUnicodeRange::new(*it, *it)))
}
