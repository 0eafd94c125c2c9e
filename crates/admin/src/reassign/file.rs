//! The JSON files of `kafka-reassign-partitions`, which `ottla reassign` reads and writes too.

use std::collections::BTreeSet;

use ottla_model::TopicPartition;
use serde_json::{Value, json};

use super::Assignment;
use super::log_dirs::Placement;
pub use crate::error::FileError;
use crate::error::list;

/// The log directory that leaves the choice to the broker.
const ANY: &str = "any";

type Result<T> = std::result::Result<T, FileError>;

/// The rules by which a file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Apache Kafka's rules: `log_dirs` has one entry per replica.
    Apache,
    /// `log_dirs` may only contain `any`.
    BrokersOnly,
}

/// The contents of a reassignment file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReassignmentFile {
    /// The target replicas, sorted by partition. A partition may occur twice; [`Self::target`] rejects that.
    pub partitions: Vec<(TopicPartition, Vec<i32>)>,
    /// The target log directories of the replicas for which the file names one.
    pub log_dirs: Placement,
}

impl ReassignmentFile {
    /// Parses a file.
    pub fn parse(text: &str, dialect: Dialect) -> Result<Self> {
        let document = document(text)?;
        let mut file = Self::default();
        for entry in entries(&document, "partitions") {
            let partition = partition(entry)?;
            let replicas: Vec<i32> =
                field(entry, "replicas", |ids| ids.as_array()?.iter().map(number).collect())?;
            if dialect == Dialect::BrokersOnly {
                if let Some(named) = entries(entry, "log_dirs").find(|directory| *directory != ANY) {
                    return Err(FileError::LogDir(partition, named.to_string()));
                }
            } else if entry.get("log_dirs").is_some() {
                let dirs: Vec<_> =
                    field(entry, "log_dirs", |dirs| dirs.as_array()?.iter().map(string).collect())?;
                if dirs.len() != replicas.len() {
                    return invalid(format!(
                        "Size of replicas list {replicas:?} is different from size of log dirs list [{}] for \
                         partition {partition}",
                        dirs.join(", ")
                    ));
                }
                let named = replicas.iter().zip(dirs).filter(|(_, directory)| directory != ANY);
                file.log_dirs.extend(named.map(|(id, directory)| ((*id, partition.clone()), directory)));
            }
            file.partitions.push((partition, replicas));
        }
        file.partitions.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(file)
    }

    /// Returns the target assignment. Fails if there are no partitions, or on empty or duplicate entries.
    pub fn target(&self) -> Result<Assignment> {
        if self.partitions.is_empty() {
            return invalid("Partition reassignment list cannot be empty".into());
        }
        if self.partitions.iter().any(|(_, replicas)| replicas.is_empty()) {
            return invalid("Partition replica list cannot be empty".into());
        }
        let twice = list(&duplicates(self.partitions.iter().map(|(partition, _)| partition)));
        if !twice.is_empty() {
            return invalid(format!("Partition reassignment contains duplicate topic partitions: {twice}"));
        }
        let twice = self.partitions.iter().filter_map(|(partition, replicas)| {
            let ids = list(&duplicates(replicas));
            (!ids.is_empty()).then(|| format!("{partition} contains multiple entries for {ids}"))
        });
        match twice.collect::<Vec<_>>().join(". ") {
            twice if twice.is_empty() => Ok(self.partitions.iter().cloned().collect()),
            twice => invalid(format!("Partition replica lists may not contain duplicate entries: {twice}")),
        }
    }

    /// Returns the brokers for which the file names a log directory.
    pub fn log_dir_brokers(&self) -> BTreeSet<i32> {
        self.log_dirs.keys().map(|(broker, _)| *broker).collect()
    }
}

/// Builds a reassignment file. With `log_dirs`, each entry lists a directory per replica: the given one, or `any`.
pub fn to_json(assignment: &Assignment, log_dirs: Option<&Placement>) -> Value {
    let entries = assignment.iter().map(|(of, replicas)| {
        let mut entry = json!({"topic": &*of.topic, "partition": of.partition, "replicas": replicas});
        if let Some(dirs) = log_dirs {
            let directory = |id: &i32| dirs.get(&(*id, of.clone())).map_or(ANY, String::as_str);
            entry["log_dirs"] = replicas.iter().map(directory).collect();
        }
        entry
    });
    json!({"version": 1, "partitions": entries.collect::<Vec<_>>()})
}

/// Parses the file of `--topics-to-move-json-file`.
pub fn parse_topics(text: &str) -> Result<Vec<String>> {
    let document = document(text)?;
    let topics = entries(&document, "topics").map(|entry| field(entry, "topic", string));
    let topics = topics.collect::<Result<Vec<_>>>()?;
    match duplicates(topics.iter().map(String::as_str))[..] {
        [] => Ok(topics),
        ref twice => {
            invalid(format!("List of topics to reassign contains duplicate entries: [{}]", twice.join(", ")))
        }
    }
}

/// Returns the items that occur more than once, sorted.
pub fn duplicates<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    Vec::from_iter(items.into_iter().filter(|item| !seen.insert(*item)).collect::<BTreeSet<_>>())
}

fn invalid<T>(message: String) -> Result<T> {
    Err(FileError::Content(message))
}

/// Parses the JSON document with which `text` starts. Its `version` is optional.
fn document(text: &str) -> Result<Value> {
    let parsed = crate::json::first_document(text.as_bytes());
    let (value, _) = parsed.map_err(|error| FileError::Format(error.to_string()))?;
    check_version(value)
}

/// Returns the document if its `version` is 1 or absent.
pub(crate) fn check_version(value: Value) -> Result<Value> {
    match value.get("version").map_or(Some(1), Value::as_i64) {
        Some(1) => Ok(value),
        _ => Err(FileError::Format(format!("Not supported version field value {}", value["version"]))),
    }
}

fn entries<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    value.get(name).and_then(Value::as_array).into_iter().flatten()
}

pub(crate) fn field<T>(entry: &Value, name: &str, read: impl Fn(&Value) -> Option<T>) -> Result<T> {
    let value = entry.get(name).ok_or_else(|| FileError::Field(format!("No such field exists: `{name}`")))?;
    read(value).ok_or_else(|| FileError::Field(format!("`{name}` has an invalid value: {value}")))
}

/// Reads the fields `topic` and `partition` of an entry.
pub(crate) fn partition(entry: &Value) -> Result<TopicPartition> {
    Ok(TopicPartition::new(field(entry, "topic", string)?, field(entry, "partition", number)?))
}

fn number(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

fn string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
