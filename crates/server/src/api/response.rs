//! The outcomes of a request: a response, or the end of the connection.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::{
    ApiKey, DecodeError, Decoder, EncodeError, EncodeErrorKind, Encoder, Message, RequestKey, ResponseHeader,
    Segment, encode_response,
};
use ottla_transport::{FileRange, Outgoing};
use thiserror::Error;

use super::context::RequestContext;
use super::throttle_time;

/// The limit on a response, not counting its records and other large byte fields, which it shares with their owners.
pub const RESPONSE_BYTES_MAX: usize = 192 << 20;
/// The memory of a response besides its bytes: the spare room of its buffer, and its entry in the send queue.
const RESPONSE_OVERHEAD_BYTES: usize = 256;

/// At least the usual size of a header, a topic without its name, or a partition without its records.
pub const ENTRY_BYTES: usize = 42;

/// The result of a handler: a response message, and the file ranges that its external records refer to by index.
pub struct Reply<M> {
    pub message: M,
    pub files: Vec<FileRange>,
}

/// The return types of handlers: a response message, or a [`Reply`] with file ranges.
pub trait IntoReply<M> {
    fn into_reply(self) -> Reply<M>;
}

impl<M: Message> IntoReply<M> for M {
    fn into_reply(self) -> Reply<M> {
        Reply { message: self, files: Vec::new() }
    }
}

impl<M: Message> IntoReply<M> for Reply<M> {
    fn into_reply(self) -> Self {
        self
    }
}

/// Why a request gets no response. As in Apache Kafka, the connection is closed.
#[derive(Debug, Error)]
pub enum Rejected {
    #[error("cannot decode the request: {0}")]
    Undecodable(#[from] DecodeError),
    #[error("{key:?} version {version} is not supported on this listener")]
    NotServed { key: RequestKey, version: i16 },
    #[error("cannot encode the response: {0}")]
    Unencodable(#[from] EncodeError),
    #[error("a produce request with acks=0 failed")]
    UnacknowledgedFailure,
    #[error("the {0:?} request is not authorized, and has no response that could report this")]
    Unauthorized(RequestKey),
    #[error("the request hook dropped the request")]
    DroppedByHook,
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
}

/// A limit that a request has exceeded. The text goes into the log and, if possible, into the response.
#[derive(Clone, Copy, Debug, Error)]
pub enum OverLimit {
    #[error(
        "the request has at least {count} entries, and the limit is {limit}; split it into smaller requests"
    )]
    Entries { count: usize, limit: usize },
    #[error("the request has {count} bytes, and the limit is {limit}")]
    Bytes { count: usize, limit: usize },
    #[error("the request header has at least {count} entries, and the limit is {limit}")]
    HeaderEntries { count: usize, limit: usize },
    #[error("the response exceeds the limit of {limit} bytes; request less at a time")]
    ResponseBytes { limit: usize },
    #[error("the request needs more than {limit} different descriptions; use one list of config keys")]
    ConfigVariants { limit: usize },
    #[error("the resources have more than {limit} different sets of configs; describe fewer at a time")]
    ConfigSets { limit: usize },
    #[error("the searches by timestamp took more than {limit:?} of CPU time; name fewer partitions")]
    SearchTime { limit: Duration },
    #[error("the request of {entries} entries has waited for {time:?} while others need its memory")]
    HeldMemory { entries: usize, time: Duration },
    #[error(
        "the response has {bytes} bytes, {unsent} bytes of responses are unsent, and the limit is {limit}"
    )]
    UnsentResponses { bytes: usize, unsent: u64, limit: u64 },
}

/// Why a handler was not called, or its response cannot be sent.
pub enum Unhandled {
    Rejected(Rejected),
    /// The request is too large for a network thread. The decoder is at the start of its body.
    Large(Decoder),
}

impl From<Rejected> for Unhandled {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected)
    }
}

impl From<Rejected> for std::io::Error {
    fn from(rejected: Rejected) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, rejected)
    }
}

/// A response frame that is ready to send. The default is empty, for a request that has no response.
#[derive(Default)]
pub struct EncodedResponse {
    segments: Vec<Segment>,
    files: Vec<Option<FileRange>>,
    is_for_replica: bool,
}

impl EncodedResponse {
    /// Encodes a response with its frame length and header.
    pub(super) fn new<M: Message>(context: &RequestContext, reply: Reply<M>) -> Result<Self, Rejected> {
        let mut e = Self::encoder(context)?;
        match reply.message.encode(&mut e, context.api_version) {
            Err(error) if error.kind() == EncodeErrorKind::TooLong && e.len() > RESPONSE_BYTES_MAX => {
                return Err(OverLimit::ResponseBytes { limit: RESPONSE_BYTES_MAX }.into());
            }
            encoded => encoded?,
        }
        Self::with_files(e, reply.files)
    }

    /// As [`Self::finish`], with the file ranges that the external records refer to by index.
    pub(super) fn with_files(e: Encoder, files: Vec<FileRange>) -> Result<Self, Rejected> {
        Ok(Self {
            segments: e.finish_frame()?,
            files: files.into_iter().map(Some).collect(),
            is_for_replica: false,
        })
    }

    /// Encodes a response that does not pass the pipeline, because its connection is still logging in.
    pub fn of(
        key: ApiKey,
        version: i16,
        correlation_id: i32,
        response: &impl Message,
    ) -> Result<Self, Rejected> {
        Ok(Self { segments: encode_response(key, version, correlation_id, response)?, ..Self::default() })
    }

    /// Starts a response frame with its header. The caller encodes the body and calls [`Self::finish`].
    pub(super) fn encoder(context: &RequestContext) -> Result<Encoder, EncodeError> {
        Self::with_header(Encoder::frame(), context)
    }

    /// As [`Self::encoder`], in a frame of the caller's.
    pub(super) fn with_header(mut e: Encoder, context: &RequestContext) -> Result<Encoder, EncodeError> {
        e.limit_buffer(RESPONSE_BYTES_MAX);
        let header = ResponseHeader { correlation_id: context.correlation_id };
        header.encode(&mut e, context.api_key.response_header_version(context.api_version))?;
        Ok(e)
    }

    pub(super) fn finish(encoder: Encoder) -> Result<Self, Rejected> {
        Ok(Self { segments: encoder.finish_frame()?, ..Self::default() })
    }

    /// Returns the memory that the response holds until it is sent. File ranges hold none.
    pub fn memory_bytes(&self) -> usize {
        let in_memory = self.segments.iter().filter(|segment| matches!(segment, Segment::Bytes(_)));
        RESPONSE_OVERHEAD_BYTES + in_memory.map(Segment::len).sum::<usize>()
    }

    /// Returns whether the request was the fetch of a replica, to which client quotas do not apply.
    pub fn is_for_replica(&self) -> bool {
        self.is_for_replica
    }

    pub(super) fn set_for_replica(&mut self, is_for_replica: bool) {
        self.is_for_replica = is_for_replica;
    }

    /// Returns the throttle time of a response whose first field it is.
    pub fn leading_throttle_time_ms(&self, key: RequestKey, version: i16) -> i32 {
        throttle_time::read_leading(&self.segments, key, version)
    }

    /// Sets the throttle time, if this version of the response has one.
    pub fn set_throttle_time_ms(&mut self, key: RequestKey, version: i16, ms: i32) {
        throttle_time::write(&mut self.segments, key, version, ms);
    }

    /// Frames a response that is already encoded, header included.
    pub fn from_bytes(response: Bytes) -> Self {
        let length = (response.len() as i32).to_be_bytes();
        let segments = vec![Segment::Bytes(Bytes::copy_from_slice(&length)), Segment::Bytes(response)];
        Self { segments, ..Self::default() }
    }

    /// Returns the header and body of a response that has no file ranges.
    pub(super) fn into_bytes(self) -> Bytes {
        let bytes = self.segments.iter().filter_map(|segment| match segment {
            Segment::Bytes(bytes) => Some(&bytes[..]),
            Segment::External { .. } => None,
        });
        Bytes::from(bytes.collect::<Vec<_>>().concat()).split_off(size_of::<i32>())
    }

    /// Queues the response on a connection.
    pub fn append_to(mut self, outgoing: &mut Outgoing) {
        for segment in self.segments {
            match segment {
                Segment::Bytes(bytes) => outgoing.push_bytes(bytes),
                Segment::External { id, .. } => {
                    let range = self.files[id as usize].take().expect("invariant: a file range is sent once");
                    outgoing.push_file(range);
                }
            }
        }
    }
}
