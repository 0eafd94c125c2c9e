//! The outcome of a case, how it is recorded, and when two outcomes match.
//!
//! An outcome is a JSON object. `Response` holds the response, `"closed"` or `"silence"`, and `Effect`, `Effect2`
//! and so on hold what later requests show of the state. Values that differ between two runs of Apache Kafka itself are
//! masked, and lists of structs are sorted, because Kafka returns many in hash or random order.
//!
//! There are two general tolerances. Beside an error code, only the fields that name the failed entry are compared.
//! Where Kafka repeats an identical entry, Ottla may return it fewer times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use ottla_e2e::batch::TIME;
use ottla_e2e::wire::Cursor;
use ottla_model::Uuid;
use serde_json::{Map, Value, json};

use super::codec;
use super::fixtures::{HOUR_MS, PRODUCERS};
use super::mutations::{UNKNOWN_ID, UNKNOWN_NAME};

/// Outcomes by the names of series and case.
pub type Outcomes = BTreeMap<(String, String), Value>;

/// The fields that say which entry of the request an error refers to.
const NAMES: &[&str] = &[
    "Entity",
    "Feature",
    "GroupId",
    "GroupInstanceId",
    "Index",
    "Key",
    "LogDir",
    "MemberId",
    "Name",
    "Partition",
    "PartitionId",
    "PartitionIndex",
    "ResourceName",
    "ResourceType",
    "Topic",
    "TopicId",
    "TopicName",
    "TransactionalId",
    "User",
];

/// Numbers that depend on the machine, the time or earlier cases. Only their sign is compared.
const VOLATILE: &[&str] = &[
    "BrokerEpoch",
    "FinalizedFeaturesEpoch",
    "LastTimestamp",
    "ProducerIdStart",
    "SessionId",
    "TotalBytes",
    "TransactionStartTimeMs",
    "UsableBytes",
];

/// The times of a delegation token, which some responses name with the suffix `Ms`.
const TOKEN_TIMES: &[&str] = &["ExpiryTimestamp", "IssueTimestamp", "MaxTimestamp"];

/// Lists of structs whose order has a meaning.
const ORDERED: &[&str] = &["Synonyms"];

/// Lists of names or numbers that Kafka returns in hash order, after the field that identifies their struct.
const UNORDERED: &[(&str, &str)] = &[
    ("Topic", "Partitions"),
    ("TopicId", "Partitions"),
    ("SubtopologyId", "Partitions"),
    ("MemberId", "SubscribedTopicNames"),
];

/// Makes [`select`] keep every field.
pub const ALL_FIELDS: &[&str] = &["*"];

fn is_error_code(field: &str) -> bool {
    field.ends_with("ErrorCode")
}

/// Returns the error codes other than 0 at any depth.
pub fn errors(value: &Value) -> BTreeSet<i64> {
    let of_field = |(name, value): (&String, &Value)| match value.as_i64() {
        Some(code) if code != 0 && is_error_code(name) => BTreeSet::from([code]),
        _ => errors(value),
    };
    match value {
        Value::Object(fields) => fields.iter().flat_map(of_field).collect(),
        Value::Array(entries) => entries.iter().flat_map(errors).collect(),
        _ => BTreeSet::new(),
    }
}

/// Calls `edit` on every object, the innermost first.
pub fn edit_objects(value: &mut Value, edit: &impl Fn(&mut Map<String, Value>)) {
    match value {
        Value::Object(fields) => {
            fields.values_mut().for_each(|value| edit_objects(value, edit));
            edit(fields);
        }
        Value::Array(entries) => entries.iter_mut().for_each(|value| edit_objects(value, edit)),
        _ => {}
    }
}

/// Keeps only error codes, the `wanted` fields, and the lists of structs that contain them.
pub fn select(mut response: Value, wanted: &[&str]) -> Value {
    if wanted == ALL_FIELDS {
        return response;
    }
    edit_objects(&mut response, &|fields| {
        let has_fields = |entry: &Value| entry.as_object().is_some_and(|fields| !fields.is_empty());
        fields.retain(|name, value| {
            is_error_code(name) || wanted.contains(&name.as_str()) || has_fields(&value[0])
        });
    });
    response
}

/// Replaces the values of the session's variables with their names, and masks other values that a broker chooses.
pub fn mask(mut outcome: Value, variables: &BTreeMap<&'static str, Value>) -> Value {
    let texts: Vec<(&str, String)> =
        variables.iter().filter_map(|(name, value)| Some((*name, value.as_str()?.to_owned()))).collect();
    let (port, controller_port) =
        (variables["{port}"].to_string(), variables["{controller_port}"].to_string());
    let sent_ids = [Uuid::ZERO.to_string(), UNKNOWN_ID.to_string()];
    let mask_text = |field: &str, text: &str| {
        let text = texts.iter().fold(text.to_owned(), |text, (name, value)| text.replace(value, name));
        let is_generated = match field {
            "TopicId" | "ClientInstanceId" => !sent_ids.contains(&text),
            "MemberId" | "Leader" => !text.is_empty() && text != UNKNOWN_NAME,
            // Ottla has its own descriptions of the configs.
            "Documentation" => !text.is_empty(),
            _ => false,
        };
        match is_generated && !text.starts_with('{') {
            true => "{masked}".to_owned(),
            false if field == "Value" => text
                .replace(&format!(":{port}"), ":{port}")
                .replace(&format!(":{controller_port}"), ":{controller_port}"),
            false => text,
        }
    };
    let producer = |id: &Value| PRODUCERS.into_iter().find(|name| variables.get(name) == Some(id));
    edit_objects(&mut outcome, &|fields| {
        if let Some(id) = fields.get_mut("ProducerId")
            && let Some(name) = producer(id)
        {
            *id = json!(name);
        }
        if let Some(records) = fields.get_mut("Records")
            && let Ok(batches) = transactional_batches(records, &producer)
        {
            *records = batches;
        }
        for (owner, list) in UNORDERED {
            if fields.contains_key(*owner)
                && let Some(Value::Array(entries)) = fields.get_mut(*list)
            {
                entries.sort_by_key(|entry| (entry.as_i64(), entry.as_str().map(str::to_owned)));
            }
        }
        // A subscription id depends on the instance id, which a broker may have generated.
        let is_sent =
            |id: &Value| variables.get("{instance}") == Some(id) || sent_ids.iter().any(|it| id == it);
        if fields.get("ClientInstanceId").is_some_and(|id| !is_sent(id)) {
            fields.remove("SubscriptionId");
        }
        // An InitProducerId response has an id that depends on earlier cases.
        let has_new_producer = fields.contains_key("ProducerEpoch") && fields.contains_key("ThrottleTimeMs");
        // The size of an internal topic also depends on earlier cases.
        if fields.get("Name").is_some_and(|name| name.as_str().is_some_and(|name| name.starts_with("__"))) {
            let partitions = fields.get_mut("Partitions").and_then(Value::as_array_mut).into_iter().flatten();
            partitions
                .filter_map(|it| it.get_mut("PartitionSize"))
                .for_each(|size| *size = json!("{masked}"));
        }
        for (name, value) in fields.iter_mut() {
            let is_volatile = VOLATILE.contains(&name.as_str()) || has_new_producer && name == "ProducerId";
            let lowest = i64::from(name == "SessionId");
            // The batches of producers have the current time, and all others a fixed one.
            let is_now =
                matches!(name.as_str(), "Timestamp" | "LogAppendTimeMs") && value.as_i64() > Some(TIME);
            let is_token_time =
                TOKEN_TIMES.contains(&name.trim_end_matches("Ms")) && value.as_i64() > Some(TIME);
            match &*value {
                Value::Number(_) if is_token_time => *value = from_now(value),
                _ if is_now => *value = json!("{masked}"),
                Value::String(text) => *value = mask_text(name, text).into(),
                Value::Array(texts) if texts.iter().all(Value::is_string) => {
                    *value =
                        texts.iter().filter_map(Value::as_str).map(|text| mask_text(name, text)).collect();
                }
                number if is_volatile && number.as_i64() >= Some(lowest) => *value = json!("{masked}"),
                number if name == "Port" && *number == variables["{port}"] => *value = json!("{port}"),
                number if name == "Port" && *number == variables["{controller_port}"] => {
                    *value = json!("{controller_port}");
                }
                _ => {}
            }
        }
    });
    outcome
}

/// Returns a time as its distance from now, rounded to hours.
fn from_now(time_ms: &Value) -> Value {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    json!(format!("now+{}h", (time_ms.as_i64().unwrap_or_default() - now + HOUR_MS / 2) / HOUR_MS))
}

/// Describes each batch without its checksum and times, and with the variable of its producer id. Fails unless the
/// records are complete batches, of which one is transactional.
fn transactional_batches(
    records: &Value,
    producer: &impl Fn(&Value) -> Option<&'static str>,
) -> Result<Value> {
    let bytes = codec::unhex(records.as_str().context("the records are null")?)?;
    let (mut rest, mut batches, mut is_transactional) = (Cursor(&bytes), Vec::new(), false);
    while !rest.0.is_empty() {
        let (offset, mut batch) = (rest.i64()?, Cursor(rest.bytes()?));
        let (leader_epoch, _magic, _crc) = (batch.i32()?, batch.i8()?, batch.i32()?);
        let (attributes, last_delta, _times) = (batch.i16()?, batch.i32()?, batch.take(16)?);
        let (id, epoch, sequence) = (batch.i64()?, batch.i16()?, batch.i32()?);
        let id = producer(&json!(id)).map_or(json!(id), Value::from);
        is_transactional |= attributes & codec::TRANSACTIONAL != 0;
        batches.push(json!([
            offset,
            leader_epoch,
            attributes,
            last_delta,
            id,
            epoch,
            sequence,
            codec::hex(batch.0)
        ]));
    }
    ensure!(is_transactional, "no batch is transactional");
    Ok(batches.into())
}

/// Removes the fields beside errors and sorts the lists. Error codes and throttle times of 0 are omitted for brevity.
pub fn comparable(mut outcome: Value) -> Value {
    edit_objects(&mut outcome, &|fields| {
        fields.retain(|name, value| !((is_error_code(name) || name == "ThrottleTimeMs") && *value == 0));
        if fields.keys().any(|name| is_error_code(name)) {
            fields.retain(|name, _| is_error_code(name) || NAMES.contains(&name.as_str()));
        }
        for (_, value) in fields.iter_mut().filter(|(name, _)| !ORDERED.contains(&name.as_str())) {
            if let Some(entries) = value.as_array_mut().filter(|entries| entries.iter().all(Value::is_object))
            {
                entries.sort_by_cached_key(Value::to_string);
            }
        }
    });
    outcome
}

/// Returns whether two [comparable] outcomes are equal, except that `ours` may omit repeated entries.
pub fn matches(theirs: &Value, ours: &Value) -> bool {
    match (theirs, ours) {
        (Value::Object(theirs), Value::Object(ours)) => {
            let same =
                |(name, theirs): (&String, &Value)| ours.get(name).is_some_and(|ours| matches(theirs, ours));
            theirs.len() == ours.len() && theirs.iter().all(same)
        }
        (Value::Array(theirs), Value::Array(ours)) if theirs.iter().all(Value::is_object) => {
            let mut ours = ours.iter().peekable();
            let is_matched = |(at, entry): (usize, &Value)| {
                ours.next_if(|ours| matches(entry, ours)).is_some() || at > 0 && theirs[at - 1] == *entry
            };
            theirs.iter().enumerate().all(is_matched) && ours.next().is_none()
        }
        _ => theirs == ours,
    }
}

/// Formats a recording: each distinct outcome once, followed by a line per series with the cases that have it.
pub fn to_text(outcomes: &Outcomes) -> String {
    let mut grouped: BTreeMap<String, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for ((series, case), outcome) in outcomes {
        grouped.entry(outcome.to_string()).or_default().entry(series).or_default().push(case);
    }
    let mut text = String::new();
    for (outcome, all_series) in grouped {
        text += &format!("{outcome}\n");
        for (series, cases) in all_series {
            text += &format!("  {series}: {}\n", cases.join(" "));
        }
    }
    text
}

/// Parses the output of [`to_text`].
pub fn from_text(text: &str) -> Result<Outcomes> {
    let (mut outcomes, mut outcome) = (Outcomes::new(), Value::Null);
    for line in text.lines() {
        match line.strip_prefix("  ").and_then(|line| line.split_once(": ")) {
            Some((series, cases)) => {
                outcomes.extend(cases.split(' ').map(|case| ((series.into(), case.into()), outcome.clone())));
            }
            None => outcome = serde_json::from_str(line).with_context(|| format!("parse {line}"))?,
        }
    }
    Ok(outcomes)
}

/// Tests that the comparison can fail.
pub fn tolerances_are_narrow() -> Result<()> {
    let entry =
        |name: &str, error: i16, offset: i64| json!({"Name": name, "ErrorCode": error, "Offset": offset});
    let (a, b) = (entry("a", 0, 1), entry("b", 0, 1));
    for (theirs, ours, expected) in [
        (json!([a, b]), json!([b, a]), true),
        (json!([a, b, a]), json!([a, b]), true),
        (json!([entry("a", 3, 1)]), json!([entry("a", 3, 2)]), true),
        (json!([a]), json!([a, a]), false),
        (json!([a, a]), json!([]), false),
        (json!([a, b]), json!([a]), false),
        (json!([a]), json!([entry("a", 0, 2)]), false),
        (json!([entry("a", 3, 1)]), json!([entry("b", 3, 1)]), false),
        (json!([entry("a", 3, 1)]), json!([entry("a", 6, 1)]), false),
        (json!([]), Value::Null, false),
        (json!([1, 2]), json!([2, 1]), false),
        (json!([1, 1]), json!([1]), false),
    ] {
        let [theirs, ours] = [theirs, ours].map(|list| comparable(json!({ "List": list })));
        ensure!(matches(&theirs, &ours) == expected, "matching {theirs} with {ours} must give {expected}");
    }
    Ok(())
}
