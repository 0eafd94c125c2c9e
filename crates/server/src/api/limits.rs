//! The limits on one request, and the rejection of a request that exceeds them. The API table sets them per API, and
//! `docs/api-limits.md` states them.
//!
//! A request is measured in bytes and in entries; see [`Decoder::entries`]. The time and memory that a handler needs
//! are proportional to the entries, apart from the state that it returns.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::error_response::top_level_error_of;
use ottla_protocol::{ApiKey, DecodeErrorKind, Decoder, RequestHeader, RequestKey};
use ottla_runtime::log_limit::LogLimit;

use super::context::RequestContext;
use super::response::{EncodedResponse, OverLimit, Rejected};

/// The most entries of a request that runs on a network thread. Handling them takes a few milliseconds.
pub const INLINE_ENTRIES_MAX: usize = 2_000;
/// The most bytes of a request that runs on a network thread. Produce limits its time instead.
pub const INLINE_BYTES_MAX: usize = 1 << 20;
/// The most entries of a request header, or of a principal in an Envelope.
pub const HEADER_ENTRIES_MAX: usize = 1_000;

/// The minimum interval between the warnings for one API. Rejected clients retry.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

static REACHED: AtomicU64 = AtomicU64::new(0);

/// The limits of one API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub entries_max: usize,
    /// The limit on the request's body. `socket.request.max.bytes` also applies.
    pub bytes_max: usize,
    /// Where a small request runs. A large one is always offloaded.
    pub placement: Placement,
}

/// The kind of thread that runs a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The network thread of the connection.
    Inline,
    /// A thread that serves no connections meanwhile.
    Offloaded,
}

/// Decodes the header of a request that `peer` sent, directly or through a broker.
pub fn decode_header(frame: &mut Decoder, peer: SocketAddr) -> Result<(RequestKey, RequestHeader), Rejected> {
    frame.limit_entries(HEADER_ENTRIES_MAX);
    RequestHeader::decode_any_frame(frame).map_err(|error| {
        if let DecodeErrorKind::UnknownKey(key) = error.kind() {
            warn_of_unsupported(None, peer, None, &format_args!("the API key {key} is unknown"));
        }
        if error.kind() != DecodeErrorKind::TooManyElements {
            return error.into();
        }
        let over = OverLimit::HeaderEntries { count: frame.entries(), limit: HEADER_ENTRIES_MAX };
        frame.rewind(0);
        warn(frame.i16().ok().and_then(RequestKey::from_i16), peer, None, &over);
        over.into()
    })
}

/// Rejects a request with INVALID_REQUEST if its response has a top-level error code, and otherwise closes the
/// connection. An error for each entry would cost as much as the request itself.
pub fn reject(context: &RequestContext, over: OverLimit) -> Result<EncodedResponse, Rejected> {
    let (key, version, code) = (context.api_key, context.api_version, ErrorCode::InvalidRequest);
    warn_of(context, &over);
    // Clients would read a Metadata response without brokers as the state of the cluster.
    let response = top_level_error_of(key, version, context.correlation_id, code, &over.to_string())
        .filter(|_| key != ApiKey::Metadata);
    response.map(EncodedResponse::from_bytes).ok_or(over.into())
}

/// Logs that a request has exceeded a limit, unless another request of its API did so recently.
pub fn warn_of(context: &RequestContext, reason: &dyn Display) {
    warn(Some(context.api_key), context.peer, context.client_id.as_deref(), reason);
}

/// As [`warn_of`], for a client whose request may be unknown.
pub fn warn(key: Option<RequestKey>, peer: SocketAddr, client_id: Option<&str>, reason: &dyn Display) {
    static WARNINGS: LogLimit<Option<RequestKey>> = LogLimit::new(WARNING_INTERVAL);
    REACHED.fetch_add(1, Ordering::Relaxed);
    if WARNINGS.is_due(key) {
        let (client_id, api) = (client_id.map(shortened), key.map(RequestKey::name));
        tracing::warn!(%peer, client_id, api, "a client reached a limit: {reason}");
    }
}

/// Returns how often clients of this process have reached a limit, whether that was logged or not.
pub fn reached_count() -> u64 {
    REACHED.load(Ordering::Relaxed)
}

/// Logs a request of an API or a version that the listener does not serve, unless one of its API was logged recently.
pub fn warn_of_unsupported(
    key: Option<RequestKey>,
    peer: SocketAddr,
    client_id: Option<&str>,
    reason: &dyn Display,
) {
    static WARNINGS: LogLimit<Option<RequestKey>> = LogLimit::new(WARNING_INTERVAL);
    if WARNINGS.is_due(key) {
        let client_id = client_id.map(shortened);
        tracing::warn!(%peer, client_id, "rejecting an unsupported request: {reason}");
    }
}

fn shortened(client_id: &str) -> &str {
    &client_id[..client_id.floor_char_boundary(200)]
}
