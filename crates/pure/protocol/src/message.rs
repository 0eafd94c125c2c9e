//! The trait that all messages implement, and their schema.

pub(crate) mod any;

use std::fmt::Debug;

use bytes::Bytes;

use crate::schema::StructSchema;
use crate::wire::WireStruct;
use crate::{
    AnyMessage, DecodeError, DecodeErrorKind, Decoder, EncodeError, EncodeErrorKind, Encoder, Tree, Versions,
};

/// A request, a response or a record, in all its versions.
pub trait Message: WireStruct + Default + Clone + PartialEq + Debug + Send + Sync + 'static {
    const VERSIONS: Versions;
    /// The versions that use compact lengths and tagged fields.
    const FLEXIBLE: Versions;
    const SCHEMA: &'static MessageSchema;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(version) {
            return Err(d.error(DecodeErrorKind::UnsupportedVersion(version)));
        }
        d.set_flexible(Self::FLEXIBLE.contains(version));
        Self::read(d, version)
    }

    /// Encodes the message. Fails if a field that is not ignorable holds a value that `version` cannot represent.
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        if !Self::VERSIONS.contains(version) {
            return Err(EncodeError::new(EncodeErrorKind::UnsupportedVersion(version, Self::VERSIONS)));
        }
        e.set_flexible(Self::FLEXIBLE.contains(version));
        self.write(e, version)
    }

    /// Decodes a message that takes up all of `bytes`. Trailing bytes are an error.
    fn decode_all(bytes: Bytes, version: i16) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        let message = Self::decode(&mut d, version)?;
        d.finish()?;
        Ok(message)
    }

    /// Encodes the message into one buffer.
    fn encode_to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut e = Encoder::new();
        self.encode(&mut e, version)?;
        e.finish_bytes()
    }

    /// Returns the message as plain data, without the fields that `version` lacks.
    fn tree(&self, version: i16) -> Tree {
        self.to_tree(version)
    }
}

/// The schema of a message.
#[derive(Debug)]
pub struct MessageSchema {
    pub kind: MessageKind,
    /// API key of requests and responses, type of records.
    pub api_key: Option<i16>,
    pub versions: Versions,
    pub flexible: Versions,
    pub latest_version_unstable: bool,
    pub body: &'static StructSchema,
    /// Decodes a message of this type.
    pub decode: fn(&mut Decoder, i16) -> Result<AnyMessage, DecodeError>,
}

impl MessageSchema {
    /// Returns Kafka's name of the message, such as `FetchRequest`.
    pub const fn name(&self) -> &'static str {
        self.body.name
    }

    /// Decodes a message of this type, for callers that only know the type at run time.
    pub fn decode(&self, d: &mut Decoder, version: i16) -> Result<AnyMessage, DecodeError> {
        (self.decode)(d, version)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageKind {
    Request,
    Response,
    Metadata,
    CoordinatorKey,
    CoordinatorValue,
    Data,
    Header,
}
