//! Runs a program by backtracking, and charges each operation.
//!
//! A match that takes long starts to remember the choices that it has visited at each position. An expression without
//! look-around or backreferences then takes at most its size times the length of the text.

use ottla_budget::{Budget, OverBudget};
use regex_automata::util::look::{Look, LookMatcher};
use smallvec::SmallVec;

use crate::program::{Class, Inner, Instruction, NO_ROW, Program, UNBOUNDED};

/// The value of a slot that has no position.
pub const UNSET: usize = usize::MAX;
/// The work is counted in ticks. Testing an ASCII character of a run takes one.
const TICKS_PER_STEP: u64 = 12;
const TICKS_PER_INSTRUCTION: u64 = 4;
/// The ticks that are charged together.
const TICKS_PER_CHARGE: u64 = 1 << 12;
/// The most memory for visited choices. A match that needs more runs without them.
const VISITED_BYTES_MAX: usize = 8 << 20;

/// The part of the text that must match.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Part,
    Whole,
}

/// What to do when the current path fails.
#[derive(Clone, Copy)]
enum Frame {
    Continue {
        next: u32,
        at: usize,
    },
    /// Continues one character before `at`, and then before that, down to `lowest`.
    Shorten {
        next: u32,
        at: usize,
        lowest: usize,
    },
    Restore {
        slot: u32,
        value: usize,
    },
}

pub struct Matcher<'a> {
    program: &'a Program,
    text: &'a str,
    extent: Extent,
    budget: &'a Budget,
    slots: SmallVec<usize, 16>,
    stack: SmallVec<Frame, 16>,
    /// A bit for each row and position, once the match has taken longer than clearing them does.
    visited: Vec<u64>,
    ticks_uncharged: u64,
    ticks_charged: u64,
}

impl<'a> Matcher<'a> {
    pub fn new(
        program: &'a Program,
        text: &'a str,
        extent: Extent,
        budget: &'a Budget,
    ) -> Result<Self, OverBudget> {
        budget.allocate(program.slots * size_of::<usize>())?;
        let (slots, stack, visited) =
            (std::iter::repeat_n(UNSET, program.slots).collect(), SmallVec::new(), Vec::new());
        Ok(Self {
            program,
            text,
            extent,
            budget,
            slots,
            stack,
            visited,
            ticks_uncharged: 0,
            ticks_charged: 0,
        })
    }

    pub fn slots(&self) -> &[usize] {
        &self.slots
    }

    /// Returns whether a match starts at `start` or, unless it must be the whole text, later.
    pub fn search(&mut self, mut start: usize) -> Result<bool, OverBudget> {
        let must_end_at = (self.extent == Extent::Whole).then_some(self.text.len());
        let is_anchored =
            must_end_at.is_some() || matches!(self.program.instructions[0], Instruction::Look(Look::Start));
        let is_found = loop {
            if let Some(end) = self.run(0, start, must_end_at)? {
                self.slots[..2].copy_from_slice(&[start, end]);
                break true;
            }
            match self.text[start..].chars().next() {
                Some(char) if !is_anchored => start += char.len_utf8(),
                _ => break false,
            }
        };
        self.budget.spend(self.ticks_uncharged / TICKS_PER_STEP).map(|()| is_found)
    }

    /// Returns the end of the first match. After a failure, the stack and the slots are as they were.
    fn run(
        &mut self,
        mut next: u32,
        mut at: usize,
        must_end_at: Option<usize>,
    ) -> Result<Option<usize>, OverBudget> {
        let (program, base) = (self.program, self.stack.len());
        loop {
            self.tick(TICKS_PER_INSTRUCTION)?;
            let this = next;
            next += 1;
            let reached = match program.instructions[this as usize] {
                Instruction::Char(char) => self.text[at..].starts_with(char).then(|| at + char.len_utf8()),
                Instruction::Class(class) => self.after_member(&program.classes[class as usize], at),
                Instruction::Run { class, min, max, row } => {
                    self.take_run(&program.classes[class as usize], [min, max], row, next, at)?
                }
                Instruction::Split { row, .. } if self.was_visited(row, at) => None,
                Instruction::Split { first, second, .. } => {
                    self.push(Frame::Continue { next: this.wrapping_add_signed(second), at })?;
                    next = this.wrapping_add_signed(first);
                    continue;
                }
                Instruction::Jump(distance) => {
                    next = this.wrapping_add_signed(distance);
                    continue;
                }
                Instruction::Save(slot) => {
                    let value = std::mem::replace(&mut self.slots[slot as usize], at);
                    self.push(Frame::Restore { slot, value })?;
                    continue;
                }
                Instruction::ExitIfEmpty { slot, exit } => {
                    if self.slots[slot as usize] == at {
                        next = this.wrapping_add_signed(exit);
                    }
                    continue;
                }
                Instruction::Look(look) => self.holds(look, at).then_some(at),
                Instruction::Backreference { group, ignores_case } => {
                    self.after_backreference(group as usize, ignores_case, at)?
                }
                Instruction::Inner { kind, length } => {
                    next += length;
                    self.run_inner(kind, this + 1, at)?
                }
                Instruction::End if must_end_at.is_none_or(|end| end == at) => return Ok(Some(at)),
                Instruction::End => None,
            };
            match reached.map(|at| (next, at)).or_else(|| self.backtrack(base)) {
                Some(state) => (next, at) = state,
                None => return Ok(None),
            }
        }
    }

    /// Returns the next instruction and position to try, unless the stack is down to `base`.
    #[inline]
    fn backtrack(&mut self, base: usize) -> Option<(u32, usize)> {
        while self.stack.len() > base {
            match self.stack.pop()? {
                Frame::Continue { next, at } => return Some((next, at)),
                Frame::Shorten { next, at, lowest } => {
                    let at = self.text.floor_char_boundary(at - 1);
                    if at > lowest {
                        self.stack.push(Frame::Shorten { next, at, lowest });
                    }
                    return Some((next, at));
                }
                Frame::Restore { slot, value } => self.slots[slot as usize] = value,
            }
        }
        None
    }

    /// Returns the position after the character at `at`, if that is in the class.
    #[inline]
    fn after_member(&mut self, class: &Class, at: usize) -> Option<usize> {
        let byte = *self.text.as_bytes().get(at)?;
        if byte.is_ascii() {
            return class.has_ascii(byte).then_some(at + 1);
        }
        self.ticks_uncharged += TICKS_PER_STEP;
        self.text[at..].chars().next().filter(|char| class.has_other(*char)).map(|char| at + char.len_utf8())
    }

    fn take_run(
        &mut self,
        class: &Class,
        [min, max]: [u32; 2],
        row: u32,
        next: u32,
        start: usize,
    ) -> Result<Option<usize>, OverBudget> {
        if self.was_visited(row, start) {
            return Ok(None);
        }
        let remembers = max == UNBOUNDED && !self.visited.is_empty();
        let (mut at, mut lowest, mut taken) = (start, start, 0);
        while taken < max
            && let Some(after) = self.after_member(class, at)
            && !(remembers && self.was_visited(row, after))
        {
            (at, taken) = (after, taken + 1);
            if taken == min {
                lowest = at;
            }
        }
        self.tick(u64::from(taken) << u8::from(remembers))?;
        if taken >= min && at > lowest {
            self.push(Frame::Shorten { next, at, lowest })?;
        }
        Ok((taken >= min).then_some(at))
    }

    fn holds(&mut self, look: Look, at: usize) -> bool {
        match look {
            Look::Start => at == 0,
            Look::End => at == self.text.len(),
            _ => {
                self.ticks_uncharged += 2 * TICKS_PER_STEP;
                LookMatcher::new().matches(look, self.text.as_bytes(), at)
            }
        }
    }

    fn after_backreference(
        &mut self,
        group: usize,
        ignores_case: bool,
        at: usize,
    ) -> Result<Option<usize>, OverBudget> {
        let Some(wanted) = self.text.get(self.slots[2 * group]..self.slots[2 * group + 1]) else {
            return Ok(self.program.matches_unset_groups.then_some(at));
        };
        let Some(found) = self.text.get(at..at + wanted.len()) else { return Ok(None) };
        self.tick(wanted.len() as u64 / 16)?;
        let mut is_equal = found == wanted;
        if !is_equal && ignores_case {
            self.tick(wanted.len() as u64 * TICKS_PER_STEP)?;
            let lower = |text: &'a str| text.chars().flat_map(char::to_lowercase);
            is_equal = lower(found).eq(lower(wanted));
        }
        Ok(is_equal.then_some(at + wanted.len()))
    }

    /// Runs look-around or an atomic group, and returns the position at which the outer match continues.
    fn run_inner(&mut self, kind: Inner, first: u32, at: usize) -> Result<Option<usize>, OverBudget> {
        let base = self.stack.len();
        let (end, is_negated) = match kind {
            Inner::Atomic => (self.run(first, at, None)?, false),
            Inner::Ahead { is_negated } => (self.run(first, at, None)?.map(|_| at), is_negated),
            Inner::Behind { is_negated, chars_max } => {
                let (text, mut end) = (self.text, None);
                let earlier = text[..at].char_indices().rev().map(|it| it.0).take(chars_max as usize);
                for start in [at].into_iter().chain(earlier) {
                    end = self.run(first, start, Some(at))?;
                    if end.is_some() {
                        break;
                    }
                }
                (end, is_negated)
            }
        };
        // The inner match is final, but its groups are restored when the outer one backtracks.
        self.tick(TICKS_PER_INSTRUCTION + (self.stack.len() - base) as u64)?;
        let mut kept = base;
        for index in base..self.stack.len() {
            if let Frame::Restore { .. } = self.stack[index] {
                self.stack.swap(kept, index);
                kept += 1;
            }
        }
        self.stack.truncate(kept);
        Ok(if is_negated { end.is_none().then_some(at) } else { end })
    }

    /// Marks a choice as visited at a position, and returns whether it was already.
    #[inline]
    fn was_visited(&mut self, row: u32, at: usize) -> bool {
        if self.visited.is_empty() || row == NO_ROW {
            return false;
        }
        let index = at * self.program.rows + row as usize;
        let (word, bit) = (&mut self.visited[index / 64], 1 << (index % 64));
        std::mem::replace(word, *word | bit) & bit != 0
    }

    #[inline]
    fn push(&mut self, frame: Frame) -> Result<(), OverBudget> {
        if self.stack.len() == self.stack.capacity() {
            self.grow_stack()?;
        }
        self.stack.push(frame);
        Ok(())
    }

    #[cold]
    fn grow_stack(&mut self) -> Result<(), OverBudget> {
        let bytes = size_of_val(&*self.stack);
        self.budget.allocate(2 * bytes)?;
        let was_on_heap = self.stack.spilled();
        self.stack.reserve_exact(self.stack.len());
        self.budget.release(if was_on_heap { bytes } else { 0 });
        Ok(())
    }

    #[inline]
    fn tick(&mut self, ticks: u64) -> Result<(), OverBudget> {
        self.ticks_uncharged += ticks;
        if self.ticks_uncharged < TICKS_PER_CHARGE { Ok(()) } else { self.charge() }
    }

    #[cold]
    fn charge(&mut self) -> Result<(), OverBudget> {
        let ticks = std::mem::take(&mut self.ticks_uncharged);
        self.ticks_charged += ticks;
        self.budget.spend(ticks / TICKS_PER_STEP)?;
        let words = self.program.rows.saturating_mul(self.text.len() + 1).div_ceil(64);
        let is_slow = self.ticks_charged > (words + 32 * self.text.len()) as u64;
        if is_slow && self.visited.is_empty() && words <= VISITED_BYTES_MAX / 8 {
            self.budget.allocate(8 * words)?;
            self.visited = vec![0; words];
        }
        Ok(())
    }
}
