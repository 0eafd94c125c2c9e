//! The values that `kafka-producer-perf-test` sends.

use std::fmt::Write as _;
use std::path::Path;

use ottla_auth::{JavaPattern, RuleError};

/// The most random letters that are generated before they repeat. No codec looks back that far within a batch.
const LETTERS_BYTES_MAX: usize = 4 << 20;

/// A source of values.
pub enum Payloads {
    /// Consecutive slices of random letters.
    Letters { letters: Vec<u8>, size: usize },
    /// Random choices among these values.
    Choices(Vec<String>),
    /// The record's index, formatted in this buffer.
    Numbers(String),
}

impl Payloads {
    pub fn letters(size: usize, records: u64) -> Self {
        let count = records.min((LETTERS_BYTES_MAX / size).max(1) as u64) as usize;
        Self::Letters { letters: crate::perf::random_letters(count * size), size }
    }

    /// Reads the values of a file, and prints their number.
    pub fn from_file(path: &Path, delimiter: &str) -> Result<Self, String> {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        println!("Reading payloads from: {}", path.display());
        let invalid = |error| format!("--payload-delimiter: {error}");
        let delimiter = JavaPattern::new(delimiter).map_err(invalid)?;
        let values = match crate::text::read(&path) {
            Ok(text) => split(&text, &delimiter).map_err(invalid)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        if values.is_empty() {
            return Err("File does not exist or empty file provided.".into());
        }
        println!("Number of records read: {}", values.len());
        Ok(Self::Choices(values))
    }

    /// Returns the value of the record with this index.
    pub fn get(&mut self, index: u64) -> &[u8] {
        match self {
            Self::Letters { letters, size } => {
                let slice = (index % (letters.len() / *size) as u64) as usize;
                &letters[slice * *size..][..*size]
            }
            Self::Choices(values) => {
                values[(ottla_runtime::random::u64() % values.len() as u64) as usize].as_bytes()
            }
            Self::Numbers(text) => {
                text.clear();
                let _ = write!(text, "{index}");
                text.as_bytes()
            }
        }
    }
}

/// Splits like Java's `Scanner`: a delimiter at the start or at the end adds no value.
pub fn split(text: &str, delimiter: &JavaPattern) -> Result<Vec<String>, RuleError> {
    let mut values: Vec<_> = delimiter.split(text)?.into_iter().map(str::to_owned).collect();
    values.pop_if(|last| last.is_empty());
    if values.first().is_some_and(String::is_empty) {
        values.remove(0);
    }
    Ok(values)
}
