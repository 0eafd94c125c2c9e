//! The commands that a consumer sends to its group's task.

use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use tokio::sync::oneshot;

use crate::error::Error;
use crate::state::membership::Event;

/// A command to the group task.
pub(super) enum Command {
    Subscribe(Vec<Arc<str>>),
    /// Not sent to the task of the classic protocol.
    SubscribeRegex(Str),
    Released,
    Polled,
    /// The error that a request of this generation failed with.
    CoordinatorError(i32, ErrorCode),
    /// The result of a request, and the error if it has no response.
    Response(Box<Event>, Option<Error>),
    /// Leaves the group, then signals the sender.
    Close(oneshot::Sender<()>),
}
