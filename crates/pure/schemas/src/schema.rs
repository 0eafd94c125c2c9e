//! A parsed schema of any format.

use ottla_budget::{Budget, OverBudget};

use crate::avro::AvroSchema;
use crate::format::{
    Format, Import, Incompatibility, Origin, PayloadError, Policy, SchemaError, without_bom,
};
use crate::frame::{self, Framed};
use crate::json::{self, Document, JsonSchema};
use crate::json_text::CompactJson;
use crate::protobuf::ProtobufSchema;
use crate::shape::{Builder, Shape, Visitor};

/// A parsed schema, together with the schemas that it references.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

/// Evaluates one expression for the schema of whichever format.
macro_rules! any_format {
    ($schema:expr, $it:ident => $body:expr) => {
        match &$schema.0 {
            Parsed::Avro($it) => $body,
            Parsed::Protobuf($it) => $body,
            Parsed::Json($it) => $body,
        }
    };
}

impl Schema {
    /// Parses a schema. Protobuf may be `.proto` text, or a `FileDescriptorProto` in base64. The memory that the schema
    /// holds remains charged.
    pub fn parse(
        format: Format,
        text: &str,
        imports: &[Import<'_>],
        origin: Origin,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        let text = without_bom(text);
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, imports, origin, budget)?.into()),
            Format::Protobuf => {
                Parsed::Protobuf(ProtobufSchema::parse(text, imports, origin, budget)?.into())
            }
            Format::Json => Parsed::Json(JsonSchema::parse(text, imports, origin, budget)?.into()),
        }))
    }

    /// Builds what comparing and validating would build at their first use, and leaves its memory charged.
    pub fn prepare(&self, budget: &Budget) -> Result<(), OverBudget> {
        if let Parsed::Json(it) = &self.0 { it.prepare(budget) } else { Ok(()) }
    }

    /// Returns a digest that is much cheaper than parsing, and needs no imports. Schemas with the same
    /// [`Self::identity`] have the same sketch, as has their normalized text. Most others do not.
    pub(crate) fn sketch(format: Format, text: &str, budget: &Budget) -> Result<String, OverBudget> {
        let text = without_bom(text);
        match format {
            Format::Avro => AvroSchema::sketch(text, budget),
            Format::Protobuf => ProtobufSchema::sketch(text, budget),
            Format::Json => JsonSchema::sketch(text, budget),
        }
    }

    /// Returns the format.
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Prints the schema as a registry stores it. The result parses to the same identity.
    pub fn text(&self, budget: &Budget) -> Result<String, OverBudget> {
        any_format!(self, it => it.text(budget))
    }

    /// Prints the schema with everything sorted whose order has no meaning.
    pub fn normalized(&self, budget: &Budget) -> Result<String, OverBudget> {
        any_format!(self, it => it.normalized(budget))
    }

    /// Returns a canonical form. Two texts of one schema have the same, whichever client or registry printed them.
    pub fn identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        any_format!(self, it => it.identity(budget))
    }

    /// Returns a digest of the indexes of nested Protobuf messages, if the text settles them. Schemas with one identity
    /// and different numberings need different ids.
    pub(crate) fn numbering(&self) -> Option<[u8; 32]> {
        if let Parsed::Protobuf(it) = &self.0 { it.numbering() } else { None }
    }

    /// Returns the identity that an Avro schema has when the types of its references are written out.
    pub(crate) fn resolved_identity(&self, budget: &Budget) -> Result<String, OverBudget> {
        if let Parsed::Avro(it) = &self.0 { it.resolved_identity(budget) } else { self.identity(budget) }
    }

    /// Prints the schema for a value of the `format` parameter: `serialized` for Protobuf, or `resolved` for Avro.
    /// Returns `None` for any other.
    pub fn formatted(&self, name: &str, budget: &Budget) -> Result<Option<String>, OverBudget> {
        match (&self.0, name) {
            (Parsed::Protobuf(it), "serialized") => it.serialized(budget).map(Some),
            (Parsed::Avro(it), "resolved") => it.resolved(budget).map(Some),
            _ => Ok(None),
        }
    }

    /// Returns the names of the fields or properties at the top of the schema.
    pub(crate) fn top_level_fields(&self) -> Vec<&str> {
        any_format!(self, it => it.top_level_fields())
    }

    /// Returns a name of an Avro schema with letters beyond ASCII, which Avro's specification does not allow.
    pub(crate) fn non_ascii_name(&self) -> Option<&str> {
        if let Parsed::Avro(it) = &self.0 { it.non_ascii_name() } else { None }
    }

    /// Returns the reasons why this schema cannot read what `writer` has written. It can if there are none.
    pub fn check_reads(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.check_reads(writer, budget),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.check_reads(writer, budget),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.check_reads(writer, policy, budget),
            _ => Ok(vec![Incompatibility {
                rule: "SCHEMA_TYPE_CHANGED",
                path: "the root".to_owned(),
                description: format!("the reader is {} and the writer {}", self.format(), writer.format()),
            }]),
        }
    }

    /// Returns the name that the record name strategies use: the full name of the Avro type or of the record's Protobuf
    /// message, or the `title` of a JSON schema.
    pub fn record_name(&self, record: &Framed<'_>) -> Result<&str, PayloadError> {
        let name = match &self.0 {
            Parsed::Avro(it) => it.record_name(),
            Parsed::Protobuf(it) => Some(record.with_message(|path, _| it.message_name(path))?),
            Parsed::Json(it) => it.record_name(),
        };
        name.ok_or_else(|| PayloadError("the schema has no record name".to_owned()))
    }

    /// Checks that a record's payload is one complete value of this schema.
    pub fn validate(&self, record: &Framed<'_>, budget: &Budget) -> Result<(), PayloadError> {
        match &self.0 {
            Parsed::Avro(it) => it.validate(record.payload(), budget),
            Parsed::Protobuf(it) => record.with_message(|path, payload| it.validate(path, payload, budget)),
            Parsed::Json(it) => it.validate(record.payload(), budget),
        }
    }

    /// Checks a record like [`Self::validate`], apart from JSON Schema's `format`, and returns its payload.
    pub fn validated<'a>(
        &'a self,
        record: &Framed<'a>,
        budget: &Budget,
    ) -> Result<Payload<'a>, PayloadError> {
        let bytes = record.payload();
        Ok(Payload(match &self.0 {
            Parsed::Avro(it) => it.validate(bytes, budget).map(|()| Valid::Avro(it, bytes))?,
            Parsed::Protobuf(it) => record.with_message(|path, bytes| {
                Ok(Valid::Protobuf(it, it.validated(path, bytes, budget)?, bytes))
            })?,
            Parsed::Json(it) => Valid::Json(it, it.validated(bytes, budget)?),
        }))
    }

    /// Decodes a record's payload to JSON.
    pub fn decode(&self, record: &Framed<'_>, budget: &Budget) -> Result<CompactJson, PayloadError> {
        let text = match &self.0 {
            Parsed::Avro(it) => it.decode(record.payload(), budget),
            Parsed::Protobuf(it) => record.with_message(|path, payload| it.decode(path, payload, budget)),
            Parsed::Json(it) => it.decode(record.payload(), budget),
        }?;
        // The text is copied once more.
        budget.allocate(text.len())?;
        Ok(CompactJson::from_compact(text))
    }

    /// Returns the key or value for the text of a JSON value, with the schema id `id` in front. Protobuf uses its first
    /// message.
    pub fn encode(&self, id: i32, json: &str, budget: &Budget) -> Result<Vec<u8>, PayloadError> {
        let mut bytes = frame::prefix(id).to_vec();
        if self.format() == Format::Protobuf {
            bytes.push(0);
        }
        any_format!(self, it => it.encode(json, &mut bytes, budget))?;
        Ok(bytes)
    }
}

/// A payload that fits its schema.
#[derive(Debug)]
pub struct Payload<'a>(Valid<'a>);

#[derive(Debug)]
enum Valid<'a> {
    Avro(&'a AvroSchema, &'a [u8]),
    Protobuf(&'a ProtobufSchema, usize, &'a [u8]),
    Json(&'a JsonSchema, Document<'a>),
}

impl Payload<'_> {
    /// Returns the number of the payload's type within its schema. Only Protobuf has several.
    pub fn root(&self) -> usize {
        if let Valid::Protobuf(_, message, _) = self.0 { message } else { 0 }
    }

    /// Returns the types of all payloads with this schema and [root](Self::root), and leaves them charged.
    pub fn shape(&self, budget: &Budget) -> Result<Shape, SchemaError> {
        let builder = &mut Builder::new(budget);
        match self.0 {
            Valid::Avro(schema, _) => schema.shape(builder),
            Valid::Protobuf(schema, message, _) => schema.shape(message, builder),
            Valid::Json(schema, _) => schema.shape(builder),
        }
    }

    /// Passes the values to `visitor`. Fails, possibly halfway, at a value outside the range of its type.
    ///
    /// # Panics
    /// May panic if `shape` is not the [shape](Self::shape) of a payload with this schema and root.
    pub fn visit(
        &self,
        shape: &Shape,
        visitor: &mut impl Visitor,
        budget: &Budget,
    ) -> Result<(), PayloadError> {
        match &self.0 {
            Valid::Avro(schema, bytes) => schema.visit(bytes, shape, visitor, budget),
            Valid::Protobuf(schema, message, bytes) => schema.visit(*message, bytes, shape, visitor, budget),
            Valid::Json(_, document) => json::visit(document.root(), shape, visitor, budget),
        }
    }
}
