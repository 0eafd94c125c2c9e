//! The audit log: authorization decisions, changes to ACLs, users, tokens, quotas and configs, deletions and resets.
//!
//! Its logger is [`AUDIT`]. Text from a peer appears only in quoted fields, escaped and limited in length. Callers must
//! not pass secrets.

use std::fmt;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::lists::abridged;
use ottla_runtime::log_levels::AUDIT;
use tracing::Level;

use super::context::RequestContext;
use crate::authorizer::Authorizer;

/// The most bytes of a field, before escaping.
const FIELD_BYTES_MAX: usize = 1024;
/// The most groups of the sender that a denial lists.
const GROUPS_SHOWN_MAX: usize = 10;

/// Logs an entry with the origin of a request and further fields.
macro_rules! entry {
    ($level:expr, $context:ident, $message:literal, $($name:ident = $value:expr),+ $(; $groups:expr)?) => {
        tracing::event!(
            target: AUDIT,
            $level,
            principal = principal_of($context).as_str(),
            host = %$context.peer.ip().to_canonical(),
            api = %$context.api_key.name(),
            listener = %$context.listener,
            $($name = field($value).as_str(),)+
            $(groups = $groups.as_deref(),)?
            $message
        )
    };
}

/// Whether a decision grants or denies what the client has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Request,
    /// The decision filters a listing, computes authorized operations, or has an alternative.
    Filter,
}

/// A decision of the authorizer.
pub struct Verdict<'a> {
    pub is_allowed: bool,
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: &'a str,
    pub reason: &'a dyn fmt::Display,
}

/// Logs a change that has succeeded, such as `created ACL ...`.
pub fn changed(context: &RequestContext, change: fmt::Arguments<'_>) {
    entry!(Level::INFO, context, "audit: changed", change = change);
}

/// Logs that a group's offsets in the partitions of a topic have been set, unless there are none.
pub fn offsets_reset(
    context: &RequestContext,
    (group_id, topic): (&str, &str),
    offsets: impl Iterator<Item = (i32, i64)>,
    remark: &str,
) {
    let offsets: Vec<_> = offsets.map(|(partition, offset)| format!("{partition}={offset}")).collect();
    if !offsets.is_empty() {
        changed(
            context,
            format_args!("reset offsets in topic {topic} of group {group_id}{remark}: {}", offsets.join(" ")),
        );
    }
}

/// Logs a decision at Apache Kafka's level: INFO for a denied request, DEBUG for an allowed one, TRACE for a filter.
pub fn decided(authorizer: &Authorizer, context: &RequestContext, purpose: Purpose, verdict: &Verdict<'_>) {
    let Verdict { is_allowed, operation, resource_type, name, reason } = verdict;
    macro_rules! decision {
        ($level:expr, $message:literal $(, $groups:expr)?) => {
            entry!(
                $level,
                context,
                $message,
                operation = operation,
                resource = format_args!("{}:{name}", resource_type.camel_name()),
                reason = reason
                $(; $groups)?
            )
        };
    }
    match (purpose, is_allowed) {
        (Purpose::Request, false) if authorizer.denials.admit(&principal_of(context)) => {
            decision!(Level::INFO, "audit: denied", groups_of(context))
        }
        (Purpose::Request, false) => {}
        (Purpose::Request, true) => decision!(Level::DEBUG, "audit: allowed"),
        (Purpose::Filter, false) => decision!(Level::TRACE, "audit: denied", groups_of(context)),
        (Purpose::Filter, true) => decision!(Level::TRACE, "audit: allowed"),
    }
}

/// Returns the principal of a request, limited in length.
pub fn principal_of(context: &RequestContext) -> String {
    field(format_args!("{}:{}", context.principal.r#type, context.principal.name))
}

/// Returns the first groups of the sender, if it has any.
fn groups_of(context: &RequestContext) -> Option<String> {
    let groups = &context.principal.groups;
    (!groups.is_empty()).then(|| abridged(groups.iter().map(field), GROUPS_SHOWN_MAX))
}

fn field(value: impl fmt::Display) -> String {
    let mut text = value.to_string();
    if text.len() > FIELD_BYTES_MAX {
        text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
        text.push_str("...");
    }
    text
}
