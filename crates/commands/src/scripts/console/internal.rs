//! Records of internal topics as Apache's formatters print them: JSON objects without anything between them.

use std::io::{Result, Write};

use ottla_client::RecordRef;
use ottla_client::protocol::DecodeError;
use serde_json::{Value, json};

use super::super::record_json::{self, Coordinator};

/// The records of one coordinator.
pub struct Internal {
    coordinator: Coordinator,
    /// The types of keys whose records are printed.
    types: &'static [i16],
    /// What a key's type is called.
    type_name: &'static str,
}

impl Internal {
    /// The formatter of this name.
    pub fn new(name: &str) -> Option<Self> {
        let of = |coordinator, types, type_name| Some(Self { coordinator, types, type_name });
        match name {
            "OffsetsMessageFormatter" => of(Coordinator::GROUP, &[0, 1], "type"),
            "GroupMetadataMessageFormatter" => of(Coordinator::GROUP, &[2], "type"),
            "ShareGroupMessageFormatter" => of(Coordinator::GROUP, &[10, 11, 12, 13, 14, 15], "type"),
            "TransactionLogMessageFormatter" => of(Coordinator::TRANSACTION, &[0], "type"),
            "ShareGroupStateMessageFormatter" => of(Coordinator::SHARE, &[0, 1], "version"),
            _ => None,
        }
    }

    pub fn write(&self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        match self.json(record.key(), record.value()) {
            Ok(Some(json)) => write!(out, "{json}"),
            Ok(None) => Ok(()),
            Err(error) => {
                eprintln!("ERROR Could not read record at offset {} due to: {error}", record.offset().0);
                Ok(())
            }
        }
    }

    /// `None` for a record that is not printed.
    pub fn json(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> std::result::Result<Option<Value>, DecodeError> {
        let Some(key) = key else { return Ok(None) };
        let record_type = record_json::record_type(key)?;
        if !self.types.contains(&record_type) {
            return Ok(None);
        }
        Ok(self.coordinator.decode(key, value)?.map(|record| {
            let value = record.value.map(|(version, data)| json!({"version": version, "data": data}));
            json!({"key": {(self.type_name): record_type, "data": record.key}, "value": value})
        }))
    }
}
