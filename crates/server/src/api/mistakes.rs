//! Logs mistakes in a client's setup that no retry can fix. The client itself gets at most an error code for them.
//!
//! A handler reports every error that it returns, with the values that it knows. This module decides which errors are
//! such mistakes, and limits the rate of their lines.

use std::fmt::{self, Display};
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use ottla_model::ErrorCode;
use ottla_protocol::api::metadata::MetadataResponseBroker;
use tracing::warn;

use super::context::RequestContext;
use super::listener::ListenerContext;
use crate::broker::Broker;
use crate::counters::shortened;

/// The most bytes of a line's details, which may quote the client.
const DETAILS_BYTES_MAX: usize = 500;

/// What a rejected request is about.
#[derive(Clone, Copy)]
pub enum Object<'a> {
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = match self {
            Self::Topic(name) => ("topic", name),
            Self::Group(name) => ("group", name),
            Self::TransactionalId(name) => ("transactional id", name),
        };
        write!(f, "{kind} {}", shortened(name).escape_debug())
    }
}

/// Returns the remedy for an error that is a client's mistake, or `None` for any other error.
fn remedy(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::MessageTooLarge => "send smaller batches, or raise the topic's max.message.bytes",
        ErrorCode::RecordListTooLarge => "send smaller batches, or raise the topic's segment.bytes",
        ErrorCode::InvalidRecord => "the producer must send records that the topic accepts",
        ErrorCode::InvalidTimestamp => {
            "check the producer's clock, and the topic's message.timestamp.before.max.ms and message.timestamp.after.max.ms"
        }
        ErrorCode::InvalidRequiredAcks => "set acks to 0, 1 or all",
        ErrorCode::InvalidTopicException => "clients may not write to an internal topic",
        ErrorCode::UnsupportedCompressionType => "use another codec, or a newer client",
        ErrorCode::InconsistentGroupProtocol => {
            "give all members an assignor in common (partition.assignment.strategy), or use another group.id"
        }
        ErrorCode::InvalidSessionTimeout => "change the client's session.timeout.ms, or the broker's limit",
        ErrorCode::GroupMaxSizeReached => "use fewer members, or raise the broker's limit on a group's size",
        ErrorCode::UnsupportedAssignor => "change the client's group.remote.assignor",
        ErrorCode::InvalidRegularExpression => "subscribe with a pattern in the syntax of RE2",
        ErrorCode::StreamsInvalidTopology => "correct the application's topology",
        ErrorCode::OffsetMetadataTooLarge => "commit less metadata, or raise offset.metadata.max.bytes",
        ErrorCode::InvalidTransactionTimeout => {
            "change the producer's transaction.timeout.ms, or raise transaction.max.timeout.ms"
        }
        _ => return None,
    })
}

/// Returns whether [`report`] logs this error.
pub fn is_mistake(error: ErrorCode) -> bool {
    remedy(error).is_some()
}

/// Logs an error that is a client's mistake, unless it was logged recently. `details` has the conflicting values.
#[cold]
pub fn report(
    broker: &Broker,
    context: &RequestContext,
    error: ErrorCode,
    object: Object<'_>,
    details: impl Display,
) {
    let Some(remedy) = remedy(error) else { return };
    let client_id = context.client_id.as_deref().map(shortened);
    if broker.context.logged_mistakes.is_due((
        error.code(),
        object.to_string(),
        context.peer.ip(),
        client_id.clone(),
    )) {
        let details = details.to_string();
        let details = &details[..details.floor_char_boundary(DETAILS_BYTES_MAX)];
        warn!(
            peer = %context.peer, client_id = client_id.as_deref(), error = error.name(), details,
            "rejected a {} request for {object}: {remedy}", context.api_key.name()
        );
    }
}

/// Reports the error code of a response, with the response's own message as the details. Does nothing on success.
#[inline]
pub fn report_response(
    broker: &Broker,
    context: &RequestContext,
    object: Object<'_>,
    error_code: i16,
    message: Option<&str>,
) {
    if error_code != 0 {
        report(broker, context, ErrorCode::from_wire(error_code), object, message.unwrap_or_default());
    }
}

/// Warns, once per listener, if this broker advertises a loopback address to a client on another host.
pub fn check_advertised_host(
    listener: &ListenerContext,
    context: &RequestContext,
    brokers: &[MetadataResponseBroker],
) {
    if context.peer.ip().is_loopback() || listener.has_checked_advertised_host.load(Ordering::Relaxed) {
        return;
    }
    let node_id = listener.node.broker().context.node_id;
    let Some(own) = brokers.iter().find(|broker| broker.node_id == node_id.0) else { return };
    // A hosted service connects from this host, and presents the address of its caller.
    let is_of_service = context.meter.as_ref().is_some_and(|meter| meter.caller().is_some());
    if is_of_service || listener.has_checked_advertised_host.swap(true, Ordering::Relaxed) {
        return;
    }
    if own.host.eq_ignore_ascii_case("localhost") || own.host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    {
        let client_id = context.client_id.as_deref().map(shortened);
        warn!(
            peer = %context.peer, client_id = client_id.as_deref(), listener = %listener.name,
            "a client connected from {}, but this listener advertises {}:{}; if that client runs on another host or in \
             another container, and not behind a forwarded port, it will connect to itself. Set advertised.listeners to \
             an address that it can reach",
            context.peer.ip(), own.host, own.port
        );
    }
}
