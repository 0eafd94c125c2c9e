//! Reads ASN.1 elements in place.
//!
//! PKCS12 files may use BER's indefinite lengths and segmented strings, and names and signatures need the original
//! bytes of an element. The typed decoders of the `der` crate normalize or reject these.

use std::borrow::Cow;
use std::fmt::Write;

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
/// The constructed, context-specific tag `[0]`.
pub const CONTEXT_0: u8 = 0xa0;
const CONSTRUCTED: u8 = 0x20;

/// The deepest nesting of indefinite lengths or string segments.
const DEPTH_MAX: usize = 24;

/// Bytes that do not have the expected structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// A tag with its content.
#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The whole element, including its tag and length.
    pub encoded: &'a [u8],
}

impl Element<'_> {
    /// Returns the content as a non-negative integer. One that does not fit becomes `u32::MAX`.
    pub fn number(self) -> Result<u32, Malformed> {
        match self.content {
            digits @ [0..0x80, ..] => {
                Ok(digits.iter().fold(0, |n: u32, &digit| n.saturating_mul(256).saturating_add(digit.into())))
            }
            _ => Err(Malformed),
        }
    }
}

/// A cursor over consecutive elements.
#[derive(Clone)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// Returns a reader over the fields of the SEQUENCE that `bytes` consists of.
    pub fn of_sequence(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut outer = Reader(bytes);
        let fields = outer.enter(SEQUENCE)?;
        outer.finish().map(|()| fields)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails if anything is left to read.
    pub fn finish(&self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(Malformed) }
    }

    /// Reads the next element, whatever its tag.
    pub fn any(&mut self) -> Result<Element<'a>, Malformed> {
        self.any_at(0)
    }

    fn any_at(&mut self, depth: usize) -> Result<Element<'a>, Malformed> {
        let &[tag, length, ref rest @ ..] = self.0 else { return Err(Malformed) };
        let has_long_tag = tag & 0x1f == 0x1f;
        if has_long_tag || depth > DEPTH_MAX {
            return Err(Malformed);
        }
        let (content, rest) = match length {
            0..0x80 => rest.split_at_checked(length.into()).ok_or(Malformed)?,
            0x80 if tag & CONSTRUCTED != 0 => {
                let mut inner = Reader(rest);
                while !inner.0.starts_with(&[0, 0]) {
                    inner.any_at(depth + 1)?;
                }
                (&rest[..rest.len() - inner.0.len()], &inner.0[2..])
            }
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7f)).ok_or(Malformed)?;
                let length = digits.iter().fold(0, |length, &digit| length << 8 | usize::from(digit));
                rest.split_at_checked(length).ok_or(Malformed)?
            }
            _ => return Err(Malformed),
        };
        let encoded = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Ok(Element { tag, content, encoded })
    }

    /// Reads the next element if it has this tag.
    pub fn optional(&mut self, tag: u8) -> Result<Option<Element<'a>>, Malformed> {
        (self.0.first() == Some(&tag)).then(|| self.any()).transpose()
    }

    /// Reads the next element, which must have this tag.
    pub fn read(&mut self, tag: u8) -> Result<Element<'a>, Malformed> {
        self.optional(tag)?.ok_or(Malformed)
    }

    /// Reads a constructed element and returns a reader over its content.
    pub fn enter(&mut self, tag: u8) -> Result<Reader<'a>, Malformed> {
        self.read(tag).map(|element| Reader(element.content))
    }

    /// Reads an OCTET STRING and joins its segments.
    pub fn octets(&mut self) -> Result<Cow<'a, [u8]>, Malformed> {
        self.tagged_octets(OCTET_STRING)
    }

    /// Reads an OCTET STRING that has the implicit primitive tag `tag`, and joins its segments.
    pub fn tagged_octets(&mut self, tag: u8) -> Result<Cow<'a, [u8]>, Malformed> {
        if let Some(primitive) = self.optional(tag)? {
            return Ok(primitive.content.into());
        }
        let mut joined = Vec::new();
        self.enter(tag | CONSTRUCTED)?.join_segments(&mut joined, 0)?;
        Ok(joined.into())
    }

    fn join_segments(mut self, joined: &mut Vec<u8>, depth: usize) -> Result<(), Malformed> {
        while !self.is_empty() {
            let segment = self.any_at(depth)?;
            match segment.tag {
                OCTET_STRING => joined.extend_from_slice(segment.content),
                tag if tag == OCTET_STRING | CONSTRUCTED => {
                    Reader(segment.content).join_segments(joined, depth + 1)?;
                }
                _ => return Err(Malformed),
            }
        }
        Ok(())
    }

    /// Reads a non-negative INTEGER. One that does not fit becomes `u32::MAX`.
    pub fn number(&mut self) -> Result<u32, Malformed> {
        self.read(INTEGER)?.number()
    }

    /// Reads all remaining elements with `read`, which must consume at least one.
    pub fn list<T>(
        mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        std::iter::from_fn(|| (!self.is_empty()).then(|| read(&mut self))).collect()
    }

    /// Reads an OBJECT IDENTIFIER as dotted text.
    pub fn oid(&mut self) -> Result<String, Malformed> {
        let content = self.read(OID)?.content;
        if !matches!(content, [.., 0..0x80]) {
            return Err(Malformed);
        }
        let mut text = String::new();
        for digits in content.split_inclusive(|&digit| digit < 0x80) {
            let push = |arc: u128, digit: &u8| Some(arc.checked_mul(128)? | u128::from(digit & 0x7f));
            let arc = digits.iter().try_fold(0, push).filter(|_| digits[0] != 0x80).ok_or(Malformed)?;
            let written = if text.is_empty() {
                let root = (arc / 40).min(2);
                write!(text, "{root}.{}", arc - 40 * root)
            } else {
                write!(text, ".{arc}")
            };
            written.map_err(|_| Malformed)?;
        }
        Ok(text)
    }

    /// Reads an AlgorithmIdentifier, and returns its OID and a reader over its parameters.
    pub fn algorithm(&mut self) -> Result<(String, Reader<'a>), Malformed> {
        let mut fields = self.enter(SEQUENCE)?;
        Ok((fields.oid()?, fields))
    }
}

/// Encodes the concatenation of `parts` as one DER element.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut encoded = Vec::with_capacity(length + 6);
    encoded.push(tag);
    if length < 0x80 {
        encoded.push(length as u8);
    } else {
        let digits = &length.to_be_bytes()[length.leading_zeros() as usize / 8..];
        encoded.push(0x80 | digits.len() as u8);
        encoded.extend_from_slice(digits);
    }
    parts.iter().for_each(|part| encoded.extend_from_slice(part));
    encoded
}
