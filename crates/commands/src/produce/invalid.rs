//! The errors of the records of a batch that the broker has rejected for some of them.

use std::sync::Arc;

use ottla_client::Error;
use ottla_model::ErrorCode;

/// Returns whether a record failed only because another record of its batch is invalid.
pub fn is_bystander(error: &Error) -> bool {
    match error {
        Error::Abortable(cause) => is_bystander(cause),
        Error::Broker { message: Some(text), .. } => text.starts_with("another record of its batch"),
        _ => false,
    }
}

/// Removes `of record 0 in the batch` from an error, because the command numbers records by their place in its input.
/// Adds the configs that limit a timestamp.
pub fn for_input(error: Error) -> Error {
    let shortened = |text: &str| {
        let (before, rest) = text.split_once(" of record ")?;
        let after = rest.trim_start_matches(|it: char| it.is_ascii_digit()).strip_prefix(" in the batch")?;
        Some(format!("{before}{after}").into())
    };
    match error {
        Error::Abortable(cause) => Error::Abortable(for_input(Arc::unwrap_or_clone(cause)).into()),
        Error::Broker { code: code @ ErrorCode::InvalidTimestamp, message: Some(text) } => {
            let configs = "message.timestamp.after.max.ms and message.timestamp.before.max.ms";
            Error::Broker {
                code,
                message: Some(format!("{text}; the topic's {configs} set the range").into()),
            }
        }
        Error::Broker { code, message: Some(text) } => {
            Error::Broker { code, message: shortened(&text).or(Some(text)) }
        }
        other => other,
    }
}
