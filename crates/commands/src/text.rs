//! Reads the text that a person supplies, as a whole file or line by line, however an editor has saved it.

use std::collections::VecDeque;
use std::io::{self, BufRead};
use std::path::Path;

use ottla_model::properties;
use ottla_model::text::{UTF8_MARK, decode, has_utf16_mark};

/// Reads a text file in UTF-8, UTF-16 or ISO 8859-1, without its byte order mark.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?))
}

/// Reads all of stdin like [`read`].
pub fn read_stdin() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::copy(&mut io::stdin(), &mut bytes)?;
    Ok(decode(&bytes))
}

/// Reads the names and values of a properties file, in file order.
pub fn read_properties(path: impl AsRef<Path>) -> io::Result<Vec<(String, String)>> {
    let parsed = properties::parse(&read(path)?).map_err(io::Error::other)?;
    Ok(parsed.into_iter().map(|property| (property.name, property.value)).collect())
}

/// When a CR that no LF follows ends a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoneCr {
    /// Always, as in Java.
    EndsLine,
    /// Only in input without any LF. In other input it is data.
    EndsLineWithoutLf,
}

/// The lines of a stream, without their endings and without a byte order mark. UTF-16 with a mark is converted to
/// UTF-8. All other bytes are kept as they are.
pub struct Lines<'a> {
    source: Box<dyn BufRead + 'a>,
    lone_cr: LoneCr,
    is_at_start: bool,
    /// Lines that have been read but not returned.
    pending: VecDeque<Vec<u8>>,
}

impl<'a> Lines<'a> {
    pub fn new(source: impl BufRead + 'a, lone_cr: LoneCr) -> Self {
        Self { source: Box::new(source), lone_cr, is_at_start: true, pending: VecDeque::new() }
    }

    /// Returns the next line. The last line needs no ending.
    pub fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        if let Some(line) = self.pending.pop_front() {
            return Ok(Some(line));
        }
        let mut line = Vec::new();
        self.source.read_until(b'\n', &mut line)?;
        let is_first = std::mem::take(&mut self.is_at_start);
        if is_first && has_utf16_mark(&line) {
            self.source.read_to_end(&mut line)?;
            let text = decode(&line);
            if text.contains(char::REPLACEMENT_CHARACTER) {
                return Err(io::Error::other(
                    "it starts with a UTF-16 byte order mark, but is not valid UTF-16",
                ));
            }
            *self = Self::new(io::Cursor::new(text), self.lone_cr);
            return self.next_line();
        }
        if is_first && line.starts_with(UTF8_MARK) {
            line.drain(..UTF8_MARK.len());
        }
        if line.is_empty() {
            return Ok(None);
        }
        let has_lf = line.pop_if(|last| *last == b'\n').is_some();
        line.pop_if(|last| *last == b'\r');
        if (self.lone_cr == LoneCr::EndsLine || is_first && !has_lf) && line.contains(&b'\r') {
            self.pending.extend(line.split(|byte| *byte == b'\r').map(<[u8]>::to_vec));
            return Ok(self.pending.pop_front());
        }
        Ok(Some(line))
    }
}
