//! The instructions of a compiled expression.
//!
//! Jumps are relative, so a repetition is expanded by copying instructions.

use regex_automata::util::look::Look;

/// The maximum of a repetition or a length that has none.
pub const UNBOUNDED: u32 = u32::MAX;
/// The row of an instruction whose visits are not remembered.
pub const NO_ROW: u32 = u32::MAX;

#[derive(Clone, Debug, Default)]
pub struct Program {
    pub instructions: Vec<Instruction>,
    pub classes: Vec<Class>,
    /// The groups, with the whole match. Each has two slots.
    pub groups: usize,
    /// The slots of the groups, and those in which loops keep the start of their iteration.
    pub slots: usize,
    /// The instructions whose visits may be remembered. With a backreference there are none.
    pub rows: usize,
    pub names: Vec<(String, usize)>,
    /// Whether a reference to a group that has not matched matches the empty text, as in ECMA 262.
    pub matches_unset_groups: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Instruction {
    Char(char),
    Class(u32),
    /// Takes `min` to `max` characters of a class, the most first.
    Run {
        class: u32,
        min: u32,
        max: u32,
        row: u32,
    },
    /// Continues at `first`, and at `second` if that fails.
    Split {
        first: i32,
        second: i32,
        row: u32,
    },
    Jump(i32),
    /// Stores the position in a slot.
    Save(u32),
    /// Leaves a loop whose iteration has matched the empty text.
    ExitIfEmpty {
        slot: u32,
        exit: i32,
    },
    Look(Look),
    Backreference {
        group: u32,
        ignores_case: bool,
    },
    /// Runs the next `length` instructions, which end in `End`, to their first match.
    Inner {
        kind: Inner,
        length: u32,
    },
    End,
}

#[derive(Clone, Copy, Debug)]
pub enum Inner {
    Atomic,
    Ahead { is_negated: bool },
    Behind { is_negated: bool, chars_max: u32 },
}

/// A set of characters.
#[derive(Clone, Debug)]
pub struct Class {
    ascii: [u64; 2],
    /// The sorted ranges that reach beyond ASCII.
    others: Box<[(char, char)]>,
}

impl Class {
    /// Returns the class of sorted ranges.
    pub fn new(ranges: impl Iterator<Item = (char, char)> + Clone) -> Self {
        let mut ascii = [0; 2];
        for code in ranges.clone().flat_map(|(low, high)| low as usize..=(high as usize).min(127)) {
            ascii[code / 64] |= 1 << (code % 64);
        }
        Self { ascii, others: ranges.filter(|range| !range.1.is_ascii()).collect() }
    }

    #[inline]
    pub fn has_ascii(&self, byte: u8) -> bool {
        self.ascii[usize::from(byte >> 6 & 1)] >> (byte & 63) & 1 == 1
    }

    pub fn has_other(&self, char: char) -> bool {
        self.others.get(self.others.partition_point(|range| range.1 < char)).is_some_and(|it| it.0 <= char)
    }
}

impl Program {
    /// Returns the memory that the program holds.
    pub fn bytes(&self) -> usize {
        let classes = self.classes.iter().map(|it| size_of::<Class>() + size_of_val(&*it.others) + 16);
        let names = self.names.iter().map(|it| size_of_val(it) + it.0.len() + 16);
        size_of::<Self>() + size_of_val(&*self.instructions) + classes.chain(names).sum::<usize>()
    }

    /// Gives a row to each choice outside inner matches, whose failure depends only on the position.
    pub fn assign_rows(&mut self) {
        if self.instructions.iter().any(|it| matches!(it, Instruction::Backreference { .. })) {
            return;
        }
        let mut at = 0;
        while let Some(instruction) = self.instructions.get_mut(at) {
            match instruction {
                Instruction::Run { min, max, .. } if min == max => {}
                Instruction::Run { row, .. } | Instruction::Split { row, .. } => {
                    *row = self.rows as u32;
                    self.rows += 1;
                }
                Instruction::Inner { length, .. } => at += *length as usize,
                _ => {}
            }
            at += 1;
        }
    }
}
