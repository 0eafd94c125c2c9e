//! Parses JSON (RFC 8259) into a [`Document`]. Of members with the same name, the last value and the first place count.

use std::borrow::Cow;

use ottla_budget::Budget;

use super::charge::{self, Fault};
use super::tree::{Document, Kind, Slot};
use crate::limits::JSON_VALUES_MAX;

/// The most slots that are reserved before the text has shown that it needs them.
const RESERVED_SLOTS_MAX: usize = 512;

/// Parses one JSON value, and leaves the document charged. An error is a sentence without a subject.
pub fn parse<'a>(text: &'a str, depth_max: usize, budget: &Budget) -> Result<Document<'a>, Fault> {
    charge::read(text.len(), budget)?;
    if u32::try_from(text.len()).is_err() {
        return Err(Fault::Invalid("has 4 GiB or more".to_owned()));
    }
    let mut parser = Parser {
        bytes: text.as_bytes(),
        at: 0,
        depth_max,
        budget,
        values: 0,
        slots: Vec::new(),
        open: Vec::new(),
        unescaped: Vec::new(),
    };
    let expected = (1 + text.len() / 6).min(RESERVED_SLOTS_MAX);
    charge::reserve(&mut parser.slots, expected, budget)?;
    charge::reserve(&mut parser.open, expected, budget)?;
    let root = parser.value(0)?;
    if parser.peek().is_some() {
        return Err(parser.expected("the end"));
    }
    let Parser { mut slots, open, unescaped, .. } = parser;
    charge::push(&mut slots, root, budget)?;
    budget.release(open.capacity() * size_of::<Slot>());
    if unescaped.is_empty() {
        return Ok(Document { text: Cow::Borrowed(text), slots });
    }
    let text = String::from_utf8(unescaped).expect("invariant: only whole characters are overwritten");
    Ok(Document { text: Cow::Owned(text), slots })
}

struct Parser<'a> {
    bytes: &'a [u8],
    at: usize,
    depth_max: usize,
    budget: &'a Budget,
    values: usize,
    slots: Vec<Slot>,
    /// The children of the containers that have not ended yet.
    open: Vec<Slot>,
    /// The text of the document. It is empty until the first escape.
    unescaped: Vec<u8>,
}

impl Parser<'_> {
    #[cold]
    fn expected(&self, what: &str) -> Fault {
        let before = &self.bytes[..self.at.min(self.bytes.len())];
        let line = 1 + before.iter().filter(|it| **it == b'\n').count();
        let column = 1 + before.iter().rev().take_while(|it| **it != b'\n').count();
        Fault::Invalid(format!("is not JSON: expected {what} at line {line} column {column}"))
    }

    /// Skips white space, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\n' | b'\r' | b'\t') = self.bytes.get(self.at) {
            self.at += 1;
        }
        self.bytes.get(self.at).copied()
    }

    /// Consumes `byte` if it is next.
    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.bytes.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, depth: usize) -> Result<Slot, Fault> {
        self.budget.spend(2)?;
        self.values += 1;
        if self.values > JSON_VALUES_MAX {
            return Err(Fault::Invalid(format!("has more than {JSON_VALUES_MAX} values")));
        }
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'[' | b'{') if depth == self.depth_max => {
                Err(Fault::Invalid(format!("is nested more than {depth} deep")))
            }
            Some(b'[') => self.container(Kind::Array, b']', depth + 1),
            Some(b'{') => self.container(Kind::Object, b'}', depth + 1),
            Some(b't') => self.word(Kind::Boolean, b"true"),
            Some(b'f') => self.word(Kind::Boolean, b"false"),
            _ => self.word(Kind::Null, b"null"),
        }
    }

    fn word(&mut self, kind: Kind, word: &[u8]) -> Result<Slot, Fault> {
        if !self.bytes[self.at..].starts_with(word) {
            return Err(self.expected("a value"));
        }
        self.at += word.len();
        Ok(slot(kind, self.at - word.len(), self.at))
    }

    fn number(&mut self) -> Result<Slot, Fault> {
        let start = self.at;
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            _ = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        Ok(slot(Kind::Number, start, self.at))
    }

    fn digits(&mut self) -> Result<(), Fault> {
        let count = self.bytes[self.at..].iter().take_while(|it| it.is_ascii_digit()).count();
        self.at += count;
        if count == 0 { Err(self.expected("a digit")) } else { Ok(()) }
    }

    /// Skips the characters of a string that stand for themselves.
    #[inline]
    fn skip_plain(&mut self) {
        self.at += self.bytes[self.at..].iter().take_while(|it| !matches!(it, b'"' | b'\\' | ..0x20)).count();
    }

    fn string(&mut self) -> Result<Slot, Fault> {
        self.at += 1;
        let start = self.at;
        self.skip_plain();
        let mut end = self.at;
        while self.take(b'\\') {
            if self.unescaped.is_empty() {
                self.budget.allocate(self.bytes.len())?;
                self.unescaped = self.bytes.to_vec();
            }
            self.budget.spend(2)?;
            end += self.escape()?.encode_utf8(&mut self.unescaped[end..]).len();
            let plain = self.at;
            self.skip_plain();
            self.unescaped[end..][..self.at - plain].copy_from_slice(&self.bytes[plain..self.at]);
            end += self.at - plain;
        }
        if end < self.at {
            // What is left of the old content may start inside a character.
            self.unescaped[end..self.at].fill(b' ');
        }
        if self.take(b'"') {
            Ok(slot(Kind::String, start, end))
        } else {
            Err(self.expected("the end of a string"))
        }
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Result<char, Fault> {
        self.at += 1;
        Ok(match self.bytes.get(self.at - 1) {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
            Some(b'b') => '\x08',
            Some(b'f') => '\x0c',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                let first = self.code_unit()?;
                let is_pair = (0xd800..0xdc00).contains(&first) && self.take(b'\\') && self.take(b'u');
                let second = if is_pair { Some(self.code_unit()?) } else { None };
                let decoded = char::decode_utf16([first].into_iter().chain(second)).next();
                decoded.and_then(Result::ok).ok_or_else(|| self.expected("a pair of surrogates"))?
            }
            _ => return Err(self.expected("an escape")),
        })
    }

    fn code_unit(&mut self) -> Result<u16, Fault> {
        let add = |all: u16, digit: &u8| Some(all * 16 + char::from(*digit).to_digit(16)? as u16);
        let unit = self.bytes.get(self.at..self.at + 4).and_then(|it| it.iter().try_fold(0, add));
        let unit = unit.ok_or_else(|| self.expected("four hexadecimal digits"))?;
        self.at += 4;
        Ok(unit)
    }

    fn container(&mut self, kind: Kind, closer: u8, depth: usize) -> Result<Slot, Fault> {
        let first = self.open.len();
        self.at += 1;
        let mut has_more = self.peek() != Some(closer);
        while has_more {
            if kind == Kind::Object {
                self.name()?;
            }
            let child = self.value(depth)?;
            charge::push(&mut self.open, child, self.budget)?;
            has_more = self.peek() == Some(b',');
            self.at += usize::from(has_more);
        }
        if !self.take(closer) {
            return Err(self.expected(if kind == Kind::Array { "',' or ']'" } else { "',' or '}'" }));
        }
        let start = self.slots.len();
        charge::reserve(&mut self.slots, self.open.len() - first + 1, self.budget)?;
        if kind == Kind::Object {
            self.store_members(first)?;
        } else {
            self.slots.extend_from_slice(&self.open[first..]);
        }
        self.open.truncate(first);
        Ok(slot(kind, start, self.slots.len()))
    }

    fn name(&mut self) -> Result<(), Fault> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("a name in quotes"));
        }
        self.budget.spend(2)?;
        let name = self.string()?;
        charge::push(&mut self.open, name, self.budget)?;
        self.peek();
        if self.take(b':') { Ok(()) } else { Err(self.expected("':'")) }
    }

    fn store_members(&mut self, first: usize) -> Result<(), Fault> {
        let text = if self.unescaped.is_empty() { self.bytes } else { &self.unescaped };
        let name = |[it, _]: &[Slot; 2]| &text[it.start as usize..it.end as usize];
        let (members, _) = self.open[first..].as_chunks_mut::<2>();
        charge::sort(members.len(), members.iter().map(|it| name(it).len()).sum(), self.budget)?;
        members.sort_unstable_by(|a, b| {
            // Most names differ in their first byte, which is quicker to compare than to call `memcmp`.
            let (ours, theirs) = (name(a), name(b));
            ours.first().cmp(&theirs.first()).then_with(|| (ours, a[0].start).cmp(&(theirs, b[0].start)))
        });
        for same in members.chunk_by(|a, b| name(a) == name(b)) {
            self.slots.extend_from_slice(&[same[0][0], same[same.len() - 1][1]]);
        }
        Ok(())
    }
}

fn slot(kind: Kind, start: usize, end: usize) -> Slot {
    Slot { kind, start: start as u32, end: end as u32 }
}
