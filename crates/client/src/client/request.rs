//! The interface through which a connection encodes and completes a request of any API.

use std::time::Duration;

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::{
    EncodeError, PrivateRequest, Request, RequestKey, Segment, Str, Versions, decode_private_response,
    decode_response, encode_private_request, encode_request,
};
use tokio::sync::oneshot;

use super::portable::{Feature, Portable};
use crate::error::{Error, Result};

/// A request of any API, with the callback for its response.
pub(crate) trait Outgoing: Send {
    fn key(&self) -> RequestKey;
    /// Returns the versions in which this request can be sent.
    fn versions(&self) -> Versions;
    fn timeout(&self) -> Duration;
    /// Returns whether the broker responds. It does not respond to Produce with `acks=0`.
    fn expects_response(&self) -> bool {
        true
    }
    /// Returns whether the caller has stopped waiting.
    fn is_cancelled(&self) -> bool {
        false
    }
    /// Rewrites the request for the chosen version, once and before [`Self::encode`]. Fails with a feature that the
    /// request uses and this version lacks.
    fn downgrade(&mut self, _version: i16) -> Result<(), Feature> {
        Ok(())
    }
    fn encode(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Vec<Segment>, EncodeError>;
    /// Receives the response frame or the error. Called at most once, usually on the I/O thread. `version` is 0 if the
    /// request was never queued on a connection.
    fn complete(self: Box<Self>, response: Result<Bytes>, version: i16, node: &str);
}

/// A request whose response is passed to a waiting caller.
pub(crate) struct Call<R: Request> {
    pub request: R,
    pub conversion: Conversion<R>,
    pub version_max: Option<i16>,
    pub timeout: Duration,
    /// Takes the response frame and its version. The caller decodes it, so that all APIs share one channel type.
    pub reply: oneshot::Sender<Result<(Bytes, i16)>>,
}

/// The changes that a request and its response undergo for the chosen version. See [`Portable`].
pub(crate) struct Conversion<R: Request> {
    version_max: i16,
    downgrade: fn(&mut R, i16) -> Result<(), Feature>,
    pub upgrade: fn(&mut R::Response, i16),
}

impl<R: Request> Conversion<R> {
    /// Changes nothing. For the requests that an application builds itself.
    pub const NONE: Self = Self { version_max: i16::MAX, downgrade: |_, _| Ok(()), upgrade: |_, _| {} };
}

impl<R: Portable> Conversion<R> {
    /// Converts from and to the newest version. For the requests that this crate builds.
    pub const PORTABLE: Self =
        Self { version_max: R::VERSION_MAX, downgrade: R::downgrade, upgrade: R::upgrade };
}

impl<R: Request> Outgoing for Call<R> {
    fn key(&self) -> RequestKey {
        R::KEY.into()
    }

    fn versions(&self) -> Versions {
        let max = self.version_max.unwrap_or(i16::MAX).min(self.conversion.version_max);
        R::KEY.stable_versions().intersect(Versions::new(0, max))
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }

    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        (self.conversion.downgrade)(&mut self.request, version)
    }

    fn encode(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Vec<Segment>, EncodeError> {
        encode_request(&self.request, version, correlation_id, Some(client_id))
    }

    fn complete(self: Box<Self>, response: Result<Bytes>, version: i16, _node: &str) {
        // The caller may have given up meanwhile.
        let _ = self.reply.send(response.map(|frame| (frame, version)));
    }
}

/// A [`Call`] of an API that only Ottla serves.
pub(crate) struct PrivateCall<R> {
    pub request: R,
    pub timeout: Duration,
    pub reply: oneshot::Sender<Result<(Bytes, i16)>>,
}

impl<R: PrivateRequest> Outgoing for PrivateCall<R> {
    fn key(&self) -> RequestKey {
        R::KEY.into()
    }

    fn versions(&self) -> Versions {
        R::VERSIONS
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }

    fn encode(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Vec<Segment>, EncodeError> {
        encode_private_request(&self.request, version, correlation_id, Some(client_id))
    }

    fn complete(self: Box<Self>, response: Result<Bytes>, version: i16, _node: &str) {
        // The caller may have given up meanwhile.
        let _ = self.reply.send(response.map(|frame| (frame, version)));
    }
}

/// As [`decode`], for a private API.
pub(crate) fn decode_private<R: PrivateRequest>(
    frame: Bytes,
    version: i16,
    node: &str,
) -> Result<R::Response> {
    let response = decode_private_response::<R>(frame, version);
    response.map(|(_, response)| response).map_err(|error| malformed(node, error))
}

/// Decodes the response to an `R`.
pub(crate) fn decode<R: Request>(frame: Bytes, version: i16, node: &str) -> Result<R::Response> {
    let response = decode_response::<R>(frame, version);
    response.map(|(_, response)| response).map_err(|error| malformed(node, error))
}

fn malformed(node: &str, reason: impl std::fmt::Display) -> Error {
    Error::Malformed { node: node.into(), reason: reason.to_string().into() }
}

/// Returns the error for an API of which `node` has no version in common with this client.
pub(crate) fn unsupported(key: RequestKey, node: &str) -> Error {
    match key {
        RequestKey::Kafka(key) => Error::Unsupported { key, node: node.into() },
        RequestKey::Private(_) => Error::broker(
            ErrorCode::UnsupportedVersion,
            Some(format!("{node} does not serve Ottla's {key} API")),
        ),
    }
}

/// Returns the error for a request with a value that its version cannot represent. Retrying does not help.
pub(crate) fn unencodable(key: RequestKey, error: EncodeError) -> Error {
    Error::invalid(format!("cannot encode {key:?}: {error}"))
}
