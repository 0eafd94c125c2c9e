//! Java details that show in the output of Apache Kafka's tools: exception names, their messages and `HashMap` order.

use std::fmt::{Display, UpperExp};
use std::str::FromStr;

use ottla_client::Error;
use ottla_client::model::{ErrorCode, TopicPartition};

use super::options::Exit;

/// Returns the message that the Java client gives an error: the broker's, or the default for the code.
pub fn message(error: &Error) -> String {
    match error {
        Error::Broker { message: Some(message), .. } => message.to_string(),
        Error::Broker { code, message: None } => text(*code),
        other => other.to_string(),
    }
}

/// Returns the exception's class name followed by its message.
pub fn exception(error: &Error) -> String {
    let class = match error {
        Error::Broker { code, .. } => class(*code),
        Error::TimedOut { .. } | Error::Disconnected { .. } => "TimeoutException".into(),
        Error::Authentication { .. } => "AuthenticationException".into(),
        Error::RecordTooLarge { .. } => "RecordTooLargeException".into(),
        Error::Unsupported { .. } => "UnsupportedVersionException".into(),
        _ => return format!("org.apache.kafka.common.KafkaException: {}", message(error)),
    };
    format!("org.apache.kafka.common.errors.{class}: {}", message(error))
}

/// Returns the failure of a script whose request has failed.
pub fn request_failed(error: Error) -> Exit {
    Exit::Failed(exception(&error))
}

/// Returns the client's error behind an error of `ottla_admin`, or else the error itself.
pub fn cause(error: ottla_admin::Error) -> Result<Error, ottla_admin::Error> {
    match error {
        ottla_admin::Error::Client(error) | ottla_admin::Error::Partition(_, error) => Ok(error),
        other => Err(other),
    }
}

/// Returns the name of the exception for an error code.
pub fn class(code: ErrorCode) -> String {
    let name = match code {
        ErrorCode::RequestTimedOut => "Timeout".to_owned(),
        ErrorCode::NonEmptyGroup => "GroupNotEmpty".to_owned(),
        ErrorCode::MessageTooLarge => "RecordTooLarge".to_owned(),
        ErrorCode::KafkaStorageError => "KafkaStorage".to_owned(),
        ErrorCode::DelegationTokenAuthDisabled => "DelegationTokenDisabled".to_owned(),
        ErrorCode::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication".to_owned(),
        other => format!("{other:?}").replace("AuthorizationFailed", "Authorization"),
    };
    if name.ends_with("Exception") { name } else { format!("{name}Exception") }
}

fn text(code: ErrorCode) -> String {
    let text = match code {
        ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ErrorCode::GroupIdNotFound => "The group id does not exist.",
        ErrorCode::NonEmptyGroup => "The group is not empty.",
        ErrorCode::OffsetOutOfRange => {
            "The requested offset is not within the range of offsets maintained by the server."
        }
        ErrorCode::InvalidGroupId => "The group id is invalid.",
        ErrorCode::UnknownMemberId => "The coordinator is not aware of this member.",
        ErrorCode::GroupSubscribedToTopic => {
            "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it."
        }
        ErrorCode::NoReassignmentInProgress => "No partition reassignment is in progress.",
        ErrorCode::LogDirNotFound => "The user-specified log directory is not found in the broker config.",
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        ErrorCode::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        ErrorCode::DelegationTokenAuthorizationFailed => "Delegation Token authorization failed.",
        ErrorCode::DelegationTokenAuthDisabled => "Delegation Token feature is not enabled.",
        ErrorCode::DelegationTokenNotFound => "Delegation Token is not found on server.",
        ErrorCode::DelegationTokenOwnerMismatch => "Specified Principal is not valid Owner/Renewer.",
        ErrorCode::DelegationTokenExpired => "Delegation Token is expired.",
        ErrorCode::DelegationTokenRequestNotAllowed => {
            "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token \
             authenticated channels."
        }
        ErrorCode::InvalidPrincipalType => "Supplied principalType is not supported.",
        ErrorCode::PolicyViolation => "Request parameters do not satisfy the configured policy.",
        ErrorCode::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        ErrorCode::EligibleLeadersNotAvailable => "Eligible topic partition leaders are not available.",
        other => other.name(),
    };
    text.to_owned()
}

/// Returns a principal without surrounding whitespace, or the message with which the Java tools reject it.
pub fn principal(text: &str) -> Result<&str, String> {
    match text.trim() {
        text if text.contains(':') => Ok(text),
        text => Err(format!("expected a string in format principalType:principalName but got {text}")),
    }
}

/// Formats a number like `Double.toString`, or an `f32` like `Float.toString`, from Java 19 on.
pub fn double<F: Copy + PartialEq + Into<f64> + Display + UpperExp + FromStr>(value: F) -> String {
    let wide: f64 = value.into();
    if !wide.is_finite() {
        return wide.to_string().replace("inf", "Infinity");
    }
    let is_plain = wide == 0.0 || (1e-3..1e7).contains(&wide.abs());
    let shortest = if is_plain { format!("{value}") } else { format!("{value:E}") };
    // Java prints at least one decimal, and of two equally close last digits the even one.
    let decimals = shortest.split_once('.').map_or(1, |(_, rest)| rest.find('E').unwrap_or(rest.len()));
    let rounded = if is_plain { format!("{value:.decimals$}") } else { format!("{value:.decimals$E}") };
    if rounded.parse().ok() == Some(value) { rounded } else { shortest }
}

/// Sorts items into the iteration order of a Java `HashMap` that is sized for them.
pub fn hash_order<T>(items: Vec<T>, key: impl Fn(&T) -> &str) -> Vec<T> {
    hash_order_with(1, items, key)
}

/// Sorts items into the iteration order of a Java `HashMap` with this initial capacity, which is 16 by default.
pub fn hash_order_with<T>(capacity: usize, items: Vec<T>, key: impl Fn(&T) -> &str) -> Vec<T> {
    hash_order_by(capacity, items, |item| string_hash(key(item)))
}

/// Sorts items like [`hash_order_with`], given the `hashCode` of each key.
pub fn hash_order_by<T>(capacity: usize, mut items: Vec<T>, hash: impl Fn(&T) -> u32) -> Vec<T> {
    let mut buckets = items.len().max(capacity).next_power_of_two();
    if items.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    items.sort_by_cached_key(|item| {
        let hash = hash(item);
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    });
    items
}

/// The initial capacity of a `HashMap` that is created without one.
pub const DEFAULT_CAPACITY: usize = 16;

/// Returns `String.hashCode`.
fn string_hash(text: &str) -> u32 {
    combine_hashes(0, text.encode_utf16().map(u32::from))
}

/// Returns `TopicPartition.hashCode`.
pub fn partition_hash(partition: &TopicPartition) -> u32 {
    combine_hashes(1, [partition.partition as u32, string_hash(&partition.topic)])
}

/// Combines hashes as most of Java's classes do.
fn combine_hashes(seed: u32, hashes: impl IntoIterator<Item = u32>) -> u32 {
    hashes.into_iter().fold(seed, |sum, hash| sum.wrapping_mul(31).wrapping_add(hash))
}

/// Formats an `OptionalLong`.
pub fn optional_long(value: Option<i64>) -> String {
    value.map_or("OptionalLong.empty".into(), |value| format!("OptionalLong[{value}]"))
}
