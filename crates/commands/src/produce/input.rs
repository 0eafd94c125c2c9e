//! Splits the input of `ottla produce` into records.

use std::io::{self, BufRead};

use ottla_client::Header;
use ottla_model::Millis;

use crate::consume::escape;
use crate::text::{Lines, LoneCr};

/// The bytes of an argument, with escapes resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text(pub Vec<u8>);

/// Parses a separator such as `:`, `\t` or `\x00`.
pub fn unescape(text: &str) -> Result<Text, String> {
    let mut bytes = Vec::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' => bytes.extend(escape(&mut rest)?),
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    match bytes.is_empty() {
        true => Err("cannot be empty".into()),
        false => Ok(Text(bytes)),
    }
}

/// A record that owns its key, value and headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedRecord {
    pub partition: Option<i32>,
    pub timestamp: Option<Millis>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub own_headers: Vec<(String, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    pub fn of(key: Option<Vec<u8>>, value: Option<Vec<u8>>) -> Self {
        Self { key, value, ..Self::default() }
    }

    /// Builds a record from a line. The text before the first separator, if there is one, is the key.
    pub fn of_line(mut line: Vec<u8>, separator: Option<&Text>, null: Option<&str>) -> Self {
        let keep =
            |bytes: Vec<u8>| Some(bytes).filter(|bytes| null.is_none_or(|null| bytes != null.as_bytes()));
        let at = separator.and_then(|Text(separator)| {
            let at = line.windows(separator.len()).position(|part| part == separator)?;
            Some((at, separator.len()))
        });
        let Some((at, length)) = at else { return Self::of(None, keep(line)) };
        let value = line.split_off(at + length);
        line.truncate(at);
        Self::of(keep(line), keep(value))
    }

    pub fn headers(&self) -> impl Iterator<Item = Header<'_>> {
        self.own_headers.iter().map(|(key, value)| Header { key, value: value.as_deref() })
    }
}

/// A reader that splits its input into records.
pub enum Input {
    /// Text with one record per line.
    Lines(Lines<'static>),
    /// Any bytes, which are kept as they are between the delimiters.
    Delimited(Box<dyn BufRead>, Text),
}

impl Input {
    pub fn new(source: impl BufRead + 'static, delimiter: Option<Text>) -> Self {
        match delimiter {
            None => Self::Lines(Lines::new(source, LoneCr::EndsLineWithoutLf)),
            Some(delimiter) => Self::Delimited(Box::new(source), delimiter),
        }
    }

    /// Returns the next part. The last part needs no delimiter.
    pub fn next_part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let (source, delimiter) = match self {
            Self::Lines(lines) => return lines.next_line(),
            Self::Delimited(source, Text(delimiter)) => (source, &delimiter[..]),
        };
        let last = *delimiter.last().unwrap_or(&b'\n');
        let mut part = Vec::new();
        while source.read_until(last, &mut part)? > 0 {
            if part.ends_with(delimiter) {
                part.truncate(part.len() - delimiter.len());
                return Ok(Some(part));
            }
        }
        Ok(Some(part).filter(|part| !part.is_empty()))
    }
}
