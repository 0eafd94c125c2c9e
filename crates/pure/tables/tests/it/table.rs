//! A table in memory.

use std::sync::Arc;

use ottla_schemas::{Budget, Format, Framed, Origin, Schema, SchemaKey};
use ottla_tables::{
    Buffers, Cells, Commit, Envelope, Layout, NewTable, Offsets, Plan, Result, RowEncoder, RowGroup, Source,
    TableMetadata, TableSchema,
};
use serde_json::{Value, json};

pub const LOCATION: &str = "s3://lake/kafka/orders";

pub fn offsets(next: i64) -> Offsets {
    let source = Source { topic: "orders".into(), cluster_id: "c".into(), topic_id: Some("t".into()) };
    Offsets {
        committed_ms: Some(next).filter(|it| *it > 0),
        ..Offsets::new(source, [(0, next.into())].into())
    }
}

pub fn parse(format: Format, text: impl ToString) -> Schema {
    Schema::parse(format, &text.to_string(), &[], Origin::Stored, &Budget::default()).unwrap()
}

/// Returns an Avro record with the members of an object as its fields.
pub fn record(name: &str, fields: Value) -> Value {
    let fields = Vec::from_iter(
        fields.as_object().unwrap().iter().map(|(name, of)| json!({"name": name, "type": of})),
    );
    json!({"type": "record", "name": name, "fields": fields})
}

pub fn avro(fields: Value) -> Schema {
    parse(Format::Avro, record("R", fields))
}

pub struct Table {
    pub metadata: TableMetadata,
    pub layout: Arc<Layout>,
    pub buffers: Buffers,
}

impl Table {
    pub fn new() -> Self {
        let new =
            NewTable::new(TableSchema::default(), &"(day(kafka_timestamp))".parse().unwrap(), &offsets(0));
        Self::of(new.unwrap().metadata("uuid", LOCATION, 0).unwrap()).unwrap()
    }

    pub fn of(metadata: TableMetadata) -> Result<Self> {
        Ok(Self { layout: Layout::of(&metadata)?.into(), metadata, buffers: Buffers::default() })
    }

    /// Returns the table as another tool has changed it.
    pub fn edited(&self, edit: impl FnOnce(&mut Value)) -> Result<Self> {
        let mut json = self.metadata.json().clone();
        edit(&mut json);
        Self::of(TableMetadata::parse(json)?)
    }

    pub fn commit(&mut self, commit: &Commit<'_>) {
        *self = Self::of(commit.apply(&self.metadata, "previous", 3, 0).unwrap()).unwrap();
    }

    /// Evolves the table for a payload, and buffers its row. One that fails halfway becomes an invalid row.
    pub fn add(&mut self, schema: &Schema, bytes: &[u8]) -> Result<bool> {
        let budget = Budget::default();
        let payload = schema.validated(&Framed::bare(SchemaKey::Id(1), bytes), &budget).unwrap();
        let shape = payload.shape(&budget)?;
        if let Some(evolved) = self.layout.schema.evolved(&shape)? {
            self.commit(&Commit::Schema(&evolved));
        }
        let mut encoder = self.row(0);
        let result =
            encoder.decoded("1", &Plan::new(shape, &self.layout).unwrap(), &payload, bytes.len(), &budget);
        if let Err(cause) = &result {
            encoder.invalid(Some("1"), cause, Some(bytes));
        }
        self.buffers.push(&mut encoder);
        result
    }

    /// Like [`Self::add`], for an Avro value.
    pub fn add_json(&mut self, schema: &Schema, value: Value) -> Result<bool> {
        self.add(schema, &schema.encode(1, &value.to_string(), &Budget::default()).unwrap()[5..])
    }

    pub fn row(&self, timestamp_ms: i64) -> RowEncoder {
        let mut encoder = RowEncoder::new(Arc::clone(&self.layout));
        encoder.start(Envelope { timestamp_ms, ..Envelope::default() }, std::iter::empty()).unwrap();
        encoder
    }

    /// Takes the cells of the largest buffer. The first nine are those of every table.
    pub fn cells(&mut self) -> Vec<Cells> {
        RowGroup::take(&mut self.buffers.take_largest().unwrap(), &self.layout, usize::MAX).columns
    }

    /// Prints the columns of the values.
    pub fn columns(&self) -> String {
        fn fields(all: &[Value]) -> String {
            Vec::from_iter(all.iter().map(|it| format!("{}:{}", print(&it["name"]), print(&it["type"]))))
                .join(" ")
        }
        fn print(of: &Value) -> String {
            match of["type"].as_str() {
                None => of.as_str().unwrap().to_owned(),
                Some("list") => format!("[{}]", print(&of["element"])),
                Some("map") => format!("<{},{}>", print(&of["key"]), print(&of["value"])),
                Some(_) => format!("{{{}}}", fields(of["fields"].as_array().unwrap())),
            }
        }
        fields(&self.layout.schema.to_json(0)["fields"].as_array().unwrap()[8..])
    }
}

#[track_caller]
pub fn fails<T>(result: Result<T>, cause: &str) {
    let error = result.err().expect("an error").0;
    assert!(error.contains(cause), "{error}");
}
