//! The broker's log directories: failures, full disks, moves between them, and the background work on their logs.

mod assignments;
mod checkpoints;
mod cleaner;
mod maintenance;
pub mod moves;
mod paced_syncs;
mod removal;
pub(crate) mod requested;
mod scrub;
mod states;
pub(crate) mod withdrawals;

pub use checkpoints::{checkpoint, checkpoint_all};
pub use cleaner::Cleaner;
pub use maintenance::{Maintenance, TICK, watch};
pub use moves::{LogDirMoves, LogReplacer, Move, sync};
pub use paced_syncs::PacedSyncs;
pub use removal::{remove, remove_later};
pub use scrub::{RunningScrubs, Scrubs};
pub use states::{BrokerDir, LogDirs};
pub use withdrawals::Withdrawals;
