//! The `--format` template for printed records, in kcat's syntax with named fields such as `%{time}` added.

use std::io::{self, Write};
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::RecordRef;

use crate::utc::Timestamp;

/// A part of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Topic,
    Partition,
    Offset,
    Timestamp,
    /// The timestamp in ISO 8601.
    Time,
    Key(Encoding),
    KeyLength,
    Value(Encoding),
    ValueLength,
    /// The value's length in four bytes, big-endian.
    ValueFrame,
    Headers,
}

/// How the bytes of a key or value are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Raw,
    Hex,
    Base64,
}

impl Encoding {
    /// Writes the bytes, or else the text `null`.
    fn write(self, bytes: Option<&[u8]>, null: &str, out: &mut impl Write) -> io::Result<()> {
        match (bytes, self) {
            (None, _) => out.write_all(null.as_bytes()),
            (Some(bytes), Self::Raw) => out.write_all(bytes),
            (Some(bytes), Self::Hex) => bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}")),
            (Some(bytes), Self::Base64) => out.write_all(STANDARD.encode(bytes).as_bytes()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(Vec<u8>),
    Field(Field),
}

/// The output for each record; by default the value and a newline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(pub Vec<Part>);

impl Default for Template {
    fn default() -> Self {
        Self(vec![Part::Field(Field::Value(Encoding::Raw)), Part::Text(b"\n".into())])
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut plain = Vec::new();
        let mut rest = text.chars();
        while let Some(character) = rest.next() {
            match character {
                '%' => match field(&mut rest)? {
                    None => plain.push(b'%'),
                    Some(field) => {
                        if !plain.is_empty() {
                            parts.push(Part::Text(std::mem::take(&mut plain)));
                        }
                        parts.push(Part::Field(field));
                    }
                },
                '\\' => plain.extend_from_slice(&escape(&mut rest)?),
                _ => plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        if !plain.is_empty() {
            parts.push(Part::Text(plain));
        }
        Ok(Self(parts))
    }
}

/// Parses the field after `%`. Returns `None` for a percent sign.
fn field(rest: &mut std::str::Chars<'_>) -> Result<Option<Field>, String> {
    let field = match rest.next() {
        Some('%') => return Ok(None),
        Some('t') => Field::Topic,
        Some('p') => Field::Partition,
        Some('o') => Field::Offset,
        Some('T') => Field::Timestamp,
        Some('k') => Field::Key(Encoding::Raw),
        Some('K') => Field::KeyLength,
        Some('s' | 'v') => Field::Value(Encoding::Raw),
        Some('S') => Field::ValueLength,
        Some('R') => Field::ValueFrame,
        Some('h') => Field::Headers,
        Some('{') => {
            let (name, after) = rest.as_str().split_once('}').ok_or("%{ has no closing brace")?;
            *rest = after.chars();
            named_field(name)?
        }
        Some(letter) => {
            return Err(format!(
                "unknown field %{letter}; expected %t %p %o %T %k %K %s %S %R %h or %%, or %{{time}} and so on"
            ));
        }
        None => return Err("the format ends with %; write %% for a percent sign".into()),
    };
    Ok(Some(field))
}

fn named_field(name: &str) -> Result<Field, String> {
    Ok(match name {
        "time" => Field::Time,
        "key:hex" => Field::Key(Encoding::Hex),
        "key:base64" => Field::Key(Encoding::Base64),
        "value:hex" => Field::Value(Encoding::Hex),
        "value:base64" => Field::Value(Encoding::Base64),
        _ => {
            let names = "time, key:hex, key:base64, value:hex or value:base64";
            return Err(format!("unknown field %{{{name}}}; expected {names} in the braces"));
        }
    })
}

/// Parses the escape after a backslash: one character, or `x` and two hexadecimal digits.
pub fn escape(rest: &mut std::str::Chars<'_>) -> Result<Vec<u8>, String> {
    let byte = match rest.next() {
        Some('n') => b'\n',
        Some('r') => b'\r',
        Some('t') => b'\t',
        Some('0') => 0,
        Some('\\') => b'\\',
        Some('x') => {
            let digits: String = rest.by_ref().take(2).collect();
            match u8::from_str_radix(&digits, 16) {
                Ok(byte) if digits.len() == 2 && !digits.starts_with('+') => byte,
                _ => return Err(format!("\\x{digits}: expected two hexadecimal digits")),
            }
        }
        Some(letter) => {
            return Err(format!("unknown escape \\{letter}; expected \\n \\r \\t \\0 \\\\ or \\xHH"));
        }
        None => return Err("the text ends with \\; write \\\\ for a backslash".into()),
    };
    Ok(vec![byte])
}

impl Template {
    /// Returns the key, a tab and the default template.
    pub fn with_key() -> Self {
        Self(
            [vec![Part::Field(Field::Key(Encoding::Raw)), Part::Text(b"\t".into())], Self::default().0]
                .concat(),
        )
    }

    /// Returns whether the template has control characters of its own, such as colours, which must not be escaped.
    pub fn controls_terminal(&self) -> bool {
        let is_control = |byte: &u8| byte.is_ascii_control() && !b"\t\n".contains(byte);
        self.0.iter().any(|part| matches!(part, Part::Text(text) if text.iter().any(is_control)))
    }

    /// Returns advice if the format looks like one of rpk's, which means something else here.
    pub fn advice(&self) -> Option<&'static str> {
        let is_encoding = |part: &Part| matches!(part, Part::Text(text) if text.starts_with(b"{hex}") || text.starts_with(b"{base64}"));
        match &self.0[..] {
            [Part::Text(text)] if text.eq_ignore_ascii_case(b"json") => {
                Some("this format prints the word json for each record; use --output json for JSON")
            }
            parts if parts.iter().any(is_encoding) => Some(
                "braces after a field are printed as text; write %{value:hex} or %{key:base64} to encode",
            ),
            _ => None,
        }
    }

    /// Writes a record, with the text `null` in place of a null key or value. `texts` replace the key and the value
    /// of `%k` and `%s`.
    pub fn write(
        &self,
        record: &RecordRef<'_>,
        texts: [Option<&str>; 2],
        null: &str,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i32);
        for part in &self.0 {
            match part {
                Part::Text(text) => out.write_all(text)?,
                Part::Field(Field::Topic) => out.write_all(record.topic().as_bytes())?,
                Part::Field(Field::Partition) => write!(out, "{}", record.partition())?,
                Part::Field(Field::Offset) => write!(out, "{}", record.offset().0)?,
                Part::Field(Field::Timestamp) => write!(out, "{}", record.timestamp().0)?,
                Part::Field(Field::Time) => write!(out, "{}", Timestamp(record.timestamp().0))?,
                Part::Field(Field::Key(Encoding::Raw)) if texts[0].is_some() => {
                    write!(out, "{}", texts[0].unwrap_or_default())?
                }
                Part::Field(Field::Value(Encoding::Raw)) if texts[1].is_some() => {
                    write!(out, "{}", texts[1].unwrap_or_default())?
                }
                Part::Field(Field::Key(encoding)) => encoding.write(record.key(), null, out)?,
                Part::Field(Field::KeyLength) => write!(out, "{}", length(record.key()))?,
                Part::Field(Field::Value(encoding)) => encoding.write(record.value(), null, out)?,
                Part::Field(Field::ValueLength) => write!(out, "{}", length(record.value()))?,
                Part::Field(Field::ValueFrame) => out.write_all(&length(record.value()).to_be_bytes())?,
                Part::Field(Field::Headers) => {
                    for (at, (name, value)) in record.headers().enumerate() {
                        out.write_all(if at == 0 { b"" } else { b"," })?;
                        out.write_all(name)?;
                        out.write_all(b"=")?;
                        out.write_all(value.unwrap_or(b"NULL"))?;
                    }
                }
            }
        }
        Ok(())
    }
}
