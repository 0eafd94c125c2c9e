//! Converts records to fields. Records of the metadata log, internal topics and control batches are decoded.

use std::path::Path;

use anyhow::{Context, Result};
use bytes::Bytes;
use ottla_admin::internal_records::{self, InternalTopic, tree_value};
use ottla_protocol::Message;
use ottla_protocol::records::control::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use ottla_record::Record;
use ottla_record::control::{ControlType, EndTxnMarker};
use serde_json::{Value, json};

use super::output::{bytes_value, optional_bytes_value};

/// The kind of topic, which determines how keys and values are decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// A user's topic, whose keys and values are opaque.
    Plain,
    Internal(InternalTopic),
}

impl Topic {
    /// Derives the kind from the name of the file's directory.
    pub fn of(path: &Path) -> Self {
        // A bare file name is in the current directory.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let dir = path.parent().and_then(Path::file_name).and_then(|name| name.to_str()).unwrap_or_default();
        let name = dir.rsplit_once('-').map_or(dir, |(topic, _)| topic);
        InternalTopic::named(name).map_or(Self::Plain, Self::Internal)
    }
}

/// The fields of a record of a data batch.
pub fn record(topic: Topic, record: &Record, whole: bool) -> Value {
    match topic {
        Topic::Plain => plain(record, whole),
        Topic::Internal(topic) => topic.decode(record.offset.0, record.key.clone(), record.value.clone()),
    }
}

/// The fields of a record of a control batch.
pub fn control_record(record: &Record) -> Value {
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    control(record)
        .unwrap_or_else(|it| internal_records::undecodable(record.offset.0, key, value, &format!("{it:#}")))
}

/// Returns whether [`record`] or [`control_record`] failed to decode the record.
pub fn is_undecodable(record: &Value) -> bool {
    record.get("undecodable").is_some()
}

fn plain(record: &Record, whole: bool) -> Value {
    let headers = record
        .headers
        .iter()
        .map(|(key, value)| json!([bytes_value(key, whole), optional_bytes_value(value, whole)]));
    json!({
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": optional_bytes_value(record.key.as_deref(), whole),
        "value": optional_bytes_value(record.value.as_deref(), whole),
        "headers": headers.collect::<Vec<_>>(),
    })
}

fn control(record: &Record) -> Result<Value> {
    let key = record.key.as_deref().context("the key is null")?;
    let bytes = record.value.clone().unwrap_or_default();
    let (name, value) = match ControlType::from_key(key).context("the key is too short")? {
        ControlType::Abort => ("ABORT", marker(key, &bytes)?),
        ControlType::Commit => ("COMMIT", marker(key, &bytes)?),
        ControlType::LeaderChange => ("LeaderChangeMessage", message::<LeaderChangeMessage>(bytes)?),
        ControlType::SnapshotHeader => ("SnapshotHeaderRecord", message::<SnapshotHeaderRecord>(bytes)?),
        ControlType::SnapshotFooter => ("SnapshotFooterRecord", message::<SnapshotFooterRecord>(bytes)?),
        ControlType::KraftVersion => ("KRaftVersionRecord", message::<KRaftVersionRecord>(bytes)?),
        ControlType::KraftVoters => ("VotersRecord", message::<VotersRecord>(bytes)?),
        ControlType::Unknown(_) => ("unknown", bytes_value(key, true)),
    };
    Ok(json!({"offset": record.offset.0, "control": name, "value": value}))
}

fn marker(key: &[u8], value: &[u8]) -> Result<Value> {
    let marker = EndTxnMarker::parse(key, value).context("not a transaction marker")?;
    Ok(json!({"CoordinatorEpoch": marker.coordinator_epoch}))
}

/// A record of the quorum; its first field is its version.
fn message<M: Message>(bytes: Bytes) -> Result<Value> {
    let version = i16::from_be_bytes(*bytes.first_chunk().context("the value is empty")?);
    Ok(tree_value(M::decode_all(bytes, version)?.tree(version)))
}
