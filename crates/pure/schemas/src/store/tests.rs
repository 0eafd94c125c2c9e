//! Runs requests against a topic in memory, which can be compacted and read again.

mod contracts;
mod limits;
mod other_subjects;
mod requests;
mod scopes;
mod takeover;

use bytes::Bytes;
use ottla_budget::Budget;
use serde_json::{Value, json};

use super::*;
use crate::json_text::Json;

const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
struct Topic {
    records: Vec<(i64, Record)>,
    end: i64,
    catalog: Catalog,
}

impl Topic {
    /// Appends a record as another registry writes it.
    fn append(&mut self, key: &str, value: Option<&str>) -> Result<(), Unreadable> {
        let bytes = |text: &str| Bytes::from(text.to_owned());
        self.push(Record { key: bytes(key), value: value.map(bytes) })
    }

    fn push(&mut self, record: Record) -> Result<(), Unreadable> {
        self.records.push((self.end, record.clone()));
        self.end += 1;
        self.catalog.replay(self.end - 1, &record.key, record.value.as_deref())
    }

    /// Runs a request. Returns its response or its error code.
    fn run<T>(&mut self, request: impl FnOnce(&Catalog) -> Result<Outcome<T>, StoreError>) -> Result<T, u32> {
        let outcome = request(&self.catalog).map_err(|error| error.code as u32)?;
        outcome.records.into_iter().for_each(|record| self.push(record).unwrap());
        Ok(outcome.response)
    }

    /// Registers the body of a request. Returns the id and the version.
    fn register(&mut self, subject: &str, body: Value) -> Result<(i32, i32), u32> {
        let version = self.run(|catalog| register(catalog, subject, body))?;
        Ok((version.schema.id, version.number))
    }

    fn find(&self, subject: &str, body: Value) -> Option<i32> {
        let found = self.catalog.find(
            &Subject::new(subject),
            &request(body).unwrap(),
            Deleted::Hidden,
            &Budget::default(),
        );
        Some(found.ok()?.schema.id)
    }

    /// Returns the message of a registration that fails.
    fn rejection(&self, subject: &str, body: Value) -> String {
        register(&self.catalog, subject, body).unwrap_err().message
    }

    fn delete(&mut self, subject: &str, version: i32, deletion: Deletion) -> Result<i32, u32> {
        self.run(|catalog| {
            catalog.delete_version(&Subject::new(subject), Selector::Number(version), deletion)
        })
    }

    fn configure(&mut self, scope: &str, body: Value) -> Result<(), u32> {
        let text = body.to_string();
        let update = ConfigUpdate::read(Json::parse(text.as_bytes()).unwrap());
        self.run(|catalog| catalog.set_config(&Subject::new(scope), &update?, BYTES_MAX))
    }

    fn set_mode(&mut self, scope: &str, mode: Mode, force: Force) -> Result<(), u32> {
        self.run(|catalog| catalog.set_mode(&Subject::new(scope), Some(mode), force))
    }

    /// Returns the numbers of a subject's versions, negative if they are soft-deleted.
    fn versions(&self, subject: &str) -> Vec<i32> {
        self.catalog
            .versions(subject)
            .iter()
            .map(|it| if it.is_deleted { -it.number } else { it.number })
            .collect()
    }

    /// Keeps the last record of each key unless it is a tombstone, as the log cleaner does in the end, and restarts.
    fn compact_and_restart(&mut self) {
        let all = std::mem::take(&mut self.records);
        let is_last = |(offset, record): &&(i64, Record)| {
            !all.iter().any(|it| it.0 > *offset && it.1.key == record.key)
        };
        self.records =
            all.iter().filter(is_last).filter(|(_, record)| record.value.is_some()).cloned().collect();
        self.catalog = Catalog::default();
        for (offset, record) in &self.records {
            let _ = self.catalog.replay(*offset, &record.key, record.value.as_deref());
        }
    }
}

fn request(body: Value) -> Result<Registration, StoreError> {
    Registration::read(Json::parse(body.to_string().as_bytes()).unwrap(), BYTES_MAX, &Budget::default())
}

fn register(catalog: &Catalog, subject: &str, body: Value) -> Result<Outcome<Version>, StoreError> {
    catalog.register(&Subject::new(subject), &request(body)?, Authority::Registry, &Budget::default())
}

/// Returns the text of an Avro record with these fields. One whose name ends in `?` has a default.
fn avro(fields: &[&str]) -> String {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "int", "default": 0 }),
        None => json!({ "name": name, "type": "int" }),
    };
    json!({ "type": "record", "name": "R", "fields": Value::from_iter(fields.iter().map(field)) }).to_string()
}

fn body(fields: &[&str]) -> Value {
    json!({ "schema": avro(fields) })
}

/// Returns a body with further fields.
fn with(mut body: Value, more: Value) -> Value {
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}
