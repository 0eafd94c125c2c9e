//! The file of `ottla groups reset --from-file`: the JSON of `ottla groups describe` or of `ottla groups reset`, or the
//! CSV of Apache Kafka's `--export`. Every error names a line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use ottla_admin::selection::{self, Selection};
use ottla_client::metadata::Metadata;
use ottla_model::TopicPartition;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::escape;
use crate::exit::{Usage, usage};
use crate::plan_file::{self, Entry, InvalidRow, Plan, line_at};

/// A line, and what is wrong with it.
type Invalid = (usize, String);
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Returns the file's offsets for `group`, or those of its only group. With `topics`, it returns only their offsets.
pub fn read(file: &Path, group: &str, topics: &[Selection], metadata: &Metadata) -> Result<Plan> {
    let path = file.display();
    let text = if file.as_os_str() == "-" { crate::text::read_stdin() } else { crate::text::read(file) };
    let text = text.map_err(|error| Usage(format!("read {path}: {error}")))?;
    let invalid = |(line, reason): Invalid| Usage(format!("{path}: line {line}: {}", escape::line(&reason)));
    let mut named = Vec::new();
    let entries = parse(&text, group, &mut named).map_err(invalid)?;
    let groups =
        BTreeSet::from_iter(named.iter().chain(entries.iter().map(|entry| &entry.group)).map(String::as_str));
    let source = match (groups.first(), groups.len()) {
        _ if groups.contains(group) => group,
        (None, _) => return usage(format!("{path} has no offsets")),
        (Some(only), 1) => {
            note!("{path} has the offsets of group {}", escape::line(only));
            only
        }
        (_, count) => return usage(format!("{path} has the offsets of {count} groups, but not of {group}")),
    };
    if groups.len() > 1 {
        note!(
            "{path} also has the offsets of other groups than {}, which are not used",
            escape::line(source)
        );
    }
    selection::partitions(metadata, topics)?;
    // A whole topic includes its rows for partitions that do not exist.
    let is_selected = |of: &TopicPartition| {
        let mut same = topics.iter().filter(|it| *it.topic == *of.topic);
        topics.is_empty()
            || same.any(|it| it.partitions.as_ref().is_none_or(|all| all.contains(&of.partition)))
    };
    let mut plan = Plan::new();
    for Entry { start, partition, offset, .. } in entries.iter().filter(|entry| entry.group == source) {
        let reason = match () {
            () if !is_selected(partition) => continue,
            () if *offset < 0 => format!("the offset {offset} is negative"),
            () if metadata.partition(&partition.topic, partition.partition).is_none() => {
                format!("partition {partition} does not exist, or you may not describe it")
            }
            () if plan.insert(partition.clone(), *offset).is_some_and(|earlier| earlier != *offset) => {
                format!("an earlier line has another offset for {partition}")
            }
            () => continue,
        };
        return Err(invalid((line_at(&text, *start), reason)).into());
    }
    if plan.is_empty() && topics.is_empty() {
        return usage(format!("{path} has no offsets of group {}", escape::line(source)));
    }
    Ok(plan)
}

/// `named` receives the groups of a JSON file, which may have no offsets.
fn parse(text: &str, group: &str, named: &mut Vec<String>) -> Result<Vec<Entry>, Invalid> {
    if text.trim_start().starts_with(['[', '{']) {
        return parse_json(text, group, named);
    }
    plan_file::entries(text, Some(group)).map_err(|InvalidRow { line, text }| {
        let row = String::from_iter(text.chars().take(200));
        (line, format!("`{row}` is not topic,partition,offset or group,topic,partition,offset"))
    })
}

/// Parses groups, the rows of a reset, and lists of them. Partitions without a committed offset are left out. The rows
/// of a reset name no group, so they count for `own_group`.
fn parse_json(text: &str, own_group: &str, named: &mut Vec<String>) -> Result<Vec<Entry>, Invalid> {
    // The parser counts only line feeds.
    let text =
        &*String::from_iter(text.split_inclusive("\r\n").map(|part| match part.strip_suffix("\r\n") {
            Some(line) => line.replace('\r', "\n") + "\r\n",
            None => part.replace('\r', "\n"),
        }));
    // A later document may have the group that the user means, so none is ignored.
    let mut all = Vec::new();
    for document in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let document = document.map_err(|error| (error.line(), error.to_string()))?;
        all.extend(serde_json::from_str(document.get()).unwrap_or_else(|_| vec![document]));
    }
    let start = |value: &RawValue| value.get().as_ptr().addr() - text.as_ptr().addr();
    let expected = |what: &str, value: &RawValue| (line_at(text, start(value)), format!("expected {what}"));
    let mut entries = Vec::new();
    for described in all {
        if let Some((partition, Some(offset))) = offset_of(described, "new_offset") {
            entries.push(Entry { start: start(described), group: own_group.to_owned(), partition, offset });
            continue;
        }
        let (group, rows) = group_of(described).ok_or_else(|| {
            expected(
                "an object with `group` and `partitions`, or with `topic`, `partition` and `new_offset`",
                described,
            )
        })?;
        named.push(group.clone());
        for row in rows {
            let (partition, offset) = offset_of(row, "committed_offset").ok_or_else(|| {
                expected("an object with `topic`, and the integers `partition` and `committed_offset`", row)
            })?;
            entries.extend(offset.map(|offset| Entry {
                start: start(row),
                group: group.clone(),
                partition,
                offset,
            }));
        }
    }
    Ok(entries)
}

fn group_of(described: &RawValue) -> Option<(String, Vec<&RawValue>)> {
    let object: Object<'_> = serde_json::from_str(described.get()).ok()?;
    let (group, rows) = (object.get("group")?.get(), object.get("partitions")?.get());
    Some((serde_json::from_str(group).ok()?, serde_json::from_str(rows).ok()?))
}

fn offset_of(row: &RawValue, field: &str) -> Option<(TopicPartition, Option<i64>)> {
    let row: Value = row.get().parse().ok()?;
    let partition = TopicPartition::new(row["topic"].as_str()?, row["partition"].as_i64()?.try_into().ok()?);
    match row.get(field)? {
        Value::Null => Some((partition, None)),
        offset => Some((partition, Some(offset.as_i64()?))),
    }
}
