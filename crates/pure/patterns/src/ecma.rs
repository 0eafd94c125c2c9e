//! Rewrites the lenient syntax of ECMA 262, annex B, for `fancy-regex`.
//!
//! Schemas are written for validators in Java too. So `\p{…}`, `\h`, `\R`, `\Q…\E`, `\x{…}`, `\A`, `\z`, `\Z`, flags
//! and possessive repetitions have Java's meaning, where ECMA 262 would see letters or an error.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::java::{HORIZONTAL_SPACE, posix_class};

const SPACE: &str = r"\t-\r\x20\xA0\x{1680}\x{2000}-\x{200A}\x{2028}\x{2029}\x{202F}\x{205F}\x{3000}\x{FEFF}";
const LINE_BREAK: &str = r"(?:\r\n|[\n-\r\x85\x{2028}\x{2029}])";
const ALL: &str = r"\x00-\x{10FFFF}";
const HIGH_SURROGATES: [u32; 2] = [0xD800, 0xDBFF];
const LOW_SURROGATES: [u32; 2] = [0xDC00, 0xDFFF];

type Invalid = &'static str;

pub fn translate(pattern: &str) -> Result<String, Invalid> {
    // The meaning of `\1` and `\k<name>` depends on the groups, also on later ones.
    let mut first = Translation { rest: pattern, ..Translation::default() };
    first.expression()?;
    if !first.has_references {
        return Ok(first.output);
    }
    let mut second = Translation { rest: pattern, known: first.found, ..Translation::default() };
    second.expression().map(|()| second.output)
}

#[derive(Default)]
struct Groups<'a> {
    count: usize,
    names: BTreeMap<&'a str, usize>,
}

#[derive(Default)]
struct Translation<'a> {
    rest: &'a str,
    output: String,
    known: Groups<'a>,
    found: Groups<'a>,
    has_references: bool,
}

/// What an escape or a character stands for.
enum Member {
    Code(u32),
    /// A class in brackets.
    Class(String),
}

impl<'a> Translation<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Returns the text between two delimiters, if the first follows, and the text after them.
    fn delimited(&self, open: char, close: char) -> Option<(&'a str, &'a str)> {
        self.rest.strip_prefix(open)?.split_once(close)
    }

    fn quoted(&mut self) -> &'a str {
        let quoted;
        (quoted, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        quoted
    }

    fn expression(&mut self) -> Result<(), Invalid> {
        loop {
            self.repetition();
            match self.next() {
                None => return Ok(()),
                Some('(') => self.group()?,
                Some('[') => self.class()?,
                Some('\\') => self.escape()?,
                Some(brace @ ('{' | '}' | ']')) => self.output.extend(['\\', brace]),
                Some(other) => self.output.push(other),
            }
        }
    }

    /// Copies `{n}`, `{n,}` or `{n,m}`. Any other brace is a literal.
    fn repetition(&mut self) {
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if let Some((bounds, rest)) = self.delimited('{', '}')
            && let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""))
            && !min.is_empty()
            && is_number(min)
            && is_number(max)
        {
            self.output.extend(["{", bounds, "}"]);
            self.rest = rest;
        }
    }

    /// Translates the start of a group. Named groups become numbered ones.
    fn group(&mut self) -> Result<(), Invalid> {
        self.output.push('(');
        let is_behind = self.rest.starts_with("?<=") || self.rest.starts_with("?<!");
        if !is_behind && (self.skip("?<") || self.skip("?P<")) {
            let name;
            (name, self.rest) = self.rest.split_once('>').ok_or("a group's name has no end")?;
            self.found.count += 1;
            self.found.names.insert(name, self.found.count);
        } else if !self.rest.starts_with('?') {
            self.found.count += 1;
        }
        Ok(())
    }

    /// Translates an escape outside a class.
    fn escape(&mut self) -> Result<(), Invalid> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let reference = match self.rest.strip_prefix("k<").and_then(|rest| rest.split_once('>')) {
            Some((name, rest)) => Some((self.known.names.get(name).copied(), rest)),
            None if digits > 0 && !self.rest.starts_with('0') => {
                let (number, rest) = self.rest.split_at(digits);
                Some((number.parse().ok().filter(|it| *it <= self.known.count), rest))
            }
            None => None,
        };
        self.has_references |= reference.is_some();
        if let Some((Some(number), rest)) = reference {
            self.rest = rest;
            self.output += &format!(r"(?:\{number})");
        } else if self.skip("Q") {
            regex_syntax::escape_into(self.quoted(), &mut self.output);
        } else if self.skip("R") {
            self.output += LINE_BREAK;
        } else if self.rest.starts_with(['b', 'B', 'A', 'z', 'Z']) {
            let assertion = self.next().unwrap_or_default();
            self.output.extend(['\\', assertion]);
        } else {
            match self.escaped()? {
                Member::Class(class) => self.output += &class,
                Member::Code(code) if char::from_u32(code).is_some() => write_code(&mut self.output, code),
                Member::Code(code) => self.write_class(false, &[[code, code]], ""),
            }
        }
        Ok(())
    }

    /// Reads what follows a backslash, where that is the same inside and outside a class.
    fn escaped(&mut self) -> Result<Member, Invalid> {
        let before = self.rest;
        let letter = self.next().ok_or("the expression ends with a backslash")?;
        let negation = if letter.is_uppercase() { "^" } else { "" };
        let class = |members: &str| Ok(Member::Class(format!("[{negation}{members}]")));
        Ok(Member::Code(match letter {
            'd' | 'D' => return class("0-9"),
            'w' | 'W' => return class("0-9A-Z_a-z"),
            's' | 'S' => return class(SPACE),
            'h' | 'H' => return class(HORIZONTAL_SPACE),
            'p' | 'P' if let Some(name) = self.property() => match posix_class(name) {
                Some(name) => return class(&format!("[:{name}:]")),
                None if letter == 'p' => return Ok(Member::Class(format!(r"\p{{{name}}}"))),
                None => return Ok(Member::Class(format!(r"\P{{{name}}}"))),
            },
            'b' => 8,
            't' => 9,
            'n' => 10,
            'v' => 11,
            'f' => 12,
            'r' => 13,
            'c' if self.rest.starts_with(|it: char| it.is_ascii_alphabetic()) => {
                self.next().map_or(0, u32::from) % 32
            }
            'c' => {
                self.rest = before;
                '\\'.into()
            }
            '0'..='7' => {
                let digits_max = if letter < '4' { 3 } else { 2 };
                let digits = before.bytes().take(digits_max).take_while(|it| matches!(it, b'0'..=b'7'));
                self.rest = &before[digits.clone().count()..];
                digits.fold(0, |code, digit| code * 8 + u32::from(digit - b'0'))
            }
            'x' => self.hexadecimal(2).unwrap_or(letter.into()),
            'u' => self.hexadecimal(4).map_or(letter.into(), |code| self.with_low_surrogate(code)),
            other => other.into(),
        }))
    }

    /// Reads the name after `\p`: one in braces, or the letter of a general category.
    fn property(&mut self) -> Option<&'a str> {
        let letter = || self.rest.split_at_checked(1).filter(|it| "CLMNPSZ".contains(it.0));
        let name;
        (name, self.rest) = self.delimited('{', '}').or_else(letter)?;
        Some(name)
    }

    /// Reads this many hexadecimal digits, or any number of them in braces.
    fn hexadecimal(&mut self, count: usize) -> Option<u32> {
        let (digits, rest) = self.delimited('{', '}').or_else(|| self.rest.split_at_checked(count))?;
        let code = u32::from_str_radix(digits, 16).ok().filter(|it| *it <= char::MAX.into());
        code.filter(|_| !digits.starts_with('+')).inspect(|_| self.rest = rest)
    }

    /// Joins a high surrogate with the escape of a low one, if that follows.
    fn with_low_surrogate(&mut self, code: u32) -> u32 {
        let before = self.rest;
        if is_within(code, HIGH_SURROGATES)
            && self.skip(r"\u")
            && let Some(low) = self.hexadecimal(4).filter(|it| is_within(*it, LOW_SURROGATES))
        {
            return joined(code, low);
        }
        self.rest = before;
        code
    }

    /// Translates a class after its `[`. A hyphen beside a class escape is a hyphen.
    fn class(&mut self) -> Result<(), Invalid> {
        let (is_negated, mut ranges, mut classes) = (self.skip("^"), Vec::new(), String::new());
        while !self.skip("]") {
            if self.skip(r"\Q") {
                ranges.extend(self.quoted().chars().map(|it| [u32::from(it); 2]));
                continue;
            }
            let first = self.member()?;
            let last =
                if !self.rest.starts_with("-]") && self.skip("-") { Some(self.member()?) } else { None };
            let members = match (first, last) {
                (Member::Code(low), Some(Member::Code(high))) if low > high => {
                    return Err("a range in a class is out of order");
                }
                (Member::Code(low), Some(Member::Code(high))) => {
                    ranges.push([low, high]);
                    continue;
                }
                (first, Some(last)) => vec![first, Member::Code('-'.into()), last],
                (first, None) => vec![first],
            };
            for member in members {
                match member {
                    Member::Code(code) => ranges.push([code, code]),
                    Member::Class(class) => classes += &class,
                }
            }
        }
        self.write_class(is_negated, &ranges, &classes);
        Ok(())
    }

    fn member(&mut self) -> Result<Member, Invalid> {
        match self.next().ok_or("a class has no closing ]")? {
            '\\' => self.escaped(),
            other => Ok(Member::Code(other.into())),
        }
    }

    /// Writes a class of code points for one of UTF-16 units. A high surrogate stands for all characters that start
    /// with it, so a low surrogate after it has nothing left to match.
    fn write_class(&mut self, is_negated: bool, ranges: &[[u32; 2]], classes: &str) {
        let mut members = classes.to_owned();
        for &[low, high] in ranges {
            let clip = |[start, end]: [u32; 2]| {
                (low <= end && high >= start).then(|| [low.max(start), high.min(end)])
            };
            let astral = clip(HIGH_SURROGATES).map(|[low, high]| [joined(low, 0xDC00), joined(high, 0xDFFF)]);
            for [low, high] in
                [clip([0, 0xD7FF]), clip([0xE000, char::MAX.into()]), astral].into_iter().flatten()
            {
                write_code(&mut members, low);
                if high > low {
                    members.push('-');
                    write_code(&mut members, high);
                }
            }
        }
        match (members.is_empty(), is_negated) {
            (false, false) => self.output.extend(["[", &members, "]"]),
            (false, true) => self.output.extend(["[^", &members, "]"]),
            (true, true) => self.output.extend(["[", ALL, "]"]),
            (true, false) if ranges.is_empty() => self.output.extend(["[^", ALL, "]"]),
            (true, false) => self.output += "(?:a{0})",
        }
    }
}

fn is_within(code: u32, [start, end]: [u32; 2]) -> bool {
    (start..=end).contains(&code)
}

fn joined(high: u32, low: u32) -> u32 {
    0x1_0000 + ((high - HIGH_SURROGATES[0]) << 10) + (low - LOW_SURROGATES[0])
}

fn write_code(output: &mut String, code: u32) {
    match char::from_u32(code) {
        Some(char) if char.is_ascii_alphanumeric() => output.push(char),
        _ => write!(output, r"\x{{{code:X}}}").expect("invariant: writing to a string succeeds"),
    }
}
