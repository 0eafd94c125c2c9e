//! The JSON files of `kafka-delete-records` and `kafka-leader-election`, which list partitions.

use std::collections::BTreeMap;

use ottla_model::{Offset, TopicPartition};
use serde_json::Value;

use crate::reassign::file::{FileError, check_version, duplicates, field, partition};

/// Parses the file of `--offset-json-file`, which has the first offset to keep for each partition.
pub fn parse_offsets(text: &str) -> Result<BTreeMap<TopicPartition, Offset>, FileError> {
    let document = check_version(document(text)?)?;
    let entries = entries(&document, "Missing partitions field")?.iter();
    let offsets =
        entries.map(|entry| Ok((partition(entry)?, Offset(field(entry, "offset", Value::as_i64)?))));
    let offsets = offsets.collect::<Result<Vec<_>, FileError>>()?;
    match &repeated(offsets.iter().map(|(partition, _)| partition))[..] {
        [] => Ok(offsets.into_iter().collect()),
        twice => Err(FileError::Content(format!(
            "Offset json file contains duplicate topic partitions: {}",
            twice.join(",")
        ))),
    }
}

/// Parses the file of `--path-to-json-file`.
pub fn parse_election(text: &str) -> Result<Vec<TopicPartition>, FileError> {
    let document = document(text)?;
    let entries = entries(&document, "Replica election data is missing \"partitions\" field")?;
    let partitions = entries.iter().map(partition).collect::<Result<Vec<_>, _>>()?;
    match &repeated(&partitions)[..] {
        [] => Ok(partitions),
        twice => Err(FileError::Content(format!(
            "Replica election data contains duplicate partitions: [{}]",
            twice.join(", ")
        ))),
    }
}

fn document(text: &str) -> Result<Value, FileError> {
    match crate::json::first_document(text.as_bytes()) {
        Ok((document, _)) => Ok(document),
        Err(error) => Err(FileError::Format(format!("The input string is not a valid JSON: {error}"))),
    }
}

/// Returns the array `partitions`, or the message `missing`.
fn entries<'a>(document: &'a Value, missing: &str) -> Result<&'a [Value], FileError> {
    match document.get("partitions") {
        Some(Value::Array(entries)) => Ok(entries),
        Some(other) => Err(FileError::Field(format!("Expected JSON array, received {other}"))),
        None => Err(FileError::Field(missing.to_owned())),
    }
}

fn repeated<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<String> {
    duplicates(partitions).iter().map(ToString::to_string).collect()
}
