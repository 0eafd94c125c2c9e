//! The broker's log directories: failures, full disks, moves between them, and the background work on their logs.

mod assignments;
mod cleaner;
mod maintenance;
mod moves;
mod removal;
mod states;
mod withdrawals;

pub use cleaner::Cleaner;
pub use maintenance::{Maintenance, TICK, watch};
pub use moves::{LogDirMoves, LogReplacer, Move, sync};
pub use removal::{remove, remove_later};
pub use states::{BrokerDir, LogDirs};
pub use withdrawals::Withdrawals;
