//! Parsers for arguments that several commands take: `orders:0,3-5`, `0,3-5`, `NAME=VALUE` and `User:alice`.

use std::collections::BTreeSet;

use ottla_admin::selection::Selection;
use ottla_admin::units::plural;
use ottla_model::TopicPartition;

use crate::quantity;

/// The most topics that [`describe`] names.
const NAMED_MAX: usize = 5;

/// Describes partitions for a prompt, such as `3 partitions of orders`.
pub fn describe(partitions: &[TopicPartition]) -> String {
    let topics: BTreeSet<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
    let named: Vec<_> = topics.iter().copied().take(NAMED_MAX).collect();
    let more = match topics.len() - named.len() {
        0 => String::new(),
        more => format!(" and {}", plural(more, "other topic")),
    };
    format!("{} of {}{more}", plural(partitions.len(), "partition"), named.join(", "))
}

/// Parses `TOPIC` or `TOPIC:PARTITIONS`.
pub fn partitions(text: &str) -> Result<Selection, String> {
    let (topic, partitions) = match text.split_once(':') {
        Some((topic, list)) => (topic, Some(numbers(list)?)),
        None => (text, None),
    };
    match topic.is_empty() {
        true => Err("expected TOPIC or TOPIC:PARTITIONS, such as orders:0,3-5".into()),
        false => Ok(Selection { topic: topic.into(), partitions }),
    }
}

/// Parses `0,3-5`.
pub fn numbers(list: &str) -> Result<Vec<i32>, String> {
    let wrong = |part: &str| format!("{part:?} is not a number or a range; expected a list such as 0,3-5");
    let mut found = Vec::new();
    for part in list.split(',') {
        let number = |text: &str| text.trim().parse::<u16>().map(i32::from).map_err(|_| wrong(part));
        match part.split_once('-') {
            Some((first, last)) => match (number(first)?, number(last)?) {
                (first, last) if first <= last => found.extend(first..=last),
                _ => return Err(wrong(part)),
            },
            None => found.push(number(part)?),
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Parses `NAME=VALUE`.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().into(), value.into())),
        _ => Err("expected NAME=VALUE".into()),
    }
}

/// Parses `NAME=VALUE` for a config, whose value may have a unit.
pub fn config(text: &str) -> Result<(String, String), String> {
    let (name, value) = pair(text)?;
    let value = quantity::config_value(&name, &value);
    Ok((name, value))
}

/// Parses a header: `NAME=VALUE`, or `NAME:VALUE` without any equals sign.
pub fn header(text: &str) -> Result<(String, String), String> {
    if text.contains('=') { pair(text) } else { pair(&text.replacen(':', "=", 1)) }
}

/// Parses `TYPE:NAME`, or the name of a user.
pub fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':').unwrap_or(("User", text)) {
        ("", _) | (_, "") => Err("expected a principal such as User:alice, or a user name".into()),
        (kind, name) => Ok(format!("{kind}:{name}")),
    }
}
