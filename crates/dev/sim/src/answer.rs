//! The responses of a simulated controller.

use ottla_model::Uuid;
use ottla_server::quorum::wire::Reply;

/// A node's response.
#[derive(Clone, Debug)]
pub enum Answer {
    Quorum(Reply),
    Created {
        error: i16,
        id: Uuid,
    },
    Deleted {
        error: i16,
    },
    Configured {
        error: i16,
    },
    Ids {
        error: i16,
        start: i64,
        len: i64,
    },
    Registered {
        error: i16,
        epoch: i64,
    },
    Beat {
        error: i16,
    },
    /// The node is not the active controller, or stops.
    Refused,
}
