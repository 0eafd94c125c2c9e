//! Rewrites RE2's syntax, which the protocol prescribes, for `regex-syntax`.
//!
//! That parser has no `\Q..\E` or octal escapes, rejects a literal `{`, and gives a meaning to `\<`, and to `[`, `&&`
//! and `--` in a class. Its `\d`, `\s`, `\w` and `\b` are not limited to ASCII.

use crate::PatternError;

/// RE2's limit for `{n,m}`.
const REPEAT_MAX: u32 = 1_000;

/// The reason why an expression is invalid, in the words of Kafka's RE2 library.
type Invalid = &'static str;

pub fn translate(pattern: &str) -> Result<String, Invalid> {
    let mut translation = Translation { rest: pattern, output: String::new() };
    translation.expression().map(|()| translation.output)
}

/// Returns an error of the translated expression in the words of RE2.
pub fn reworded(error: PatternError) -> PatternError {
    let PatternError::Invalid(reason) = error else { return error };
    let is_class = reason.starts_with("Unicode property");
    PatternError::Invalid(
        if is_class { "invalid character class range" } else { "invalid or unsupported syntax" }.to_owned(),
    )
}

struct Translation<'a> {
    rest: &'a str,
    output: String,
}

/// The last thing that was translated, which decides whether a repetition may follow.
#[derive(Clone, Copy)]
enum Previous {
    Nothing,
    Operand,
    Repetition,
}

impl Translation<'_> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn literal(&mut self, code: u32) {
        match char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER) {
            special if regex_syntax::is_meta_character(special) || special == ':' => {
                self.output.extend(['\\', special]);
            }
            other => self.output.push(other),
        }
    }

    fn expression(&mut self) -> Result<(), Invalid> {
        let (mut depth, mut previous) = (0_usize, Previous::Nothing);
        while !self.rest.is_empty() {
            if self.repetition()? {
                previous = match previous {
                    Previous::Nothing => return Err("missing argument to repetition operator"),
                    Previous::Repetition => return Err("invalid nested repetition operator"),
                    Previous::Operand => Previous::Repetition,
                };
                continue;
            }
            previous = Previous::Operand;
            match self.next().unwrap_or_default() {
                '(' => {
                    depth += usize::from(self.group()?);
                    previous = Previous::Nothing;
                }
                ')' => {
                    depth = depth.checked_sub(1).ok_or("unexpected )")?;
                    self.output.push(')');
                }
                '|' => {
                    self.output.push('|');
                    previous = Previous::Nothing;
                }
                '[' => self.class()?,
                special @ ('.' | '^' | '$') => self.output.push(special),
                '\\' => self.escape()?,
                other => self.literal(other.into()),
            }
        }
        if depth == 0 { Ok(()) } else { Err("missing closing )") }
    }

    /// Copies a repetition operator, if one follows. A `{` that does not start one is a literal.
    fn repetition(&mut self) -> Result<bool, Invalid> {
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let length = if self.rest.starts_with(['*', '+', '?']) {
            1
        } else if let Some((bounds, _)) = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}'))
            && let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""))
            && is_number(min)
            && (max.is_empty() || is_number(max))
        {
            let [min, max] =
                [min, if max.is_empty() { min } else { max }].map(|it| it.parse().unwrap_or(u32::MAX));
            if min > max || max > REPEAT_MAX {
                return Err("invalid repeat count");
            }
            bounds.len() + 2
        } else {
            return Ok(false);
        };
        self.output += &self.rest[..length];
        self.rest = &self.rest[length..];
        // Laziness does not change whether a whole name matches.
        self.skip("?");
        Ok(true)
    }

    /// Translates the start of a group. Returns false for flags such as `(?i)`, which open none.
    fn group(&mut self) -> Result<bool, Invalid> {
        const UNSUPPORTED: Invalid = "invalid or unsupported Perl syntax";
        if self.rest.starts_with("?<=") || self.rest.starts_with("?<!") {
            return Err(UNSUPPORTED);
        }
        if self.skip("?P<") || self.skip("?<") {
            let is_word =
                |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
            self.rest =
                self.rest.split_once('>').filter(|(name, _)| is_word(name)).ok_or("invalid named capture")?.1;
        } else if self.skip("?") {
            let end = self.rest.find(|flag| !"imsU-".contains(flag)).ok_or(UNSUPPORTED)?;
            let flags;
            (flags, self.rest) = self.rest.split_at(end);
            let end = self.next().filter(|end| matches!(end, ':' | ')')).ok_or(UNSUPPORTED)?;
            if !flags.is_empty() || end == ':' {
                self.output += &format!("(?{flags}{end}");
            }
            return Ok(end == ':');
        }
        self.output += "(?:";
        Ok(true)
    }

    /// Translates an escape outside a class.
    fn escape(&mut self) -> Result<(), Invalid> {
        if self.skip("Q") {
            let quoted;
            (quoted, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            quoted.chars().for_each(|character| self.literal(character.into()));
        } else if self.rest.starts_with(['A', 'z', 'b', 'B']) {
            let assertion = self.next().unwrap_or_default();
            self.output += &format!(r"(?-u:\{assertion})");
        } else if !self.named_class()? {
            let code = self.escaped_character()?;
            self.literal(code);
        }
        Ok(())
    }

    /// Translates a class such as `\d` or `\p{Lu}` after its backslash, if one follows.
    fn named_class(&mut self) -> Result<bool, Invalid> {
        if !self.rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']) {
            return Ok(false);
        }
        let letter = self.next().unwrap_or_default();
        if !matches!(letter, 'p' | 'P') {
            let members = match letter.to_ascii_lowercase() {
                'd' => "0-9",
                's' => r"\t\n\f\r ",
                _ => "0-9A-Z_a-z",
            };
            self.output.extend([if letter.is_uppercase() { "[^" } else { "[" }, members, "]"]);
            return Ok(true);
        }
        let name;
        (name, self.rest) = match self.rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}'),
            None => self.rest.split_at_checked(1),
        }
        .ok_or("invalid character class range")?;
        let letter = if (letter == 'P') == name.starts_with('^') { 'p' } else { 'P' };
        match name.strip_prefix('^').unwrap_or(name) {
            // No text has a surrogate.
            "Cs" if letter == 'p' => self.output += r"\P{Any}",
            "Cs" => self.output += r"\p{Any}",
            name if name.starts_with(|it: char| it.is_ascii_uppercase()) && !name.contains(['=', ':']) => {
                self.output += &format!(r"\{letter}{{{name}}}");
            }
            _ => return Err("invalid character class range"),
        }
        Ok(true)
    }

    /// Returns the code of the character after a backslash.
    fn escaped_character(&mut self) -> Result<u32, Invalid> {
        let octal = self.rest.bytes().take(3).take_while(|digit| matches!(digit, b'0'..=b'7')).count();
        // A single digit other than 0 would be a backreference.
        let (digits, radix) = if octal > 1 || self.rest.starts_with('0') {
            (self.rest.split_at_checked(octal), 8)
        } else if self.skip("x{") {
            (self.rest.split_once('}'), 16)
        } else if self.skip("x") {
            (self.rest.split_at_checked(2), 16)
        } else {
            return match self.next().ok_or("trailing backslash at end of expression")? {
                control if let Some(index) = "abtnvfr".find(control).filter(|_| control != 'b') => {
                    Ok(7 + index as u32)
                }
                other if !other.is_ascii_alphanumeric() => Ok(other.into()),
                _ => Err("invalid escape sequence"),
            };
        };
        let digits = digits.and_then(|(digits, rest)| Some((u32::from_str_radix(digits, radix).ok()?, rest)));
        let code;
        (code, self.rest) = digits.ok_or("invalid escape sequence")?;
        Ok(code)
    }

    /// Translates a class after its `[`.
    fn class(&mut self) -> Result<(), Invalid> {
        let start = if self.skip("^") { "[^" } else { "[" };
        self.output += start;
        let mut is_first = true;
        while std::mem::take(&mut is_first) || !self.skip("]") {
            if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
                const NAMES: &str =
                    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
                if !NAMES.split(' ').any(|known| known == name.strip_prefix('^').unwrap_or(name)) {
                    return Err("invalid character class range");
                }
                self.output += &format!("[:{name}:]");
                self.rest = rest;
                continue;
            }
            let before = self.rest;
            if self.skip(r"\") && self.named_class()? {
                continue;
            }
            self.rest = before;
            let low = self.class_character()?;
            self.literal(low);
            if !self.rest.starts_with("-]") && self.skip("-") {
                let high = Some(self.class_character()?).filter(|high| *high >= low);
                self.output.push('-');
                self.literal(high.ok_or("invalid character class range")?);
            }
        }
        self.output.push(']');
        Ok(())
    }

    fn class_character(&mut self) -> Result<u32, Invalid> {
        match self.next().ok_or("missing closing ]")? {
            '\\' => self.escaped_character(),
            other => Ok(other.into()),
        }
    }
}
