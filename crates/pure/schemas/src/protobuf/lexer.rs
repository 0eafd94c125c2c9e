//! Splits `.proto` text into tokens, and reads the constants that options have as values.

use std::borrow::Cow;

use ottla_budget::{Budget, OverBudget};

use super::ast::{Constant, Fault, Offset, deeper, fail};
use super::memory::{Buffer, Charge};

/// The steps of reading a token, and the bytes of tokens and comments that take one more.
const TOKEN_STEPS: u64 = 3;
const BYTES_PER_STEP: usize = 4;

const INVALID_STRING: &str = "the string has an invalid escape, or does not end in its line";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    /// A keyword or a name, with its dots.
    Word(&'a str),
    Number(&'a str),
    /// A string without its quotes, with its escapes.
    Text(&'a [u8]),
    Symbol(char),
    End,
}

/// A position in a text, with the token that starts there.
#[derive(Debug)]
pub struct Lexer<'a> {
    text: &'a str,
    rest: &'a str,
    pub token: Token<'a>,
    pub at: Offset,
    pub budget: &'a Budget,
}

/// Returns whether the lexer reads this as a word without dots. Other registries allow hyphens in names.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_') && name.bytes().all(is_name_byte)
}

/// Returns whether this is a list of names with dots between them, and possibly a dot in front.
pub fn is_dotted_name(name: &str) -> bool {
    name.strip_prefix('.').unwrap_or(name).split('.').all(is_name)
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str, budget: &'a Budget) -> Result<Self, Fault> {
        let mut lexer = Self { text, rest: text, token: Token::End, at: None, budget };
        lexer.advance()?;
        Ok(lexer)
    }

    /// Moves to the next token, and returns the current one.
    pub fn advance(&mut self) -> Result<Token<'a>, Fault> {
        let before = self.rest.len();
        self.skip_comments()?;
        let next = match *self.rest.as_bytes() {
            [] => Token::End,
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                let is_hex = self.rest.starts_with("0x") || self.rest.starts_with("0X");
                Token::Number(self.take(|before, byte| match byte {
                    b'+' | b'-' => !is_hex && matches!(before, b'e' | b'E'),
                    _ => byte == b'.' || is_name_byte(byte),
                }))
            }
            [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'.', ..] => {
                Token::Word(self.take(|_, byte| byte == b'.' || is_name_byte(byte)))
            }
            [quote @ (b'"' | b'\''), ..] => {
                let (inside, mut length) = (&self.rest.as_bytes()[1..], 0);
                loop {
                    match inside.get(length) {
                        Some(byte) if *byte == quote => break,
                        Some(b'\n') | None => return fail(self.at, INVALID_STRING),
                        Some(byte) => length += 1 + usize::from(*byte == b'\\'),
                    }
                }
                self.rest = &self.rest[length + 2..];
                Token::Text(&inside[..length])
            }
            _ => {
                let mut chars = self.rest.chars();
                let symbol = chars.next().unwrap_or_default();
                self.rest = chars.as_str();
                Token::Symbol(symbol)
            }
        };
        self.budget.spend(TOKEN_STEPS + ((before - self.rest.len()) / BYTES_PER_STEP) as u64)?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    fn skip_comments(&mut self) -> Result<(), Fault> {
        loop {
            self.rest = self.rest.trim_start_matches(|it: char| it.is_whitespace() || it == '\u{feff}');
            self.at = Some(self.text.len() - self.rest.len());
            if self.rest.starts_with("//") {
                self.rest = self.rest.split_once(['\n', '\r']).map_or("", |it| it.1);
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let Some((_, rest)) = comment.split_once("*/") else {
                    return fail(self.at, "the comment does not end");
                };
                self.rest = rest;
            } else {
                return Ok(());
            }
        }
    }

    /// Takes one byte, and the following ones while `continues` holds for the byte before each and itself.
    fn take(&mut self, continues: impl Fn(u8, u8) -> bool) -> &'a str {
        let length = 1 + self.rest.as_bytes().windows(2).take_while(|it| continues(it[0], it[1])).count();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    pub fn unexpected<T>(&self, expected: &str) -> Result<T, Fault> {
        let found = match &self.token {
            Token::Word(text) | Token::Number(text) => format!("'{text:.40}'"),
            Token::Text(_) => "a string".to_owned(),
            Token::Symbol(symbol) => format!("{symbol:?}"),
            Token::End => "the end of the schema".to_owned(),
        };
        fail(self.at, format!("expected {expected}, but found {found}"))
    }

    /// Skips the current token if it is this symbol.
    pub fn accept(&mut self, symbol: char) -> Result<bool, Fault> {
        Ok(self.token == Token::Symbol(symbol) && self.advance().map(|_| true)?)
    }

    /// Skips the current token if it is this keyword.
    pub fn keyword(&mut self, word: &str) -> Result<bool, Fault> {
        Ok(self.token == Token::Word(word) && self.advance().map(|_| true)?)
    }

    pub fn expect(&mut self, symbol: char) -> Result<(), Fault> {
        if self.accept(symbol)? { Ok(()) } else { self.unexpected(&format!("'{symbol}'")) }
    }

    pub fn name(&mut self) -> Result<String, Fault> {
        match self.token {
            Token::Word(word) if is_name(word) => {
                self.advance().and_then(|_| Ok(self.budget.string(word)?))
            }
            _ => self.unexpected("a name"),
        }
    }

    /// Reads a name with dots, which may have spaces around them.
    pub fn dotted_name(&mut self) -> Result<Cow<'a, str>, Fault> {
        let (at, Token::Word(first)) = (self.at, self.token) else { return self.unexpected("a name") };
        let (mut last, mut rest) = (first, Buffer::new(self.budget));
        self.advance()?;
        while let Token::Word(word) = self.token
            && (last.ends_with('.') || word.starts_with('.'))
        {
            rest.text(if rest.is_empty() { first } else { "" })?;
            rest.text(word)?;
            self.advance()?;
            last = word;
        }
        let name = if rest.is_empty() { Cow::Borrowed(first) } else { Cow::Owned(rest.keep_text()?) };
        if is_dotted_name(&name) { Ok(name) } else { fail(at, format!("'{name:.40}' is not a valid name")) }
    }

    /// Reads a string. Adjacent strings are one.
    fn bytes(&mut self) -> Result<Vec<u8>, Fault> {
        let mut all = Vec::new();
        while let Token::Text(text) = self.token {
            if !unescape(text, &mut all, self.budget)? {
                return fail(self.at, INVALID_STRING);
            }
            self.advance()?;
        }
        Ok(all)
    }

    pub fn string(&mut self) -> Result<String, Fault> {
        let at = self.at;
        match self.token {
            Token::Text(_) => {
                String::from_utf8(self.bytes()?).or_else(|_| fail(at, "the string is not UTF-8"))
            }
            _ => self.unexpected("a string"),
        }
    }

    pub fn integer(&mut self) -> Result<i32, Fault> {
        let at = self.at;
        if !matches!(self.token, Token::Number(_) | Token::Symbol('-')) {
            return self.unexpected("a number");
        }
        match self.number()? {
            Constant::Integer(value) if i32::try_from(value).is_ok() => Ok(value as i32),
            _ => fail(at, "the number is not an integer of 32 bits"),
        }
    }

    fn number(&mut self) -> Result<Constant, Fault> {
        let sign: i8 = if self.accept('-')? { -1 } else { self.accept('+').map(|_| 1)? };
        let (Token::Number(text) | Token::Word(text)) = self.token else {
            return self.unexpected("a value");
        };
        let integer = match text.as_bytes() {
            [b'0', b'x' | b'X', ..] => u64::from_str_radix(&text[2..], 16),
            [b'0', ..] => u64::from_str_radix(text, 8),
            _ => text.parse(),
        };
        let float = || text.parse::<f64>().or_else(|_| text.trim_end_matches(['f', 'F']).parse());
        let constant = match integer.map(|it| i128::from(it) * i128::from(sign)) {
            Ok(value) if value >= i64::MIN.into() => Constant::Integer(value),
            _ => Constant::Float(float().or_else(|_| self.unexpected("a number"))? * f64::from(sign)),
        };
        self.advance().map(|_| constant)
    }

    /// Reads a value, or a list of values in brackets.
    pub fn constants(&mut self, depth: usize) -> Result<Constant, Fault> {
        if !self.accept('[')? {
            return self.constant(depth);
        }
        let mut items = Vec::new();
        while !self.accept(']')? {
            self.budget.push(&mut items, self.constant(depth)?)?;
            self.accept(',')?;
        }
        Ok(Constant::List(items))
    }

    fn constant(&mut self, depth: usize) -> Result<Constant, Fault> {
        let end = match self.token {
            Token::Text(_) => return self.bytes().map(Constant::Text),
            Token::Word(_) => return Ok(Constant::Word(self.budget.string(&self.dotted_name()?)?)),
            Token::Symbol('{') => '}',
            Token::Symbol('<') => '>',
            _ => return self.number(),
        };
        let (depth, mut members) = (deeper(depth, self.at)?, Vec::new());
        self.advance()?;
        while !self.accept(end)? {
            let name = self.member_name()?;
            self.accept(':')?;
            self.budget.push(&mut members, (name, self.constants(depth)?))?;
            let _ = self.accept(',')? || self.accept(';')?;
        }
        Ok(Constant::Message(members))
    }

    fn member_name(&mut self) -> Result<String, Fault> {
        if !self.accept('[')? {
            return self.name();
        }
        let mut name = Buffer::new(self.budget);
        write!(name, "[{}", self.dotted_name()?)?;
        while self.accept('/')? {
            write!(name, "/{}", self.dotted_name()?)?;
        }
        self.expect(']')?;
        name.text("]")?;
        Ok(name.keep_text()?)
    }
}

/// Appends the bytes that the inside of a string stands for. Returns whether all its escapes are valid.
pub fn unescape(mut text: &[u8], bytes: &mut Vec<u8>, budget: &Budget) -> Result<bool, OverBudget> {
    // No escape is shorter than its bytes.
    budget.reserve(bytes, text.len())?;
    budget.spend((text.len() / BYTES_PER_STEP) as u64)?;
    while let Some(&byte) = text.split_off_first() {
        if byte != b'\\' {
            bytes.push(byte);
        } else if read_escape(&mut text, bytes).is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn read_escape(rest: &mut &[u8], bytes: &mut Vec<u8>) -> Option<()> {
    if matches!(rest.first()?, b'0'..=b'7') {
        bytes.push(read_digits(rest, 8, 3)? as u8);
        return Some(());
    }
    match *rest.split_off_first()? {
        b'x' | b'X' => bytes.push(read_digits(rest, 16, 2)? as u8),
        letter @ (b'u' | b'U') => {
            let mut code = read_digits(rest, 16, if letter == b'u' { 4 } else { 8 })?;
            if (0xd800..0xdc00).contains(&code) {
                *rest = rest.strip_prefix(b"\\u")?;
                code = 0x10000 + ((code - 0xd800) << 10) + read_digits(rest, 16, 4)?.checked_sub(0xdc00)?;
            }
            bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
        }
        // The control characters 7 to 13 have letters. Any other character stands for itself.
        other => bytes.push(b"abtnvfr".iter().position(|it| *it == other).map_or(other, |it| it as u8 + 7)),
    }
    Some(())
}

fn read_digits(rest: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count = rest.iter().take(count_max).take_while(|it| char::from(**it).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(rest.split_off(..count)?).ok()?, radix).ok()
}
