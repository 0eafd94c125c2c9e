//! Prints values as compact JSON.

use ottla_budget::{Budget, OverBudget};

use super::charge;
use super::number::{CANONICAL_GROWTH_BYTES_MAX, Number};
use super::tree::{Kind, Value};

/// What a printed text keeps of the original.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// The order of members and the spelling of numbers.
    Given,
    /// The spelling of numbers.
    Sorted,
    /// Neither, so two values are equal exactly if their texts are.
    Canonical,
}

/// Prints a value, and leaves only the result charged.
pub fn print(value: Value<'_>, style: Style, budget: &Budget) -> Result<String, OverBudget> {
    let text = {
        let _temporary = budget.scope();
        let mut printer = Printer::new(style, budget);
        printer.value(value)?;
        budget.allocate(printer.out.len())?;
        printer.text().to_owned()
    };
    budget.allocate(text.len()).map(|()| text)
}

/// A buffer to print to. Its memory stays charged.
pub struct Printer<'a> {
    pub out: Vec<u8>,
    style: Style,
    budget: &'a Budget,
    /// The offset and the position of each member of the objects that are being printed in their given order.
    order: Vec<(u32, u32)>,
}

impl<'a> Printer<'a> {
    pub fn new(style: Style, budget: &'a Budget) -> Self {
        Self { out: Vec::new(), style, budget, order: Vec::new() }
    }

    /// Returns what was printed.
    pub fn text(&self) -> &str {
        str::from_utf8(&self.out).expect("invariant: only whole characters are printed")
    }

    /// Appends a value.
    pub fn value(&mut self, value: Value<'_>) -> Result<(), OverBudget> {
        self.budget.spend(2)?;
        match value.kind() {
            Kind::String => self.string(value.text()),
            Kind::Number if self.style == Style::Canonical => {
                let number = Number::read(value.text(), self.budget)?;
                charge::reserve(&mut self.out, value.text().len() + CANONICAL_GROWTH_BYTES_MAX, self.budget)?;
                self.budget.spend(if value.text().len() > 3 { 4 } else { 1 })?;
                number.print_canonical(&mut self.out);
                Ok(())
            }
            Kind::Null | Kind::Boolean | Kind::Number => {
                self.budget.scan(value.text().len())?;
                self.write(value.text().as_bytes())
            }
            Kind::Array => {
                self.write(b"[")?;
                for (position, item) in value.items().enumerate() {
                    self.write(if position == 0 { b"" } else { b"," })?;
                    self.value(item)?;
                }
                self.write(b"]")
            }
            Kind::Object => self.object(value),
        }
    }

    fn object(&mut self, object: Value<'_>) -> Result<(), OverBudget> {
        let (first, count) = (self.order.len(), object.count());
        if self.style == Style::Given {
            charge::reserve(&mut self.order, count, self.budget)?;
            charge::sort(count / 2, 0, self.budget)?;
            self.order.extend((0..count).map(|it| (object.member(it).0.offset(), it as u32)));
            self.order[first..].sort_unstable();
        }
        self.write(b"{")?;
        for rank in 0..count {
            let (name, member) = object.member(self.order.get(first + rank).map_or(rank, |it| it.1 as usize));
            self.write(if rank == 0 { b"" } else { b"," })?;
            self.value(name)?;
            self.write(b":")?;
            self.value(member)?;
        }
        self.order.truncate(first);
        self.write(b"}")
    }

    /// Appends a text as a JSON string, with only the escapes that it needs.
    pub fn string(&mut self, text: &str) -> Result<(), OverBudget> {
        charge::read(text.len(), self.budget)?;
        self.write(b"\"")?;
        let mut rest = text.as_bytes();
        while let Some(at) = rest.iter().position(|it| matches!(it, b'"' | b'\\' | ..0x20)) {
            self.budget.spend(1)?;
            self.write(&rest[..at])?;
            let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
            match b"\"\\\x08\x0c\n\r\t".iter().position(|it| *it == rest[at]) {
                Some(short) => self.write(&[b'\\', b"\"\\bfnrt"[short]])?,
                None => self.write(&[b'\\', b'u', b'0', b'0', hex(rest[at] >> 4), hex(rest[at] & 15)])?,
            }
            rest = &rest[at + 1..];
        }
        self.write(rest)?;
        self.write(b"\"")
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), OverBudget> {
        charge::reserve(&mut self.out, bytes.len(), self.budget).map(|()| self.out.extend_from_slice(bytes))
    }
}
