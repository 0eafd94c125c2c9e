//! The file formats of an export.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::utc::Timestamp;
use ottla_admin::{envelope, units};
use ottla_client::ConsumerRecord;

#[derive(Clone, Copy)]
pub enum FileFormat {
    JsonLines,
    Csv,
}

impl FileFormat {
    /// Returns the file. Fails if it exceeds `bytes_max`: JSON needs six bytes for a control character.
    pub fn write(self, records: Vec<ConsumerRecord>, bytes_max: usize) -> io::Result<Vec<u8>> {
        let (mut records, mut out) = (records.into_iter(), Bounded { bytes: Vec::new(), bytes_max });
        match self {
            Self::JsonLines => records.try_for_each(|record| envelope::write(&record, &mut out))?,
            Self::Csv => write_csv(records, &mut out)?,
        }
        Ok(out.bytes)
    }
}

/// A buffer that rejects writes beyond a size.
struct Bounded {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            return Err(io::Error::other(format!(
                "The file is larger than {}",
                units::bytes(self.bytes_max as f64)
            )));
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_csv(records: impl Iterator<Item = ConsumerRecord>, out: &mut impl Write) -> io::Result<()> {
    // The byte order mark makes spreadsheets read UTF-8, and quoting keeps them from splitting a field at a semicolon.
    out.write_all(ottla_model::text::UTF8_MARK)?;
    let mut csv = csv::WriterBuilder::new().quote_style(csv::QuoteStyle::Always).from_writer(out);
    csv.write_record(["partition", "offset", "timestamp", "key", "value", "headers"])?;
    for record in records {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!("{}={}", text(Some(name)), text(value.as_deref())));
        csv.write_record([
            record.partition.to_string(),
            record.offset.to_string(),
            inert(&Timestamp(record.timestamp.0).to_string()),
            inert(&text(record.key.as_deref())),
            inert(&text(record.value.as_deref())),
            inert(&headers.collect::<Vec<_>>().join("\n")),
        ])?;
    }
    csv.flush()
}

fn text(bytes: Option<&[u8]>) -> Cow<'_, str> {
    let bytes = bytes.unwrap_or_default();
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.map_or_else(|| format!("base64:{}", STANDARD.encode(bytes)).into(), Cow::from)
}

/// Prefixes an apostrophe to a field that a spreadsheet would evaluate as a formula.
fn inert(field: &str) -> String {
    let start = field.trim_start_matches(|it: char| it.is_whitespace() || it.is_control());
    let is_formula =
        field.starts_with(['\t', '\r']) || start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if is_formula { format!("'{field}") } else { field.to_owned() }
}
