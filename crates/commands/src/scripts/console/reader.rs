//! Parses the console producer's lines: a value, optionally preceded by headers and a key.

use ottla_auth::JavaPattern;

use super::{Properties, is_true};

/// How a line is taken apart.
#[derive(Debug)]
pub struct LineReader {
    key_separator: Option<String>,
    headers: Option<HeaderSyntax>,
    ignore_error: bool,
    null_marker: Option<String>,
}

#[derive(Debug)]
struct HeaderSyntax {
    delimiter: String,
    separator: JavaPattern,
    key_separator: String,
}

/// A parsed line.
#[derive(Debug, PartialEq, Eq)]
pub struct Line<'a> {
    pub key: Option<&'a str>,
    pub value: Option<&'a str>,
    pub headers: Vec<(&'a str, Option<&'a str>)>,
}

impl LineReader {
    pub fn new(properties: &Properties) -> Result<Self, String> {
        let text =
            |name: &str, default: &str| properties.get(name).map_or(default, String::as_str).to_owned();
        let key_separator = text("key.separator", "\t");
        let separator = text("headers.separator", ",");
        let headers = HeaderSyntax {
            delimiter: text("headers.delimiter", "\t"),
            separator: JavaPattern::new(&separator)
                .map_err(|_| format!("headers.separator {separator} is an invalid regex"))?,
            key_separator: text("headers.key.separator", ":"),
        };
        let null_marker = properties.get("null.marker").cloned();
        let named = [
            ("headers.delimiter", Some(&headers.delimiter)),
            ("headers.separator", Some(&separator)),
            ("headers.key.separator", Some(&headers.key_separator)),
            ("null.marker", null_marker.as_ref()),
        ];
        for (at, (one, text)) in named.iter().enumerate() {
            let rest = named.get(at + 1..).unwrap_or_default();
            if let Some((other, _)) = rest.iter().find(|(_, other)| other == text && other.is_some()) {
                let (one, other) = if *other == "null.marker" { (other, one) } else { (one, other) };
                return Err(format!("{one} and {other} may not be equal"));
            }
        }
        if null_marker.as_ref() == Some(&key_separator) {
            return Err("null.marker and key.separator may not be equal".into());
        }
        Ok(Self {
            key_separator: is_true(properties, "parse.key", false).then_some(key_separator),
            headers: is_true(properties, "parse.headers", false).then_some(headers),
            ignore_error: is_true(properties, "ignore.error", false),
            null_marker,
        })
    }

    /// Takes a line apart. Errors name the line, counted from 1.
    pub fn read<'a>(&self, line: &'a str, number: u64) -> Result<Line<'a>, String> {
        let mut rest = line;
        let mut headers = Vec::new();
        if let Some(syntax) = &self.headers
            && let Some(text) = self.part(line, &mut rest, &syntax.delimiter, "headers delimiter", number)?
            && self.not_null(text).is_some()
        {
            headers = self.headers(syntax, text, number)?;
        }
        let key = match &self.key_separator {
            Some(separator) => self.part(line, &mut rest, separator, "key separator", number)?,
            None => None,
        };
        Ok(Line { key: key.and_then(|key| self.not_null(key)), value: self.not_null(rest), headers })
    }

    fn not_null<'a>(&self, text: &'a str) -> Option<&'a str> {
        (self.null_marker.as_deref() != Some(text)).then_some(text)
    }

    fn part<'a>(
        &self,
        line: &str,
        rest: &mut &'a str,
        separator: &str,
        what: &str,
        number: u64,
    ) -> Result<Option<&'a str>, String> {
        match rest.split_once(separator) {
            Some((part, after)) => {
                *rest = after;
                Ok(Some(part))
            }
            None if self.ignore_error => Ok(None),
            None => Err(format!("No {what} found on line number {number}: '{line}'")),
        }
    }

    fn headers<'a>(
        &self,
        syntax: &HeaderSyntax,
        text: &'a str,
        number: u64,
    ) -> Result<Vec<(&'a str, Option<&'a str>)>, String> {
        let header = |pair: &'a str| match pair.split_once(&syntax.key_separator) {
            Some((name, _)) if self.not_null(name).is_none() => Err(format!(
                "Header keys should not be equal to the null marker '{name}' as they can't be null"
            )),
            Some((name, value)) => Ok((name, self.not_null(value))),
            None if self.ignore_error => Ok((pair, None)),
            None => Err(format!("No header key separator found in pair '{pair}' on line number {number}")),
        };
        let mut pairs =
            syntax.separator.split(text).map_err(|error| format!("{error} on line number {number}"))?;
        // Like Java's `split`, drop trailing empty parts unless the whole text is empty.
        while !text.is_empty() && pairs.last() == Some(&"") {
            pairs.pop();
        }
        pairs.into_iter().map(header).collect()
    }
}
