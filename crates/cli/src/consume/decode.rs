//! `ottla consume --decode`: prints the records of internal topics with the fields that `ottla dump` shows.

use std::io::Write;

use anyhow::Result;
use bytes::Bytes;
use ottla_client::RecordRef;
use ottla_record::Record;
use serde_json::{Map, Value};

use crate::dump::content::{self, Topic};

/// Returns whether the records of this topic can be decoded.
pub fn applies_to(topic: &str) -> bool {
    Topic::named(topic) != Topic::Plain
}

/// Writes a record as one line of JSON. One that cannot be decoded has the reason in the field `undecodable`.
pub fn write(record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
    let owned = Record {
        attributes: 0,
        timestamp: record.timestamp(),
        offset: record.offset(),
        key: record.key().map(Bytes::copy_from_slice),
        value: record.value().map(Bytes::copy_from_slice),
        headers: record.headers().collect(),
    };
    let mut object = Map::new();
    object.insert("topic".into(), record.topic().into());
    object.insert("partition".into(), record.partition().into());
    object.insert("timestamp".into(), record.timestamp().0.into());
    if let Value::Object(fields) = content::record(Topic::named(record.topic()), &owned, true) {
        object.extend(fields);
    }
    serde_json::to_writer(&mut *out, &object)?;
    Ok(out.write_all(b"\n")?)
}
