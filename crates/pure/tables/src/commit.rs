//! The changes of a table, as requests to a REST catalog and as new metadata, and the decision after a reload.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::error::{Error, Result, as_id, items};
use crate::history::{FINDING, History};
use crate::manifest_list::Manifest;
use crate::metadata::{DIVERGENCE, ENCODINGS, ENGINE, LISTED_FILES, MAIN, TableMetadata};
use crate::offsets::{Offsets, PROPERTY};
use crate::schema::TableSchema;

/// One atomic change of a table. It must fail if the parts that it depends on have changed.
#[derive(Debug)]
pub enum Commit<'a> {
    /// Adds a snapshot and moves the offsets. The snapshot fences other writers, so it is added even without files.
    Append {
        /// The new files.
        append: &'a Append,
        /// The URL of the list of all manifests.
        manifest_list: &'a str,
        /// The content of that list.
        listed: &'a [Manifest],
        /// The offsets after the records of those files.
        offsets: &'a Offsets,
    },
    /// Sets the schema.
    Schema(&'a TableSchema),
    /// Removes snapshots.
    Expire(&'a BTreeSet<i64>),
    /// Removes schemas that nothing uses.
    RemoveSchemas(&'a BTreeSet<i64>),
    /// Records that the table's rows do not end at its offsets, or removes that record.
    Finding(&'a History),
    /// Records why the topic does not continue the table at its offsets.
    Divergence(&'a str),
}

/// The stored files that the next snapshot will add.
#[derive(Clone, Debug, Default)]
pub struct Append {
    /// The id of that snapshot.
    pub snapshot_id: i64,
    /// The manifests of the new data files.
    pub manifests: Vec<Manifest>,
    /// The size of those data files.
    pub bytes: i64,
}

/// The state of a writer's uncommitted rows and files, according to the reloaded table. The response to a commit never
/// decides this: after a timeout, a server error or even a conflict, the commit may still have succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The offsets are unchanged. The files can be committed on the current snapshot.
    Pending,
    /// The table has the offsets of the writer's commit.
    Committed,
    /// Another writer has moved the offsets. The writer must forget its rows and files, and continue from these.
    Superseded(Offsets),
}

impl Outcome {
    /// Compares the table on which the writer's rows are based with the current one, each with its history. `sent` are
    /// the offsets of a commit whose result is unknown.
    pub fn decide(
        (base, of_base): (&TableMetadata, &History),
        (current, history): (&TableMetadata, &History),
        sent: Option<&Offsets>,
    ) -> Result<Self> {
        if base.uuid != current.uuid {
            return Err(Error("the table has been replaced by another of the same name".into()));
        }
        let before = base.offsets()?;
        let Some(offsets) = current.offsets()?.filter(|it| Some(it) != before.as_ref()) else {
            return match (current.offsets()?, before) {
                (None, Some(_)) => Err(Error(format!("the table property {PROPERTY} has been removed"))),
                // A repair or an adoption starts from a table whose rows do not end at its offsets. Its plan is valid
                // only while `main` has not moved.
                _ if of_base.differs() => match base.refs.get(MAIN) == current.refs.get(MAIN) {
                    true => Ok(Self::Pending),
                    false => Err(Error("the table has changed meanwhile; run the command again".into())),
                },
                (_, Some(it)) if history.differs() => Err(History::error(&it.source.topic)),
                _ => Ok(Self::Pending),
            };
        };
        if history.differs() || offsets.committed_ms < before.and_then(|it| it.committed_ms) {
            return Err(History::error(&offsets.source.topic));
        }
        Ok(if Some(&offsets) == sent { Self::Committed } else { Self::Superseded(offsets) })
    }
}

impl Commit<'_> {
    /// Returns the request to a REST catalog whose table is at the version `base`.
    pub fn request(&self, base: &TableMetadata, now_ms: i64) -> Value {
        let assert_ref = |name: &str| json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": base.refs.get(name)});
        let mut requirements = vec![json!({"type": "assert-table-uuid", "uuid": base.uuid})];
        let assert_schema = json!({"type": "assert-current-schema-id", "current-schema-id": base.schema_id});
        let updates = match self {
            Self::Append { append, manifest_list, listed, offsets } => {
                let assert_spec = json!({"type": "assert-default-spec-id", "default-spec-id": base.json["default-spec-id"]});
                requirements.extend([assert_ref(MAIN), assert_schema, assert_spec]);
                let mut main = main_at(base, append.snapshot_id);
                (main["action"], main["ref-name"]) = ("set-snapshot-ref".into(), MAIN.into());
                json!([
                    {"action": "add-snapshot", "snapshot": append.snapshot(base, (manifest_list, listed), offsets, now_ms)},
                    main,
                    {"action": "set-properties", "updates": {PROPERTY: append.property(base, offsets)}},
                ])
            }
            Self::Schema(schema) => {
                requirements.extend([
                    assert_schema,
                    json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.json["last-column-id"]}),
                ]);
                let json = schema.to_json(next_schema_id(base));
                let columns = [
                    json!({"action": "add-schema", "schema": json, "last-column-id": schema.last_column_id}),
                    json!({"action": "set-current-schema", "schema-id": -1}),
                ];
                let encodings = encodings(schema)
                    .map(|it| json!({"action": "set-properties", "updates": {ENCODINGS: it}}));
                columns.into_iter().filter(|_| has_new_columns(base, schema)).chain(encodings).collect()
            }
            Self::Finding(history) => {
                requirements.push(assert_ref(MAIN));
                json!([{"action": "set-properties", "updates": {FINDING: history.note(base)}}])
            }
            Self::Divergence(cause) => {
                requirements.push(assert_ref(MAIN));
                json!([{"action": "set-properties", "updates": {DIVERGENCE: base.divergence_note(cause)}}])
            }
            Self::RemoveSchemas(ids) => {
                requirements.extend(base.refs.keys().map(|name| assert_ref(name)).chain([assert_schema]));
                json!([{"action": "remove-schemas", "schema-ids": ids}])
            }
            Self::Expire(ids) => {
                requirements.extend(base.refs.keys().map(|name| assert_ref(name)));
                // Older catalogs accept only one snapshot per update.
                ids.iter().map(|id| json!({"action": "remove-snapshots", "snapshot-ids": [id]})).collect()
            }
        };
        json!({"requirements": requirements, "updates": updates})
    }

    /// Returns the version after `base`, which is stored at `base_url`. Its log names at most `earlier_max` versions.
    pub fn apply(
        &self,
        base: &TableMetadata,
        base_url: &str,
        earlier_max: usize,
        now_ms: i64,
    ) -> Result<TableMetadata> {
        let (mut json, now_ms) = (base.json.clone(), not_before(base, now_ms));
        match self {
            Self::Append { append, manifest_list, listed, offsets } => {
                let id = append.snapshot_id;
                list(&mut json["snapshots"]).push(append.snapshot(
                    base,
                    (manifest_list, listed),
                    offsets,
                    now_ms,
                ));
                list(&mut json["snapshot-log"]).push(json!({"timestamp-ms": now_ms, "snapshot-id": id}));
                json["refs"][MAIN] = main_at(base, id);
                json["current-snapshot-id"] = id.into();
                json["last-sequence-number"] = base.next_sequence_number.into();
                json["properties"][PROPERTY] = append.property(base, offsets).into();
            }
            Self::Schema(schema) => {
                if has_new_columns(base, schema) {
                    list(&mut json["schemas"]).push(schema.to_json(next_schema_id(base)));
                    json["current-schema-id"] = next_schema_id(base).into();
                    json["last-column-id"] = schema.last_column_id.into();
                }
                encodings(schema).into_iter().for_each(|it| json["properties"][ENCODINGS] = it.into());
            }
            Self::Finding(history) => json["properties"][FINDING] = history.note(base).into(),
            Self::Divergence(cause) => json["properties"][DIVERGENCE] = base.divergence_note(cause).into(),
            Self::RemoveSchemas(ids) => {
                list(&mut json["schemas"])
                    .retain(|it| it["schema-id"].as_i64().is_none_or(|id| !ids.contains(&id)));
            }
            Self::Expire(ids) => {
                let is_expired = |it: &Value| it["snapshot-id"].as_i64().is_some_and(|id| ids.contains(&id));
                for name in ["snapshots", "statistics", "partition-statistics"] {
                    list(&mut json[name]).retain(|it| !is_expired(it));
                }
                // Drop the snapshot log up to its last expired entry. With a gap in that log, a time-travel query into
                // the gap would read the wrong snapshot.
                let log = list(&mut json["snapshot-log"]);
                log.drain(..log.iter().rposition(is_expired).map_or(0, |last| last + 1));
            }
        }
        let log = list(&mut json["metadata-log"]);
        log.push(json!({"timestamp-ms": base.json["last-updated-ms"], "metadata-file": base_url}));
        log.drain(..log.len().saturating_sub(earlier_max));
        json["last-updated-ms"] = now_ms.into();
        TableMetadata::parse(json)
    }
}

impl Append {
    /// Returns the number of new data files, and that of their rows.
    pub fn counts(&self) -> (i64, i64) {
        self.manifests.iter().fold((0, 0), |(files, rows), it| (files + it.files[0], rows + it.rows[0]))
    }

    /// Returns the table property, which names the snapshot that it belongs to.
    fn property(&self, base: &TableMetadata, offsets: &Offsets) -> String {
        let mut json = offsets.to_json();
        json["last_records"] = offsets.last_records();
        (json["snapshot_id"], json["sequence_number"]) =
            (self.snapshot_id.into(), base.next_sequence_number.into());
        json.to_string()
    }

    fn snapshot(
        &self,
        base: &TableMetadata,
        (manifest_list, listed): (&str, &[Manifest]),
        offsets: &Offsets,
        now_ms: i64,
    ) -> Value {
        let parent_id = base.refs.get(MAIN).copied();
        let parent = items(&base.json["snapshots"]).iter().find(|it| it["snapshot-id"].as_i64() == parent_id);
        let (mut summary, (files, rows)) =
            (json!({"operation": "append", "engine-name": ENGINE}), self.counts());
        let data = [("data-files", files), ("records", rows), ("files-size", self.bytes)];
        for (name, added) in data {
            summary[format!("added-{name}")] = added.to_string().into();
        }
        for (name, added) in
            data.into_iter().chain(["delete-files", "position-deletes", "equality-deletes"].map(|it| (it, 0)))
        {
            let name = format!("total-{name}");
            let before = parent.map_or(Some(0_i64), |it| it["summary"][&name].as_str()?.parse().ok());
            if let Some(total) = before.and_then(|it| it.checked_add(added)) {
                summary[name] = total.to_string().into();
            }
        }
        // Count the totals from the manifests, because those in the parent snapshot's summary may be wrong.
        let count = |content: &[i64], numbers: fn(&Manifest) -> [i64; 3]| -> Value {
            let live = listed
                .iter()
                .filter(|it| content.contains(&it.content))
                .flat_map(|it| numbers(it).into_iter().take(2));
            live.fold(0, i64::saturating_add).to_string().into()
        };
        (summary["total-data-files"], summary["total-records"]) =
            (count(&[0], |it| it.files), count(&[0], |it| it.rows));
        (summary[LISTED_FILES], summary[PROPERTY]) =
            (count(&[0, 1], |it| it.files), offsets.to_json().to_string().into());
        let mut snapshot = json!({
            "snapshot-id": self.snapshot_id, "sequence-number": base.next_sequence_number,
            "timestamp-ms": not_before(base, now_ms), "manifest-list": manifest_list, "summary": summary,
            "schema-id": base.schema_id,
        });
        if let Some(id) = parent_id {
            snapshot["parent-snapshot-id"] = id.into();
        }
        snapshot
    }
}

fn has_new_columns(base: &TableMetadata, schema: &TableSchema) -> bool {
    base.schema().is_ok_and(|it| it.fields != schema.fields)
}

fn encodings(schema: &TableSchema) -> Option<String> {
    let ids = |is_json| Vec::from_iter(schema.is_json.iter().filter(|it| *it.1 == is_json).map(|it| *it.0));
    (!schema.is_json.is_empty()).then(|| json!({"json": ids(true), "text": ids(false)}).to_string())
}

/// Returns the time of a new version, which is later than that of `base`. Readers reject a table whose times go
/// backwards.
fn not_before(base: &TableMetadata, now_ms: i64) -> i64 {
    base.json["last-updated-ms"].as_i64().map_or(now_ms, |last| now_ms.max(last.saturating_add(1)))
}

/// Returns the branch `main` at a new snapshot, with the retention that a user has given it.
fn main_at(base: &TableMetadata, snapshot_id: i64) -> Value {
    let mut main = base.json["refs"][MAIN].clone();
    (main["snapshot-id"], main["type"]) = (snapshot_id.into(), "branch".into());
    main
}

fn next_schema_id(base: &TableMetadata) -> i64 {
    items(&base.json["schemas"])
        .iter()
        .filter_map(|it| as_id(&it["schema-id"]))
        .max()
        .map_or(0, |last| last + 1)
}

fn list(value: &mut Value) -> &mut Vec<Value> {
    if !value.is_array() {
        *value = json!([]);
    }
    value.as_array_mut().expect("invariant: it is an array now")
}
