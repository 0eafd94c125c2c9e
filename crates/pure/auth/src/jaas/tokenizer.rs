//! Splits JAAS text into tokens by the rules of `java.io.StreamTokenizer`.
//!
//! One difference: a word may start with a digit, a dot or a hyphen, which Java rejects.

use std::iter::Peekable;
use std::mem;
use std::str::Chars;

use super::JaasError;
use crate::Secret;

/// The two forms of JAAS text. `*` is a letter in files only.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    File,
    Config,
}

#[derive(PartialEq, Eq)]
pub enum Token {
    /// A word or a quoted string.
    Text(Secret),
    Symbol(char),
    End,
}

/// A line and a column.
type Position = (usize, usize);

/// A stream of tokens with one token of look-ahead.
pub struct Tokenizer<'a> {
    chars: Peekable<Chars<'a>>,
    syntax: Syntax,
    /// The position of the next character.
    position: Position,
    token: Token,
    token_start: Position,
    /// The first quote that its line does not close. Java accepts that, but it is the likely cause of a later error.
    open_quote: Option<Position>,
}

impl<'a> Tokenizer<'a> {
    pub fn new(text: &'a str, syntax: Syntax) -> Self {
        let chars = text.chars().peekable();
        let mut tokenizer = Self {
            chars,
            syntax,
            position: (1, 1),
            token: Token::End,
            token_start: (1, 1),
            open_quote: None,
        };
        tokenizer.advance();
        tokenizer
    }

    pub fn peek(&self) -> &Token {
        &self.token
    }

    /// Consumes the next token if it is `symbol`, and returns whether it was.
    pub fn skip(&mut self, symbol: char) -> bool {
        let is_next = self.token == Token::Symbol(symbol);
        if is_next {
            self.advance();
        }
        is_next
    }

    /// Consumes `symbol`, or fails with `problem`.
    pub fn symbol(&mut self, symbol: char, problem: &'static str) -> Result<(), JaasError> {
        if self.skip(symbol) { Ok(()) } else { Err(self.error(problem)) }
    }

    /// Consumes a word or a quoted string, or fails with `problem`.
    pub fn text(&mut self, problem: &'static str) -> Result<Secret, JaasError> {
        let Token::Text(text) = &mut self.token else { return Err(self.error(problem)) };
        let text = mem::take(text);
        self.advance();
        Ok(text)
    }

    /// Returns the error for an unexpected token.
    pub fn error(&self, problem: &'static str) -> JaasError {
        match self.open_quote {
            Some((line, column)) => {
                JaasError { line, column, problem: "the quote is not closed on this line" }
            }
            None => self.error_here(problem),
        }
    }

    /// Returns an error at the next token.
    pub fn error_here(&self, problem: &'static str) -> JaasError {
        JaasError { line: self.token_start.0, column: self.token_start.1, problem }
    }

    fn advance(&mut self) {
        self.token = loop {
            self.token_start = self.position;
            match self.next_if(|_| true) {
                None => break Token::End,
                Some('\0'..=' ') => {}
                Some('/') => self.skip_comment(),
                Some(quote @ ('"' | '\'')) => break Token::Text(self.quoted(quote)),
                Some(first) if is_letter(first, self.syntax) => break Token::Text(self.word(first)),
                Some(symbol) => break Token::Symbol(symbol),
            }
        };
    }

    fn next_if(&mut self, accept: impl FnOnce(char) -> bool) -> Option<char> {
        let next = self.chars.next_if(|c| accept(*c))?;
        let ends_line = next == '\n' || next == '\r' && self.chars.peek() != Some(&'\n');
        let (line, column) = self.position;
        self.position = if ends_line { (line + 1, 1) } else { (line, column + 1) };
        Some(next)
    }

    fn next_in_line(&mut self) -> Option<char> {
        self.next_if(|c| c != '\n' && c != '\r')
    }

    /// Skips a block comment, or the rest of the line: a single slash starts a comment too.
    fn skip_comment(&mut self) {
        if self.next_if(|c| c == '*').is_none() {
            while self.next_in_line().is_some() {}
            return;
        }
        while let Some(next) = self.next_if(|_| true) {
            if next == '*' && self.next_if(|c| c == '/').is_some() {
                return;
            }
        }
    }

    fn word(&mut self, first: char) -> Secret {
        let syntax = self.syntax;
        let mut word = String::from(first);
        while let Some(next) = self.next_if(|c| is_letter(c, syntax)) {
            word.push(next);
        }
        word.into()
    }

    fn quoted(&mut self, quote: char) -> Secret {
        let mut text = String::new();
        while let Some(next) = self.next_in_line() {
            match next {
                '\\' => text.extend(self.escape()),
                _ if next == quote => return text.into(),
                _ => text.push(next),
            }
        }
        self.open_quote.get_or_insert(self.token_start);
        text.into()
    }

    /// Reads the characters after a backslash.
    fn escape(&mut self) -> Option<char> {
        Some(match self.next_if(|_| true)? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first as u8 - b'0';
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.next_if(|c| c.is_digit(8)) else { break };
                    code = code * 8 + (digit as u8 - b'0');
                }
                char::from(code)
            }
            other => other,
        })
    }
}

fn is_letter(c: char, syntax: Syntax) -> bool {
    c.is_ascii_alphanumeric()
        || matches!(c, '.' | '-' | '_' | '$' | '\u{a0}'..)
        || c == '*' && syntax == Syntax::File
}
