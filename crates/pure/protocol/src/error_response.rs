//! Builds an error response for any request, with an entry for every topic, partition or group that it names.
//!
//! There is no code per API key: the request as a [`Tree`] and the schema of its response determine where the error
//! codes go. This is slow compared with a typed response, and meant for rejected requests and injected faults.

pub(crate) mod tree_encoder;

use bytes::Bytes;
use ottla_model::{ErrorCode, Uuid};

use crate::schema::{FieldSchema, StructSchema, Type};
use crate::{ApiKey, DecodeError, Decoder, EncodeError, Encoder, Message, RequestKey, ResponseHeader, Tree};

/// APIs whose top-level error code does not apply to the named resources. For Fetch, it applies to the session.
const PARTS_FIRST: &[ApiKey] = &[ApiKey::Fetch, ApiKey::Metadata];

/// Fields that are -1 in an entry with an error, although their default is zero.
const UNKNOWN: &[&str] = &["BaseOffset", "HighWatermark", "NodeId", "Port"];

/// Returns whether any version of the response of `key` has a field for an error code.
pub fn has_error_field(key: ApiKey) -> bool {
    let schema = key.response_schema();
    schema.versions.iter().any(|version| has_error_code(schema.body, version))
}

/// Returns the header and body, without the frame length, of a response that has only a top-level error. It needs no
/// decoded request. `message` is included if the response has a field for it.
///
/// Returns `None` if this version of the response has no top-level error code.
pub fn top_level_error(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    code: ErrorCode,
    message: &str,
) -> Option<Bytes> {
    top_level_error_of(key.into(), version, correlation_id, code, message)
}

/// As [`top_level_error`], also for a private API.
pub fn top_level_error_of(
    key: RequestKey,
    version: i16,
    correlation_id: i32,
    code: ErrorCode,
    message: &str,
) -> Option<Bytes> {
    let (builder, schema) = (ErrorBuilder { version, code }, key.response_schema().body);
    builder.present(schema).find(|field| is_error(field))?;
    let mut fields = builder.of_struct(schema, &Tree::Null).fields().to_vec();
    fields.push(("ErrorMessage", Tree::String(message.into())));
    encode(key, version, correlation_id, &Tree::Struct(fields)).ok()
}

/// A decoded request of any API.
#[derive(Clone, Debug)]
pub struct RequestTree {
    pub key: ApiKey,
    pub version: i16,
    #[doc(hidden)]
    pub body: Tree,
}

impl RequestTree {
    /// Decodes a request body, which follows the request header.
    pub fn decode(key: ApiKey, version: i16, body: Bytes) -> Result<Self, DecodeError> {
        let request = key.request_schema().decode(&mut Decoder::new(body), version)?;
        Ok(Self { key, version, body: request.tree(version) })
    }

    /// Returns whether this is a fetch that names only the partitions that changed in its session.
    pub fn is_incremental_fetch(&self) -> bool {
        matches!(self.body.field("SessionEpoch"), Some(Tree::Int(1..)))
    }

    /// Returns whether the request names a partition, by topic name or by a topic id that `name_of` resolves.
    pub fn names(&self, topic: &str, partition: i32, name_of: &dyn Fn(Uuid) -> Option<String>) -> bool {
        names(&self.body, topic, partition, name_of)
    }

    /// Returns the header and body, without the frame length, of a response that fails the whole request with `code`.
    ///
    /// Returns `None` if the broker must close the connection instead: for a produce request with `acks=0`, and for a
    /// request that names nothing when its response has error codes per entry only. An incremental fetch gets
    /// [`Self::session_not_found`], because the request does not list its partitions.
    pub fn error_response(&self, correlation_id: i32, code: ErrorCode) -> Option<Bytes> {
        match self.key {
            ApiKey::Fetch if self.is_incremental_fetch() => Some(self.session_not_found(correlation_id)),
            ApiKey::Produce if self.body.field("Acks") == Some(&Tree::Int(0)) => None,
            key => {
                let response = ErrorBuilder { version: self.version, code }.of_request(key, &self.body)?;
                Some(self.encode(correlation_id, &response))
            }
        }
    }

    /// Returns the response that ends the session of a fetch, so that the next fetch names all of its partitions.
    pub fn session_not_found(&self, correlation_id: i32) -> Bytes {
        let builder = ErrorBuilder { version: self.version, code: ErrorCode::FetchSessionIdNotFound };
        self.encode(correlation_id, &builder.of_struct(self.key.response_schema().body, &self.body))
    }

    fn encode(&self, correlation_id: i32, response: &Tree) -> Bytes {
        encode(self.key.into(), self.version, correlation_id, response)
            .expect("invariant: names that were decoded can be encoded in the same version")
    }
}

#[doc(hidden)]
pub struct ErrorBuilder {
    pub version: i16,
    pub code: ErrorCode,
}

impl ErrorBuilder {
    /// Returns the response fields that differ from their defaults, or `None` if no field can carry the error.
    pub fn of_request(&self, key: ApiKey, request: &Tree) -> Option<Tree> {
        let schema = key.response_schema().body;
        let whole = self.present(schema).any(is_error);
        let parts =
            || Some(self.of_parts(schema, request)).filter(|response| *response != Tree::Struct(Vec::new()));
        match PARTS_FIRST.contains(&key) {
            true => parts().or_else(|| whole.then(|| self.of_struct(schema, request))),
            false if whole => Some(self.of_struct(schema, request)),
            false => parts(),
        }
    }

    /// Builds a struct with its own error code or, if it has no such field, with an error in each nested entry.
    fn of_struct(&self, schema: &StructSchema, named: &Tree) -> Tree {
        if !self.present(schema).any(is_error) {
            return self.of_parts(schema, named);
        }
        let fields = self.present(schema).filter_map(|field| {
            let value = match field.ty {
                _ if is_error(field) => Tree::Int(i16::from(self.code).into()),
                _ if UNKNOWN.contains(&field.name) => Tree::Int(-1),
                // An entry with a composite name, such as a quota entity of user and client id.
                Type::Array(Type::Struct(part)) => {
                    let parts = self.named_as(part, named);
                    let whole =
                        |value: &Tree| self.present(part).all(|field| identity_in(field, value).is_some());
                    let same = !parts.is_empty() && parts.iter().all(whole);
                    Tree::Array(same.then_some(parts)?)
                }
                _ => identity_in(field, named)?.clone(),
            };
            Some((field.name, value))
        });
        Tree::Struct(fields.collect())
    }

    /// Returns the name fields of a struct, and an entry with the error for each part that the request names.
    fn of_parts(&self, schema: &StructSchema, named: &Tree) -> Tree {
        let fields = self.present(schema).filter_map(|field| {
            let value = match field.ty {
                Type::Array(Type::Struct(part)) if has_error_code(part, self.version) => {
                    let mut parts = self.named_as(part, named);
                    if parts.is_empty() {
                        // Entries without names follow the order of the request.
                        parts = first_array(named).to_vec();
                    }
                    let failed = parts.iter().map(|named| self.of_struct(part, named)).collect();
                    Tree::Array(Some(failed).filter(|parts: &Vec<_>| !parts.is_empty())?)
                }
                _ => identity_in(field, named)?.clone(),
            };
            Some((field.name, value))
        });
        Tree::Struct(fields.collect())
    }

    fn present<'a>(&self, schema: &'a StructSchema) -> impl Iterator<Item = &'a FieldSchema> + use<'a> {
        let version = self.version;
        schema.fields.iter().filter(move |field| field.versions.contains(version) && field.tag.is_none())
    }

    /// Returns the request's entries that correspond to `part` of the response: the elements of the first array, at any
    /// depth, that share a name field with it. A scalar element becomes a struct with the array's name.
    fn named_as(&self, part: &StructSchema, named: &Tree) -> Vec<Tree> {
        let arrays = named.fields().iter().filter_map(|(name, value)| match value {
            Tree::Array(elements) => Some((*name, elements)),
            _ => None,
        });
        for (name, elements) in arrays {
            let elements: Vec<_> = elements.iter().map(|element| as_struct(name, element)).collect();
            let shares =
                |element: &Tree| self.present(part).any(|field| identity_in(field, element).is_some());
            if elements.iter().any(shares) {
                return elements;
            }
            let within: Vec<_> = elements.iter().flat_map(|element| self.named_as(part, element)).collect();
            if !within.is_empty() {
                return within;
            }
        }
        Vec::new()
    }
}

fn is_error(field: &FieldSchema) -> bool {
    ["ErrorCode", "PartitionErrorCode"].contains(&field.name)
}

fn has_error_code(schema: &StructSchema, version: i16) -> bool {
    schema.fields.iter().filter(|field| field.versions.contains(version)).any(|field| match field.ty {
        Type::Array(Type::Struct(part)) => has_error_code(part, version),
        _ => is_error(field),
    })
}

/// Maps the different field names that requests and responses use for one concept to one name.
fn identity(name: &str) -> &str {
    match name {
        "Partition" | "PartitionIndex" | "PartitionId" | "Index" | "Partitions" | "PartitionIndexes" => {
            "Partition"
        }
        "Name" | "Topic" | "TopicName" | "TopicNames" => "Topic",
        "Groups" | "GroupsNames" | "GroupIds" => "GroupId",
        "TransactionalIds" => "TransactionalId",
        "CoordinatorKeys" => "Key",
        name => name,
    }
}

/// Returns the request's value for a name field of the response, such as a topic name or a partition index.
fn identity_in<'a>(field: &FieldSchema, named: &'a Tree) -> Option<&'a Tree> {
    let wanted = identity(field.name);
    let names = match field.ty {
        Type::String | Type::Uuid => true,
        Type::Int8 | Type::Int32 => ["Partition", "ResourceType"].contains(&wanted),
        _ => false,
    };
    let same = named.fields().iter().filter(|(name, _)| names && identity(name) == wanted);
    same.map(|(_, value)| value).find(|value| !matches!(value, Tree::Array(_)))
}

fn first_array(named: &Tree) -> &[Tree] {
    let arrays = named.fields().iter().filter_map(|(_, value)| match value {
        Tree::Array(elements) => Some(&elements[..]),
        _ => None,
    });
    arrays.into_iter().next().unwrap_or_default()
}

fn as_struct(name: &'static str, element: &Tree) -> Tree {
    match element {
        Tree::Struct(_) => element.clone(),
        plain => Tree::Struct(vec![(name, plain.clone())]),
    }
}

fn names(named: &Tree, topic: &str, partition: i32, name_of: &dyn Fn(Uuid) -> Option<String>) -> bool {
    let is_topic = |(name, value): &(&str, Tree)| match value {
        Tree::String(text) => identity(name) == "Topic" && **text == *topic,
        Tree::Uuid(id) => *name == "TopicId" && name_of(*id).is_some_and(|name| name == topic),
        _ => false,
    };
    let is_partition = |element: &Tree| {
        let is = |(name, value): &(&str, Tree)| {
            identity(name) == "Partition" && *value == Tree::Int(partition.into())
        };
        element.fields().iter().any(is)
    };
    let fields = named.fields();
    let found = fields.iter().any(is_topic);
    fields.iter().any(|(name, value)| match value {
        // That field lists the partitions that a fetch removes from its session.
        Tree::Array(elements) if *name != "ForgottenTopicsData" => elements.iter().any(|element| {
            let element = as_struct(name, element);
            found && is_partition(&element) || names(&element, topic, partition, name_of)
        }),
        _ => false,
    })
}

/// Encodes the header and body of a response, without the frame length.
#[doc(hidden)]
pub fn encode(
    key: RequestKey,
    version: i16,
    correlation_id: i32,
    response: &Tree,
) -> Result<Bytes, EncodeError> {
    let schema = key.response_schema();
    let mut e = Encoder::new();
    ResponseHeader { correlation_id }.encode(&mut e, key.response_header_version(version))?;
    tree_encoder::encode(&mut e, schema, response, version)?;
    e.finish_bytes()
}
