//! The private items that this crate's tests use.

pub use crate::acls::{ALLOW_EVERYONE, SUPER_USERS, decide};
pub use crate::balancer::can_stop::{Effect, Suspects, effect};
pub use crate::configs::risks::{Transition, Values};
pub use crate::filter::document::PATH_NAMES_MAX;
pub use crate::filter::number::compare;
pub use crate::health::recovery::{candidates, problems};
pub use crate::health_notes::log_directory;
pub use crate::health_notes::voters::{ADVERTISED, LISTENER_NAMES, LISTENERS, endpoint};
pub use crate::pattern::choose;
