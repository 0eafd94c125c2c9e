//! The broker's log directories, and the background work on their logs.

pub mod cleaner;
pub mod maintenance;
pub mod moves;
pub mod states;
