//! Recognises input that `ottla produce` probably divides into other records than the user expects.
//!
//! The options alone decide how the input is read. These functions only return the text of a note.

use std::path::Path;

use ottla_schemas::Json;
use serde_json::Value;

use crate::text::{Lines, LoneCr};

/// The extensions of files that have one record per line.
const LINE_EXTENSIONS: [&str; 4] = ["jsonl", "ndjson", "csv", "tsv"];
/// Fields that every line of `ottla consume --output json` has.
const PRINTED_FIELDS: [&str; 4] = ["topic", "partition", "offset", "timestamp_type"];

/// Returns a note on input whose lines are sent as values, given its first line that is not blank. `file` is `None`
/// for stdin.
pub fn of_first_line(line: &[u8], topic: &str, file: Option<&Path>) -> Option<String> {
    let line = line.trim_ascii();
    if opens_document(line) {
        let file = file.unwrap_or(Path::new("FILE")).display();
        return Some(format!(
            "the input looks like one document on several lines, but each line becomes a record; \
             `ottla produce {topic} {file}` sends a file whole"
        ));
    }
    let note = "the input looks like the output of `ottla consume --output json`, but each whole line becomes a \
                value; --json sends the keys, values and headers in the lines";
    is_printed_record(line).then(|| note.to_owned())
}

/// Returns a note on a file that is sent as one record, if it seems to have a record on each of several lines.
pub fn of_whole_file(content: &[u8], topic: &str, file: &Path) -> Option<String> {
    let mut lines = Lines::new(content, LoneCr::EndsLineWithoutLf);
    let mut filled =
        std::iter::from_fn(|| lines.next_line().ok()?).filter(|line| !line.trim_ascii().is_empty());
    let first = filled.next()?;
    let second = filled.next()?;
    let extension = file.extension().unwrap_or_default();
    let has_line_extension = LINE_EXTENSIONS.iter().any(|it| extension.eq_ignore_ascii_case(it));
    if !(has_line_extension || (is_document(&first) && is_document(&second))) {
        return None;
    }
    let file = file.display();
    let json = if is_printed_record(&first) { " --json" } else { "" };
    Some(format!(
        "all lines of {file} become one record; `ottla produce {topic} -l {file}{json}` sends one record per line"
    ))
}

/// Returns whether a line begins a JSON object or array without ending it, or is only the declaration of XML.
fn opens_document(line: &[u8]) -> bool {
    match line.first() {
        Some(b'{' | b'[') => serde_json::from_slice::<Value>(line).is_err_and(|error| error.is_eof()),
        _ => line.starts_with(b"<?xml") && line.ends_with(b"?>"),
    }
}

/// Returns whether a line is a complete JSON object or array.
fn is_document(line: &[u8]) -> bool {
    Json::parse(line).is_ok_and(|json| json.is_object() || json.is_array())
}

fn is_printed_record(line: &[u8]) -> bool {
    Json::parse(line).is_ok_and(|json| json.fields(PRINTED_FIELDS).iter().all(|it| it.given().is_some()))
}
