//! Share groups in the group coordinator, and their state in the share coordinator.

pub mod driver;
mod golden;
mod groups;
mod random_walk;
pub mod state;
