//! Exact arithmetic on the digits of JSON numbers. No operation writes out an exponent as zeros.

use std::cmp::Ordering;

use ottla_budget::{Budget, OverBudget};

use super::charge::{self, Lease};

/// The largest exponent. A number with a larger one counts as if it had this one.
const EXPONENT_MAX: i64 = 100_000_000_000_000_000;
/// The most zeros that the canonical spelling has in place of an exponent.
const ZEROS_MAX: i64 = 20;
/// The most bytes by which the canonical spelling is longer than another.
pub const CANONICAL_GROWTH_BYTES_MAX: usize = 24;

/// A number as its significant digits times a power of ten. Zero has no digits and no sign.
#[derive(Clone, Copy, Debug)]
pub struct Number<'a> {
    is_negative: bool,
    /// The significant digits before and after the decimal point of the text.
    head: &'a [u8],
    tail: &'a [u8],
    exponent: i64,
}

impl<'a> Number<'a> {
    /// Reads a text that has the syntax of a JSON number. It charges enough for a comparison too.
    pub fn read(text: &'a str, budget: &Budget) -> Result<Self, OverBudget> {
        charge::read(2 * text.len(), budget)?;
        let unsigned = text.strip_prefix('-').unwrap_or(text).as_bytes();
        let digits = |it: &'a [u8]| it.split_at(it.iter().take_while(|it| it.is_ascii_digit()).count());
        let (mut head, rest) = digits(unsigned);
        let (mut tail, rest) = rest.strip_prefix(b".").map_or((&[][..], rest), digits);
        let written = rest.iter().filter(|it| it.is_ascii_digit());
        let written = written.fold(0, |all, it| (all * 10 + i64::from(it - b'0')).min(EXPONENT_MAX));
        let mut exponent = if rest.get(1) == Some(&b'-') { -written } else { written };
        while let [rest @ .., b'0'] = tail {
            tail = rest;
        }
        exponent -= tail.len() as i64;
        while let ([rest @ .., b'0'], []) = (head, tail) {
            (head, exponent) = (rest, exponent + 1);
        }
        if head == b"0" {
            head = &[];
            while let [b'0', rest @ ..] = tail {
                tail = rest;
            }
        }
        let is_zero = head.is_empty() && tail.is_empty();
        let is_negative = !is_zero && unsigned.len() < text.len();
        Ok(Self { is_negative, head, tail, exponent: if is_zero { 0 } else { exponent } })
    }

    fn digits(self) -> impl Iterator<Item = u8> {
        self.head.iter().chain(self.tail).copied()
    }

    fn digit_count(self) -> usize {
        self.head.len() + self.tail.len()
    }

    /// Returns the position of the decimal point, counted from the first significant digit.
    fn point(self) -> i64 {
        self.exponent + self.digit_count() as i64
    }

    /// Returns the order of the number and zero.
    pub fn sign(self) -> Ordering {
        if self.is_negative { Ordering::Less } else { self.digit_count().cmp(&0) }
    }

    /// Returns whether the number has no fraction, however it is spelled.
    pub fn is_integer(self) -> bool {
        self.exponent >= 0
    }

    /// Returns the order of two numbers.
    pub fn compare(self, other: Self) -> Ordering {
        self.sign().cmp(&other.sign()).then_with(|| {
            let order = self.point().cmp(&other.point()).then_with(|| self.digits().cmp(other.digits()));
            if self.is_negative { order.reverse() } else { order }
        })
    }

    /// Returns the greatest integer that is not above the number, if that has at most 30 digits.
    pub fn floor(self) -> Option<i128> {
        let length = (self.point() <= 30).then(|| self.point().max(0) as usize)?;
        let digits = self.digits().chain(std::iter::repeat(b'0')).take(length);
        let whole = digits.fold(0, |all, it| all * 10 + i128::from(it - b'0'));
        Some(if self.is_negative { -whole - i128::from(!self.is_integer()) } else { whole })
    }

    /// Converts a non-negative integer, and saturates.
    pub fn to_count(self) -> usize {
        self.floor().and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX)
    }

    /// Returns whether the number is an integer times `divisor`, which is positive.
    pub fn is_multiple_of(self, divisor: Self, budget: &Budget) -> Result<bool, OverBudget> {
        if self.digit_count() == 0 || self.exponent < divisor.exponent {
            // The last significant digit is not zero, so no power of ten divides the digits.
            return Ok(self.digit_count() == 0);
        }
        // Zeros add only the factors 2 and 5, and the divisor has fewer than four of those for each digit.
        let width = divisor.digit_count();
        let zeros = (self.exponent - divisor.exponent).min(4 * width as i64) as usize;
        let dividend = self.digits().chain(std::iter::repeat_n(b'0', zeros)).map(|it| it - b'0');
        if width <= 18 {
            budget.spend(1 + (self.digit_count() + zeros) as u64 / 2)?;
            let divisor = divisor.digits().fold(0, |all, it| all * 10 + u64::from(it - b'0'));
            return Ok(dividend.fold(0, |rest, it| (rest * 10 + u64::from(it)) % divisor) == 0);
        }
        let _memory = Lease::new(3 * (width + 1), budget)?;
        let divisor: Vec<_> = [0].into_iter().chain(divisor.digits().map(|it| it - b'0')).collect();
        let mut rest = vec![0; width + 1];
        for digit in dividend {
            budget.scan(width)?;
            rest.copy_within(1.., 0);
            rest[width] = digit;
            while rest >= divisor {
                charge::read(2 * width, budget)?;
                subtract(&mut rest, &divisor);
            }
        }
        Ok(rest.iter().all(|it| *it == 0))
    }

    /// Appends the one spelling that all equal numbers share.
    pub fn print_canonical(self, out: &mut Vec<u8>) {
        let zeros = |count: i64| std::iter::repeat_n(b'0', count as usize);
        let point = self.point();
        out.extend(self.is_negative.then_some(b'-'));
        if self.exponent > ZEROS_MAX || point < -ZEROS_MAX {
            out.extend(self.digits().chain(*b"e").chain(self.exponent.to_string().bytes()));
        } else if self.digit_count() == 0 {
            out.push(b'0');
        } else if point <= 0 {
            out.extend(b"0.".iter().copied().chain(zeros(-point)).chain(self.digits()));
        } else {
            out.extend_from_slice(self.head);
            out.extend_from_slice(self.tail);
            if self.is_integer() {
                out.extend(zeros(self.exponent));
            } else {
                out.insert(out.len() - self.exponent.unsigned_abs() as usize, b'.');
            }
        }
    }
}

/// Subtracts decimal digits from as many others, which are not less.
fn subtract(from: &mut [u8], digits: &[u8]) {
    let mut borrowed = 0;
    for (ours, theirs) in from.iter_mut().zip(digits).rev() {
        let taken = theirs + borrowed;
        borrowed = u8::from(*ours < taken);
        *ours = *ours + 10 * borrowed - taken;
    }
}
