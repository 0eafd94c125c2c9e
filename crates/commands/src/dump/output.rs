//! The output of `ottla dump`: lines of text, or one JSON object per line.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use anyhow::Result;
use ottla_admin::internal_records::text_or_hex;
use ottla_record::crc::crc32c;
use serde_json::{Map, Value, json};

use super::summary::Summary;
use crate::escape;
use crate::table::Format;
use crate::utc::Timestamp;

/// A key or value of at least this size is shown only by length and checksum.
const SHORT_BYTES: usize = 200;

/// Fields whose values are fixed words or Kafka's names, not user data.
const OWN_WORDS: &[&str] = &["is", "crcVerdict", "verdict", "record", "control", "reason"];

/// The writer to stdout, with the counts for the current path of the command line.
pub struct Output {
    out: BufWriter<io::Stdout>,
    json: bool,
    /// Whether items without a fault are left out.
    quiet: bool,
    bold: bool,
    /// The path that items refer to.
    file: String,
    /// In text output, what follows the path in a heading that the next item must print first.
    pending_heading: Option<String>,
    /// Whether the next item shows a fault.
    next_has_fault: bool,
    pub summary: Summary,
}

impl Output {
    pub fn new(format: Format, quiet: bool) -> Self {
        let (stdout, json) = (io::stdout(), format == Format::Json);
        Self {
            bold: !json && stdout.is_terminal(),
            out: BufWriter::new(stdout),
            json,
            quiet,
            file: String::new(),
            pending_heading: None,
            next_has_fault: false,
            summary: Summary::default(),
        }
    }

    /// Makes the following items refer to `path`.
    pub fn select(&mut self, path: &Path) {
        let file = path.display().to_string();
        if file != self.file {
            (self.file, self.pending_heading) = (file, Some(String::new()));
        }
    }

    pub fn begin_file(&mut self, path: &Path, kind: &str, size: u64) -> Result<()> {
        self.select(path);
        self.summary.bytes += size;
        if self.json {
            return self.item("file", 0, json!({"type": kind, "size": size}));
        }
        self.pending_heading = Some(format!("  {kind}, {size} bytes"));
        if self.quiet { Ok(()) } else { self.write_heading() }
    }

    fn write_heading(&mut self) -> Result<()> {
        if let Some(details) = self.pending_heading.take() {
            let (on, off) = if self.bold { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
            writeln!(self.out, "{on}{}{off}{details}", self.file)?;
        }
        Ok(())
    }

    /// Writes one item of the current file, unless `--quiet` hides it. `depth` is its indentation in text output.
    pub fn item(&mut self, kind: &str, depth: usize, fields: Value) -> Result<()> {
        if self.is_next_hidden() { Ok(()) } else { self.report(kind, depth, fields) }
    }

    fn is_next_hidden(&self) -> bool {
        self.quiet && !self.next_has_fault
    }

    /// Writes an item that `--quiet` does not hide.
    pub fn report(&mut self, kind: &str, depth: usize, fields: Value) -> Result<()> {
        self.next_has_fault = false;
        if self.json {
            let mut line = Map::from_iter([
                ("file".to_owned(), Value::from(self.file.as_str())),
                ("kind".to_owned(), Value::from(kind)),
            ]);
            match fields {
                Value::Object(fields) => line.extend(fields),
                value => drop(line.insert("value".to_owned(), value)),
            }
            writeln!(self.out, "{}", escape::lines(&serde_json::to_string(&line)?))?;
            return Ok(());
        }
        self.write_heading()?;
        write!(self.out, "{:depth$}{kind}", "", depth = depth * 2)?;
        match &fields {
            Value::Object(fields) => {
                for (name, value) in fields {
                    write!(self.out, " {name}={}", readable(name, value))?;
                }
            }
            value => write!(self.out, " {}", readable("", value))?,
        }
        writeln!(self.out)?;
        Ok(())
    }

    /// Writes a batch with its records: nested in JSON, on the following lines in text.
    pub fn with_records(&mut self, kind: &str, fields: &mut Value, records: Vec<Value>) -> Result<()> {
        if self.is_next_hidden() {
            return Ok(());
        }
        if self.json {
            fields["records"] = records.into();
            return self.item(kind, 1, fields.take());
        }
        self.item(kind, 1, fields.take())?;
        records.into_iter().try_for_each(|record| self.report("record", 2, record))
    }

    /// Writes and counts a fault in the current file.
    pub fn fault(&mut self, depth: usize, what: impl std::fmt::Display) -> Result<()> {
        self.summary.faults += 1;
        self.report("FAULT", depth, json!({"reason": what.to_string()}))
    }

    /// Counts a fault that the next item shows.
    pub fn count_fault(&mut self) {
        self.summary.faults += 1;
        self.next_has_fault = true;
    }

    /// Writes and counts a finding that may have a harmless cause. It does not change the exit code.
    pub fn warning(&mut self, what: impl std::fmt::Display) -> Result<()> {
        self.summary.warnings += 1;
        self.report("WARNING", 1, json!({"reason": what.to_string()}))
    }

    /// Writes and counts a path that is not checked.
    pub fn skip(&mut self, path: &Path) -> Result<()> {
        self.summary.skipped += 1;
        self.select(path);
        self.report("skipped", 1, json!({"reason": "not part of a log"}))
    }

    pub fn flush(&mut self) -> Result<()> {
        Ok(self.out.flush()?)
    }
}

/// Formats a value for text output, with timestamps as dates.
pub fn readable(name: &str, value: &Value) -> String {
    match value {
        Value::Number(number) => match number.as_i64() {
            Some(ms) if ms > 0 && is_time(name) => Timestamp(ms).to_string(),
            _ => number.to_string(),
        },
        // Fixed words need no quotes.
        Value::String(word) if OWN_WORDS.contains(&name) => word.clone(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(|item| readable("", item)).collect::<Vec<_>>().join(", "))
        }
        Value::Object(fields) => {
            let fields: Vec<_> =
                fields.iter().map(|(name, value)| format!("{name}={}", readable(name, value))).collect();
            format!("{{{}}}", fields.join(", "))
        }
        other => escape::lines(&other.to_string()).into_owned(),
    }
}

fn is_time(name: &str) -> bool {
    name.trim_end_matches("Ms").to_ascii_lowercase().ends_with("timestamp")
}

/// Bytes as text if they are printable, else as `hex:…`; long ones by length and CRC-32C unless `whole`.
pub fn bytes_value(bytes: &[u8], whole: bool) -> Value {
    if bytes.len() >= SHORT_BYTES && !whole {
        return json!({"length": bytes.len(), "crc32c": crc32c(bytes)});
    }
    text_or_hex(bytes)
}

pub fn optional_bytes_value(bytes: Option<&[u8]>, whole: bool) -> Value {
    bytes.map_or(Value::Null, |bytes| bytes_value(bytes, whole))
}
