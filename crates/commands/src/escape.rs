//! Keeps the text of other users, such as a group id or a record, from forging lines or controlling a terminal.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

static STDOUT_IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Returns whether a character is a control character, separates lines, or reorders the text after it.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns `text` as part of one line, with escapes such as `\n` and `\u{1b}`.
pub fn line(text: &str) -> Cow<'_, str> {
    replace(text, |_, character| Some(character.escape_default().to_string()))
}

/// As [`line()`] if stdout is a terminal. A program gets the name unchanged.
pub fn name(text: &str) -> Cow<'_, str> {
    if *STDOUT_IS_TERMINAL { line(text) } else { text.into() }
}

/// Returns `text` with its tabs and line endings, and with escapes such as `\u001b`. JSON keeps its meaning.
pub fn lines(text: &str) -> Cow<'_, str> {
    replace(text, |at, character| {
        let is_layout = matches!(character, '\t' | '\n') || text[at..].starts_with("\r\n");
        (!is_layout).then(|| format!("\\u{:04x}", u32::from(character)))
    })
}

/// Replaces each unsafe character for which `escape` returns a text.
fn replace(text: &str, escape: impl Fn(usize, char) -> Option<String>) -> Cow<'_, str> {
    let (mut escaped, mut copied) = (String::new(), 0);
    for (at, character) in text.char_indices().filter(|(_, character)| is_unsafe(*character)) {
        if let Some(replacement) = escape(at, character) {
            escaped.extend([&text[copied..at], &replacement]);
            copied = at + character.len_utf8();
        }
    }
    if copied == 0 { text.into() } else { (escaped + &text[copied..]).into() }
}

/// An output that escapes like [`lines`] if it is a terminal. A file or a pipe gets every byte unchanged.
pub struct Guarded<W> {
    pub out: W,
    pub is_terminal: bool,
}

/// Returns the guarded and locked stdout.
pub fn stdout() -> Guarded<io::StdoutLock<'static>> {
    Guarded { out: io::stdout().lock(), is_terminal: *STDOUT_IS_TERMINAL }
}

impl<W: IsTerminal> Guarded<W> {
    pub fn new(out: W) -> Self {
        Self { is_terminal: out.is_terminal(), out }
    }
}

impl<W: Write> Write for Guarded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return self.out.write(bytes);
        }
        for chunk in bytes.utf8_chunks() {
            write!(self.out, "{}{}", lines(chunk.valid()), chunk.invalid().escape_ascii())?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
