//! Builds well-formed requests of any API from its schema, with one array or the tagged fields as long as required.

use anyhow::Result;
use bytes::Bytes;
use ottla_e2e::wire::{Body, Header, request};
use ottla_model::Uuid;
use ottla_protocol::schema::{DefaultValue, FieldSchema, StructSchema, Type};
use ottla_protocol::{ApiKey, Decoder};

/// The name of a topic, a group, a member and a transactional id that exist.
pub const KNOWN: &str = "known";
pub const KNOWN_PARTITIONS: i32 = 100;
/// The id of a broker that is registered.
pub const KNOWN_BROKER: i32 = 2;

/// The values in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fill {
    /// Every name, id and partition is different, and none exists.
    Distinct,
    /// Every entry names the same existing topic, group and partition.
    Repeated,
    /// Every topic id is that of the existing topic, and the names and partitions are different.
    RepeatedId,
    /// As `Distinct`, with names of 30,000 bytes after their decoding, which replaces invalid UTF-8.
    LongNames,
}

/// What a request needs to know about the node.
#[derive(Clone, Copy, Default)]
pub struct Known {
    pub topic_id: Uuid,
    pub broker_epoch: i64,
    /// The producer of the known transactional id, whose epoch is 0.
    pub producer_id: i64,
    /// The epoch of the known member in the [new group](Shape::new_group), or 0 if it has not joined.
    pub member_epoch: i32,
    /// The number of requests so far.
    pub requests: u32,
}

/// A request without the length of its long part.
pub struct Shape {
    pub key: ApiKey,
    pub version: i16,
    /// The field names that lead to the long array. Empty for the tagged fields at the end of the request.
    pub path: Vec<&'static str>,
    pub fill: Fill,
    pub known: Known,
}

/// Returns the paths of all arrays of a request, and the empty path if it has tagged fields.
pub fn paths(key: ApiKey, version: i16) -> Vec<Vec<&'static str>> {
    fn within(schema: &'static StructSchema, version: i16) -> Vec<Vec<&'static str>> {
        let mut paths = Vec::new();
        for field in present(schema, version) {
            let mut ty = field.ty;
            if let Type::Array(element) = ty {
                paths.push(vec![field.name]);
                ty = *element;
            }
            if let Type::Struct(nested) = ty {
                paths.extend(
                    within(nested, version).into_iter().map(|path| [vec![field.name], path].concat()),
                );
            }
        }
        paths
    }
    let mut paths = within(key.request_schema().body, version);
    paths.extend(key.is_flexible(version).then(Vec::new));
    paths
}

fn present(schema: &'static StructSchema, version: i16) -> impl Iterator<Item = &'static FieldSchema> {
    schema.fields.iter().filter(move |field| field.versions.contains(version) && field.tag.is_none())
}

impl Shape {
    /// Returns the header and body of the request with `len` elements in its long part.
    pub fn request(&self, len: usize) -> Vec<u8> {
        let header = if self.key.is_flexible(self.version) { Header::Flexible } else { Header::Plain };
        request(self.key as i16, self.version, 5, header, self.body(len))
    }

    /// Returns the greatest length at which the request has at most this many entries and bytes.
    pub fn len_within(&self, entries_max: usize, bytes_max: usize) -> Result<usize> {
        let size = |len| -> Result<(usize, usize)> {
            let body = Bytes::from(self.body(len).0);
            let mut d = Decoder::new(body.clone());
            self.key.request_schema().decode(&mut d, self.version)?;
            Ok((d.entries(), body.len()))
        };
        let ((entries, bytes), (next_entries, next_bytes)) = (size(1)?, size(2)?);
        // The array's length prefix grows by up to four bytes.
        let by_bytes = bytes_max.saturating_sub(bytes + 4) / (next_bytes - bytes);
        Ok(1 + by_bytes.min(entries_max.saturating_sub(entries) / (next_entries - entries)))
    }

    /// Returns the group of a heartbeat. Each has its own, so that earlier ones do not make it fail.
    pub fn new_group(&self) -> String {
        format!("group-{:06}", self.known.requests)
    }

    /// Returns whether the long array is a member's partitions or tasks, which it may report only after it has joined.
    pub fn reports_assignment(&self) -> bool {
        self.is_heartbeat()
            && matches!(
                self.path[..],
                ["TopicPartitions" | "ActiveTasks" | "StandbyTasks" | "WarmupTasks", ..]
            )
    }

    fn is_heartbeat(&self) -> bool {
        self.key.name().ends_with("GroupHeartbeat")
    }

    fn body(&self, len: usize) -> Body {
        let mut writer =
            Writer { shape: self, is_flexible: self.key.is_flexible(self.version), len, counter: 0 };
        let body = writer.fields(Body::new(), self.key.request_schema().body, Some(&self.path));
        match self.path.is_empty() {
            true => body.varint(len as u32).raw(&[100, 0].repeat(len)),
            false => writer.no_tags(body),
        }
    }
}

struct Writer<'a> {
    shape: &'a Shape,
    is_flexible: bool,
    len: usize,
    /// Makes values distinct.
    counter: u32,
}

impl Writer<'_> {
    /// Writes the fields of a struct. `path` is the rest of the path if the long array is inside the struct.
    fn fields(&mut self, body: Body, schema: &'static StructSchema, path: Option<&[&str]>) -> Body {
        present(schema, self.shape.version).fold(body, |body, field| {
            let rest = path.and_then(<[_]>::split_first).filter(|(name, _)| **name == field.name);
            self.value(body, field, field.ty, rest.map(|(_, rest)| rest))
        })
    }

    fn value(&mut self, body: Body, field: &FieldSchema, ty: Type, path: Option<&[&str]>) -> Body {
        let Shape { fill, known, version, .. } = *self.shape;
        let is_nullable = field.nullable.contains(version);
        self.counter += 1;
        if self.shape.is_heartbeat()
            && path.is_none()
            && let Some(bytes) = self.heartbeat_field(field.name, ty)
        {
            return body.raw(bytes);
        }
        match ty {
            Type::Bool => {
                body.i8((field.name.starts_with("Include") || field.name.starts_with("Allow")).into())
            }
            Type::Int8 => body.i8(self.number(field) as i8),
            Type::Int16 | Type::Uint16 => body.i16(self.number(field) as i16),
            Type::Int32 | Type::Uint32 => body.i32(self.number(field) as i32),
            Type::Int64 | Type::Float64 => body.i64(self.number(field)),
            Type::Uuid if matches!(fill, Fill::Repeated | Fill::RepeatedId) => body.raw(&known.topic_id.0),
            Type::Uuid => body.i64(-1).i64(self.counter.into()),
            Type::String => {
                let text = self.text(field);
                let body = if self.is_flexible {
                    self.length(body, text.len())
                } else {
                    body.i16(text.len() as i16)
                };
                body.raw(&text)
            }
            Type::Bytes | Type::Records => self.length(body, 0),
            // Null usually requests everything.
            Type::Array(_) if path.is_none() && is_nullable && field.name != "SubscribedTopicNames" => {
                match self.is_flexible {
                    true => body.varint(0),
                    false => body.i32(-1),
                }
            }
            Type::Array(element) => {
                let len = if path.is_some_and(<[_]>::is_empty) { self.len } else { 1 };
                let body = self.length(body, len);
                match fill {
                    Fill::Repeated => body.raw(&self.value(Body::new(), field, *element, path).0.repeat(len)),
                    _ => (0..len).fold(body, |body, _| self.value(body, field, *element, path)),
                }
            }
            Type::Struct(schema) => {
                let is_needed =
                    path.is_some() || field.name == "Topology" && !self.shape.reports_assignment();
                let body = match matches!(field.ty, Type::Struct(_)) && is_nullable {
                    true if !is_needed => return body.i8(-1),
                    true => body.i8(1),
                    false => body,
                };
                let body = self.fields(body, schema, path);
                self.no_tags(body)
            }
        }
    }

    /// Returns the encoding of a field that must be null or empty in a valid heartbeat.
    fn heartbeat_field(&self, name: &str, ty: Type) -> Option<&'static [u8]> {
        const NULL: &[u8] = &[0];
        const EMPTY: &[u8] = &[1];
        match (name, ty) {
            ("InstanceId" | "ServerAssignor" | "SubscribedTopicRegex", _) => Some(NULL),
            ("Partitions", Type::Int32) if !self.shape.reports_assignment() => Some(&[0; 4]),
            ("SubscribedTopicNames" | "Subtopologies" | "SourceTopics" | "Partitions", _) => None,
            (_, Type::Array(_)) => Some(EMPTY),
            _ => None,
        }
    }

    /// Returns a value that gets the request past its first checks.
    fn number(&self, field: &FieldSchema) -> i64 {
        let is_repeated = self.shape.fill == Fill::Repeated;
        let has_long_batch = self.shape.path.last() == Some(&"AcknowledgeTypes");
        match (field.name, field.default) {
            ("Partition" | "Partitions" | "PartitionIndex" | "PartitionIndexes" | "Index", _) => {
                if is_repeated {
                    0
                } else {
                    self.counter.into()
                }
            }
            ("Acks" | "ReplicationFactor" | "NumPartitions" | "BrokerIds" | "Replicas" | "Mechanism", _) => 1,
            ("SessionTimeoutMs", _) => 10_000,
            ("RebalanceTimeoutMs", _) if self.shape.is_heartbeat() => 10_000,
            ("MemberEpoch", _) if self.shape.is_heartbeat() => self.shape.known.member_epoch.into(),
            ("ShareSessionEpoch" | "AcknowledgeTypes" | "MaxRecords", _) => 1,
            ("StateEpoch", _) => 100,
            ("FirstOffset", _) if has_long_batch => 0,
            ("LastOffset", _) if has_long_batch => self.len as i64 - 1,
            ("FirstOffset" | "LastOffset", _) => self.counter.into(),
            ("ResourceType", _) if is_repeated => 2,
            ("ResourceType", _) => 32,
            ("BrokerId", _) => KNOWN_BROKER.into(),
            ("BrokerEpoch", _) => self.shape.known.broker_epoch,
            ("ProducerId" | "V3AndBelowProducerId", _) => self.shape.known.producer_id,
            ("ReplicaId", _) => -1,
            (_, DefaultValue::Int(default)) => default,
            _ => 0,
        }
    }

    fn text(&self, field: &FieldSchema) -> Vec<u8> {
        let distinct = || format!("{:06x}", self.counter).into_bytes();
        match (field.name, self.shape.fill) {
            ("MemberId", _) if matches!(self.shape.key, ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit) => {
                Vec::new()
            }
            ("GroupId", _) if self.shape.is_heartbeat() => self.shape.new_group().into(),
            ("MemberId", _) if self.shape.is_heartbeat() => KNOWN.into(),
            ("GroupId" | "MemberId", _)
                if matches!(self.shape.key, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) =>
            {
                KNOWN.into()
            }
            ("SubtopologyId", Fill::RepeatedId) if !self.shape.reports_assignment() => distinct(),
            ("Name" | "Topic" | "TopicName", Fill::RepeatedId) | (_, Fill::Distinct) => distinct(),
            (_, Fill::Repeated | Fill::RepeatedId) => KNOWN.into(),
            (_, Fill::LongNames) => [distinct(), vec![0xff; 9_998]].concat(),
        }
    }

    fn length(&self, body: Body, len: usize) -> Body {
        if self.is_flexible { body.varint(len as u32 + 1) } else { body.i32(len as i32) }
    }

    fn no_tags(&self, body: Body) -> Body {
        if self.is_flexible { body.varint(0) } else { body }
    }
}
