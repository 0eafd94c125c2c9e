//! Compiles regular expressions in RE2 syntax, which the protocol prescribes, for matching topic names.
//!
//! The `regex` crate matches in linear time as RE2 does, but its syntax differs: it has no `\Q..\E` or octal escapes,
//! rejects a literal `{`, and gives a meaning to `\<`, and to `[`, `&&` and `--` in a class. The translation writes
//! every literal as a byte escape. Topic names are ASCII, so all other characters become one byte that never matches.

use regex::bytes::{Regex, RegexBuilder};

/// The most memory of a compiled expression. It also bounds the time to match one character.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// RE2's limit for `{n,m}`.
const REPEAT_MAX: u32 = 1_000;

/// The reason why an expression is invalid, in the words of Kafka's RE2 library.
type Invalid = &'static str;

/// Compiles `pattern` so that it must match a whole name.
pub fn compile(pattern: &str) -> Result<Regex, Invalid> {
    let mut translation = Translation { rest: pattern, output: String::new() };
    translation.expression()?;
    let mut builder = RegexBuilder::new(&format!(r"\A(?:{})\z", translation.output));
    builder.unicode(false).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "expression too large",
        _ => "invalid or unsupported syntax",
    })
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
        self.output += &format!(r"\x{:02X}", code.min(0xff));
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
            self.output += &format!(r"(?:\{assertion})");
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
            self.output.extend(['\\', letter]);
            return Ok(true);
        }
        let name;
        (name, self.rest) = match self.rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}'),
            None => self.rest.split_at_checked(1),
        }
        .ok_or("invalid character class range")?;
        // The characters of each Unicode class that a topic name can contain.
        let members = match name.strip_prefix('^').unwrap_or(name) {
            "Any" => r"\x00-\xFF",
            "L" | "Latin" => "a-zA-Z",
            "Ll" => "a-z",
            "Lu" => "A-Z",
            "N" | "Nd" => "0-9",
            "P" => r"._\-",
            "Pc" => "_",
            "Pd" => r"\-",
            "Po" => ".",
            "Common" => r"0-9._\-",
            other if other.starts_with(|first: char| first.is_ascii_uppercase()) => r"\xFF",
            _ => return Err("invalid character class range"),
        };
        let negation = if (letter == 'P') == name.starts_with('^') { "" } else { "^" };
        self.output += &format!("[{negation}{members}]");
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
                // No topic name contains a control character, so one stands for all.
                'a' | 'f' | 't' | 'n' | 'r' | 'v' => Ok(u32::from(b'\n')),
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

#[cfg(test)]
mod tests {
    use super::compile;

    const NAMES: [&str; 9] = ["re-a", "re-ab", "pre-a", "RE-A", "a.b", "a_b", "aab", "a-1", "A"];

    #[test]
    fn pattern_matches_whole_names_by_re2_rules() {
        for (pattern, expected) in [
            ("re-[a-c]", "re-a"),
            ("re-a|aab", "re-a aab"),
            ("(^re-.*)|(^a_b$)", "re-a re-ab a_b"),
            ("(?i)re-a", "re-a RE-A"),
            ("(?P<x>r)(?i:E)-a+?", "re-a"),
            (r"\Qa.b\E", "a.b"),
            (r"\Qa.b", "a.b"),
            (r"a\056b|\x41|\x{61}ab", "a.b aab A"),
            ("a{2}b|a{,1}|a{", "aab"),
            ("a[[_]b|a[.&&]b", "a.b a_b"),
            ("a[]_-]1|a[+--]b", "a-1"),
            (r"a[^\d[:alpha:]]b", "a.b a_b"),
            (r"\p{Lu}+|a\PL\pN|\p{Greek}+", "a-1 A"),
            (r"[a-é]+|\<A|é", "aab"),
        ] {
            let regex = compile(pattern).unwrap_or_else(|reason| panic!("{pattern}: {reason}"));
            let matched: Vec<_> = NAMES.into_iter().filter(|name| regex.is_match(name.as_bytes())).collect();
            assert_eq!(matched.join(" "), expected, "{pattern}");
        }
    }

    #[test]
    fn invalid_pattern_is_rejected_with_its_reason() {
        for (pattern, reason) in [
            ("[", "missing closing ]"),
            ("(a", "missing closing )"),
            ("a)(b", "unexpected )"),
            ("*a", "missing argument to repetition operator"),
            ("a**", "invalid nested repetition operator"),
            ("a{1001}", "invalid repeat count"),
            ("a{2,1}", "invalid repeat count"),
            ("(?=a)", "invalid or unsupported Perl syntax"),
            ("(?x)a", "invalid or unsupported Perl syntax"),
            (r"(a)\1", "invalid escape sequence"),
            (r"a\", "trailing backslash at end of expression"),
            ("[z-a]", "invalid character class range"),
            ("[[:word_:]]", "invalid character class range"),
            ("((a{1000}){1000}){1000}", "expression too large"),
        ] {
            assert_eq!(compile(pattern).err(), Some(reason), "{pattern}");
        }
    }
}
