//! A table's metadata. The JSON is kept whole, and the parts that decisions depend on are checked when it is read.

use std::collections::BTreeMap;
use std::iter::successors;

use serde_json::{Value, json};

use crate::error::{Error, Result, as_id, items, member};
use crate::offsets::{Offsets, PROPERTY};
use crate::partition::{FIRST_FIELD_ID, Partitioning};
use crate::schema::TableSchema;

pub(crate) const MAIN: &str = "main";
/// The `engine-name` in the summaries of this writer's snapshots.
pub(crate) const ENGINE: &str = "ottla";
/// The key of a summary for the number of files in the manifest list.
pub(crate) const LISTED_FILES: &str = "ottla.listed-files";
/// The table property with the ids of the string columns that have JSON, and of those that have plain text.
pub(crate) const ENCODINGS: &str = "ottla.encodings";
/// The table property that records a truncation of the topic's log. The topic itself shows a truncation only until its
/// log grows again.
pub(crate) const DIVERGENCE: &str = "ottla.divergence";

/// Returns the name of a topic's table.
pub fn table_name(topic: &str) -> String {
    topic.to_ascii_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "_")
}

/// One version of a table.
#[derive(Clone, Debug)]
pub struct TableMetadata {
    /// The id that tells it from other tables that had its name.
    pub uuid: String,
    /// The URL below which its files are stored, without a final slash.
    pub location: String,
    /// The snapshots by id.
    pub snapshots: BTreeMap<i64, Snapshot>,
    /// The snapshot of each branch and tag.
    pub(crate) refs: BTreeMap<String, i64>,
    pub(crate) schema_id: i64,
    pub(crate) next_sequence_number: i64,
    pub(crate) json: Value,
}

/// The state of a table after one commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Its id.
    pub id: i64,
    /// The URL of its manifest list.
    pub manifest_list: String,
    pub(crate) parent_id: Option<i64>,
    pub(crate) timestamp_ms: i64,
    pub(crate) sequence_number: i64,
    pub(crate) schema_id: Option<i64>,
    /// Whether this program has written it.
    pub(crate) is_own: bool,
    /// Whether this snapshot is an append that has added all the data files of the table, so that it inherits none.
    pub(crate) has_only_own_files: bool,
    /// Whether this snapshot may have added rows. Only a compaction of files and a deletion are known not to.
    pub(crate) may_add_rows: bool,
    /// The number of files in its list, if this program has counted them. Other writers' totals can be wrong.
    pub(crate) listed_files: Option<i64>,
    /// The offsets at which its rows end.
    pub(crate) offsets: Option<String>,
}

impl TableMetadata {
    /// Reads the metadata of a table of format version 2.
    pub fn parse(json: Value) -> Result<Self> {
        let version = member(&json, "format-version", Value::as_i64)?;
        if version != 2 {
            return Err(Error(format!("the table has format version {version}, but only 2 is supported")));
        }
        for name in ["snapshots", "snapshot-log", "metadata-log"] {
            member(&json, name, |it| (it.is_null() || it.is_array()).then_some(()))?;
        }
        for name in ["refs", "properties"] {
            member(&json, name, |it| (it.is_null() || it.is_object()).then_some(()))?;
        }
        let mut snapshots = BTreeMap::new();
        for it in items(&json["snapshots"]) {
            let (summary, is_own) = (&it["summary"], it["summary"]["engine-name"] == ENGINE);
            let snapshot = Snapshot {
                id: member(it, "snapshot-id", Value::as_i64)?,
                manifest_list: member(it, "manifest-list", Value::as_str)?.to_owned(),
                parent_id: it["parent-snapshot-id"].as_i64(),
                timestamp_ms: member(it, "timestamp-ms", Value::as_i64)?,
                sequence_number: it["sequence-number"].as_i64().unwrap_or(0),
                schema_id: it["schema-id"].as_i64(),
                is_own,
                has_only_own_files: summary["operation"] == "append"
                    && summary["added-data-files"] == summary["total-data-files"],
                may_add_rows: summary["operation"] != "replace" && summary["operation"] != "delete",
                listed_files: summary[LISTED_FILES]
                    .as_str()
                    .filter(|_| is_own)
                    .and_then(|it| it.parse().ok()),
                offsets: summary[PROPERTY].as_str().map(String::from),
            };
            snapshots.insert(snapshot.id, snapshot);
        }
        let current = json["current-snapshot-id"].as_i64().filter(|id| *id != -1);
        let mut refs = BTreeMap::from_iter(current.map(|id| (MAIN.to_owned(), id)));
        for (name, it) in json["refs"].as_object().into_iter().flatten() {
            refs.insert(name.clone(), member(it, "snapshot-id", Value::as_i64)?);
        }
        if let Some((name, id)) = refs.iter().find(|it| !snapshots.contains_key(it.1)) {
            return Err(Error(format!("the snapshot {id} of {name} is missing")));
        }
        Ok(Self {
            uuid: member(&json, "table-uuid", Value::as_str)?.to_owned(),
            location: member(&json, "location", Value::as_str)?.trim_end_matches('/').to_owned(),
            snapshots,
            refs,
            schema_id: member(&json, "current-schema-id", as_id)?,
            next_sequence_number: member(&json, "last-sequence-number", |it| it.as_i64()?.checked_add(1))?,
            json,
        })
    }

    /// Returns the whole JSON.
    pub fn json(&self) -> &Value {
        &self.json
    }

    /// Returns the snapshot of the branch `main`.
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.get(self.refs.get(MAIN)?)
    }

    /// Returns whether no other tool has added rows since this program's last snapshot, which has not expired.
    pub fn has_only_own_rows_added(&self) -> bool {
        self.ancestors().find(|it| it.is_own || it.may_add_rows).is_some_and(|it| it.is_own)
    }

    /// Returns the current snapshot and its ancestors, as far as they have not expired.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = &Snapshot> {
        successors(self.current_snapshot(), |it| self.snapshots.get(&it.parent_id?))
            .take(self.snapshots.len())
    }

    /// Returns the id and the sequence number of the snapshot with which `ottla.offsets` was committed.
    pub fn anchor(&self) -> Option<(i64, i64)> {
        let json = self.json_property(PROPERTY);
        json["snapshot_id"].as_i64().zip(json["sequence_number"].as_i64())
    }

    pub(crate) fn json_property(&self, name: &str) -> Value {
        self.json["properties"][name].as_str().and_then(|it| it.parse().ok()).unwrap_or_default()
    }

    /// Returns why the topic does not continue the table, if that was recorded after the last commit of offsets.
    pub fn divergence(&self) -> Option<String> {
        let note = self.json_property(DIVERGENCE);
        let cause = note["cause"].as_str().filter(|_| note["committed_ms"] == json!(self.committed_ms()))?;
        Some(cause.replace(char::is_control, " "))
    }

    pub(crate) fn divergence_note(&self, cause: &str) -> String {
        json!({"committed_ms": self.committed_ms(), "cause": cause}).to_string()
    }

    /// Returns the time of the last commit of offsets.
    pub(crate) fn committed_ms(&self) -> Option<i64> {
        self.offsets().ok().flatten()?.committed_ms
    }

    /// Returns the property `ottla.offsets`, or `None` if the table does not have it.
    pub fn offsets(&self) -> Result<Option<Offsets>> {
        let parsed =
            self.json["properties"].get(PROPERTY).map(|it| Offsets::parse(it.as_str().unwrap_or_default()));
        parsed
            .transpose()
            .map_err(|cause| Error(format!("the table property {PROPERTY} is invalid: {cause}")))
    }

    pub(crate) fn schema(&self) -> Result<TableSchema> {
        let json = member(&self.json, "schemas", |all| {
            items(all).iter().find(|it| it["schema-id"] == self.schema_id)
        })?;
        let fields = items(&self.json["partition-specs"]).iter().flat_map(|spec| items(&spec["fields"]));
        let reserved = fields.filter_map(|it| it["name"].as_str().map(String::from)).collect();
        let mut schema = TableSchema::parse(json, member(&self.json, "last-column-id", as_id)?, reserved)?;
        let encodings = self.json_property(ENCODINGS);
        for (name, is_json) in [("text", false), ("json", true)] {
            schema.is_json.extend(items(&encodings[name]).iter().filter_map(as_id).map(|id| (id, is_json)));
        }
        // Properties that were copied from another table may name ids that new columns will get.
        schema.is_json.retain(|id, _| *id <= schema.last_column_id);
        Ok(schema)
    }
}

/// A table that is to be created. A catalog may renumber its fields.
#[derive(Clone, Debug)]
pub struct NewTable {
    schema: TableSchema,
    spec: Value,
    properties: Value,
}

impl NewTable {
    /// Describes a table that will start at `offsets`. Fails if the schema does not allow the partitioning.
    pub fn new(schema: TableSchema, partitioning: &Partitioning, offsets: &Offsets) -> Result<Self> {
        let properties = json!({
            PROPERTY: offsets.to_json().to_string(),
            "write.parquet.compression-codec": "zstd",
            "write.metadata.delete-after-commit.enabled": "true",
        });
        Ok(Self { spec: partitioning.bind(&schema)?, schema, properties })
    }

    /// Returns the request to a REST catalog.
    pub fn request(&self, name: &str) -> Value {
        let mut request = json!({
            "name": name, "schema": self.schema.to_json(0), "partition-spec": self.spec, "stage-create": false,
            "properties": self.properties,
        });
        request["properties"]["format-version"] = "2".into();
        request
    }

    /// Returns the first version of the table, for a catalog without a server.
    pub fn metadata(&self, uuid: &str, location: &str, now_ms: i64) -> Result<TableMetadata> {
        TableMetadata::parse(json!({
            "format-version": 2, "table-uuid": uuid, "location": location,
            "last-sequence-number": 0, "last-updated-ms": now_ms, "last-column-id": self.schema.last_column_id,
            "current-schema-id": 0, "schemas": [self.schema.to_json(0)],
            "default-spec-id": 0, "partition-specs": [self.spec],
            "last-partition-id": FIRST_FIELD_ID - 1 + items(&self.spec["fields"]).len() as i64,
            "default-sort-order-id": 0, "sort-orders": [{"order-id": 0, "fields": []}],
            "properties": self.properties,
            "current-snapshot-id": -1, "refs": {}, "snapshots": [], "snapshot-log": [], "metadata-log": [],
        }))
    }
}
