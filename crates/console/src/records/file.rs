//! The file formats of an export.

use std::borrow::Cow;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin::decode::{Decoded, RecordDecoder};
use ottla_admin::utc::Timestamp;
use ottla_admin::{envelope, units};
use ottla_client::ConsumerRecord;

use crate::failure::{Failure, Result};

#[derive(Clone, Copy)]
pub enum FileFormat {
    /// Keeps every byte.
    JsonLines,
    /// The lines of `ottla consume --decode`.
    DecodedLines,
    /// Has the decoded form of a key or a value that has one.
    Csv,
}

/// What an export may use.
pub struct Allowance {
    /// The size of the file. JSON needs six bytes for a control character.
    pub bytes: usize,
    pub time: Duration,
}

impl FileFormat {
    /// Returns the file. This blocks the thread.
    pub fn write(
        self,
        records: Vec<ConsumerRecord>,
        decoder: &RecordDecoder,
        allowed: Allowance,
    ) -> Result<Vec<u8>> {
        let (start, mut out) = (Instant::now(), Bounded { bytes: Vec::new(), bytes_max: allowed.bytes });
        let mut records = records.into_iter().map(|record| match start.elapsed() < allowed.time {
            true => Ok(record),
            false => Err(excess(format!("Decoding took longer than {} s", allowed.time.as_secs()))),
        });
        match self {
            Self::JsonLines => records.try_for_each(|it| envelope::write(&it?, &mut out).map_err(excess))?,
            Self::DecodedLines => {
                records.try_for_each(|it| {
                    envelope::write_object(&decoder.line(&it?)?, &mut out).map_err(excess)
                })?;
            }
            Self::Csv => write_csv(records, decoder, &mut out)?,
        }
        Ok(out.bytes)
    }
}

fn excess(cause: impl std::fmt::Display) -> Failure {
    Failure::too_large(format!("{cause}. Select fewer records, or use ottla consume."))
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

fn write_csv(
    records: impl Iterator<Item = Result<ConsumerRecord>>,
    decoder: &RecordDecoder,
    out: &mut impl Write,
) -> Result<()> {
    // The byte order mark makes spreadsheets read UTF-8, and quoting keeps them from splitting a field at a semicolon.
    out.write_all(ottla_model::text::UTF8_MARK).map_err(excess)?;
    let mut csv = csv::WriterBuilder::new().quote_style(csv::QuoteStyle::Always).from_writer(out);
    csv.write_record(["partition", "offset", "timestamp", "key", "value", "headers"]).map_err(excess)?;
    for record in records {
        let record = record?;
        let [key, value] = decoder.decode(&(&record).into())?;
        let field = |decoded: Decoded, bytes| match decoded {
            Decoded::Json(value, _) => inert(value.text()),
            Decoded::Raw | Decoded::Failed(_) => inert(&text(bytes)),
        };
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!("{}={}", text(Some(name)), text(value.as_deref())));
        csv.write_record([
            record.partition.to_string(),
            record.offset.to_string(),
            inert(&Timestamp(record.timestamp.0).to_string()),
            field(key, record.key.as_deref()),
            field(value, record.value.as_deref()),
            inert(&headers.collect::<Vec<_>>().join("\n")),
        ])
        .map_err(excess)?;
    }
    csv.flush().map_err(excess)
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
