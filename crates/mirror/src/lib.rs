//! Cluster mirroring through the client: the view of mirrors, the steps of `ottla mirrors`, and the [`sync`] loop.
//! The decisions are in `ottla-mirroring`.
//!
//! Only the loop connects to a source, because only the brokers have its credentials. To learn something about a
//! source, a command requests a round of the loop, and reads the [findings](status) that the loop publishes.

#![warn(missing_docs)]

mod changes;
pub mod configs;
pub mod drain;
mod groups;
pub mod preview;
pub mod start;
pub mod stop;
pub mod sync;
mod view;

pub use changes::{create, delete, pause, require_stopped, resume, set};
pub use ottla_metadata::configs::mirrors::MirrorState;
pub use ottla_mirroring::status::{self, some_of};
pub use view::{Mirror, Partition, Topic};

fn rejected<T>(reason: impl Into<String>) -> ottla_admin::Result<T> {
    Err(ottla_admin::Error::Mirror(reason.into()))
}
