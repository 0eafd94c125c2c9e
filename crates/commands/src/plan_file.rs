//! The CSV file of `--export` and `--from-file`: `topic,partition,offset` for one group, with the group before that for
//! several.
//!
//! It is also read as spreadsheets save it: with semicolons or tabs, a header, empty rows and empty trailing cells.

use std::collections::BTreeMap;

use ottla_client::model::TopicPartition;

/// New offsets by partition.
pub type Plan = BTreeMap<TopicPartition, i64>;

/// A row that is not an entry of a plan.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidRow {
    /// Counted from 1.
    pub line: usize,
    pub text: String,
}

/// One offset of a file.
#[derive(Debug)]
pub struct Entry {
    /// The position of its first byte in the text.
    pub start: usize,
    pub group: String,
    pub partition: TopicPartition,
    pub offset: i64,
}

/// Returns the number of the line that has the byte at `position`, counted from 1.
pub fn line_at(text: &str, position: usize) -> usize {
    1 + text[..position].replace("\r\n", "\n").matches(['\r', '\n']).count()
}

/// Parses the plans of all groups. A row may omit its group if there is an `only_group`.
pub fn parse(text: &str, only_group: Option<&str>) -> Result<BTreeMap<String, Plan>, InvalidRow> {
    let mut plans = BTreeMap::<String, Plan>::new();
    for Entry { group, partition, offset, .. } in entries(text, only_group)? {
        plans.entry(group).or_default().insert(partition, offset);
    }
    Ok(plans)
}

/// Like [`parse`], but returns the rows in their order.
pub fn entries(text: &str, only_group: Option<&str>) -> Result<Vec<Entry>, InvalidRow> {
    let with = |delimiter| parse_with(text, delimiter, only_group);
    let mut error = match with(b',') {
        Ok(entries) => return Ok(entries),
        Err(error) => error,
    };
    for delimiter in *b";\t" {
        match with(delimiter) {
            Ok(entries) => return Ok(entries),
            // The file's own delimiter gets furthest.
            Err(later) if later.line > error.line => error = later,
            Err(_) => {}
        }
    }
    Err(error)
}

fn parse_with(text: &str, delimiter: u8, only_group: Option<&str>) -> Result<Vec<Entry>, InvalidRow> {
    let mut entries = Vec::new();
    for (start, written, mut cells) in rows(text, delimiter) {
        // A spreadsheet that expects another delimiter quotes the whole row.
        if let [row] = &cells[..]
            && let [(_, _, inner)] = &rows(row, delimiter)[..]
        {
            cells = inner.clone();
        }
        let cells: Vec<&str> = cells.iter().map(String::as_str).collect();
        let is_header = written.starts_with("sep=") && written.len() <= 5
            || matches!(cells[..], [.., partition, _] if partition.eq_ignore_ascii_case("partition"));
        if cells.is_empty() || is_header && entries.is_empty() {
            continue;
        }
        let Some((group, partition, offset)) = entry(&cells, only_group) else {
            return Err(InvalidRow { line: line_at(text, start), text: written.to_owned() });
        };
        entries.push(Entry { start, group: group.to_owned(), partition, offset });
    }
    Ok(entries)
}

/// Returns the start, the text and the cells of each row. Cells are trimmed, except for a quoted first one, which may
/// be a group id. Empty trailing cells are dropped.
fn rows(text: &str, delimiter: u8) -> Vec<(usize, &str, Vec<String>)> {
    let mut builder = csv::ReaderBuilder::new();
    let mut reader =
        builder.has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes());
    let (mut rows, mut record, mut start) = (Vec::new(), csv::StringRecord::new(), 0);
    while reader.read_record(&mut record).expect("invariant: a flexible reader accepts any UTF-8 text") {
        let end = reader.position().byte() as usize;
        let written = text[start..end].trim_start_matches(['\r', '\n']);
        let cell = |(index, cell): (usize, &str)| match index == 0 && written.starts_with(&quoted(cell)) {
            true => cell.to_owned(),
            // After a space, the reader does not recognise a quote.
            false => unquoted(cell.trim()),
        };
        let mut cells: Vec<String> = record.iter().enumerate().map(cell).collect();
        while cells.pop_if(|last| last.is_empty()).is_some() {}
        rows.push((end - written.len(), written.trim_end_matches(['\r', '\n']), cells));
        start = end;
    }
    rows
}

fn quoted(cell: &str) -> String {
    format!("\"{}\"", cell.replace('"', "\"\""))
}

fn unquoted(cell: &str) -> String {
    let inner = cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| cell.to_owned(), |inner| inner.replace("\"\"", "\""))
}

fn entry<'a>(cells: &[&'a str], only_group: Option<&'a str>) -> Option<(&'a str, TopicPartition, i64)> {
    let ((&[topic, partition, offset], Some(group)) | (&[group, topic, partition, offset], _)) =
        (cells, only_group)
    else {
        return None;
    };
    Some((group, TopicPartition::new(topic.trim(), partition.parse().ok()?), offset.parse().ok()?))
}

/// Formats plans as [`parse`] reads them. The rows omit their group if there is an `only_group`.
pub fn format(plans: &[(String, Plan)], only_group: Option<&str>) -> String {
    let mut text = String::new();
    for (group, plan) in plans {
        for (TopicPartition { topic, partition }, offset) in plan {
            if only_group.is_none() {
                text.push_str(&format!("{},", cell(group)));
            }
            text.push_str(&format!("{},{partition},{offset}\n", cell(topic)));
        }
    }
    text
}

/// Quotes a cell as Apache Kafka's tool does: where needed, and if it is longer than 24 bytes. The `csv` crate has no
/// such quoting style.
fn cell(text: &str) -> String {
    if text.len() > 24
        || text.contains([',', '"', '\r', '\n', '\u{feff}'])
        || text.is_empty()
        || text.trim() != text
    {
        return quoted(text);
    }
    text.to_owned()
}
