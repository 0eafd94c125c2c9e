//! The outcomes of a request: a response, or the end of the connection.

use bytes::Bytes;
use ottla_protocol::{ApiKey, DecodeError, EncodeError, Message, Segment, encode_response};
use ottla_transport::{FileRange, Outgoing};
use thiserror::Error;

use super::context::RequestContext;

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
    NotServed { key: ApiKey, version: i16 },
    #[error("cannot encode the response: {0}")]
    Unencodable(#[from] EncodeError),
    #[error("a produce request with acks=0 failed")]
    UnacknowledgedFailure,
    #[error("the {0:?} request is not authorized, and has no response that could report this")]
    Unauthorized(ApiKey),
    #[error("the request hook dropped the request")]
    DroppedByHook,
}

impl From<Rejected> for std::io::Error {
    fn from(rejected: Rejected) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, rejected)
    }
}

/// A response frame that is ready to send.
pub struct EncodedResponse {
    segments: Vec<Segment>,
    files: Vec<Option<FileRange>>,
}

impl EncodedResponse {
    /// Encodes a response with its frame length and header.
    pub(super) fn new<M: Message>(context: &RequestContext, reply: Reply<M>) -> Result<Self, Rejected> {
        let segments =
            encode_response(context.api_key, context.api_version, context.correlation_id, &reply.message)?;
        Ok(Self { segments, files: reply.files.into_iter().map(Some).collect() })
    }

    /// Frames a response that is already encoded, header included.
    pub fn from_bytes(response: Bytes) -> Self {
        let length = (response.len() as i32).to_be_bytes();
        let segments = vec![Segment::Bytes(Bytes::copy_from_slice(&length)), Segment::Bytes(response)];
        Self { segments, files: Vec::new() }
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
