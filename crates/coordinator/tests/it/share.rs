//! Share groups in the group coordinator, and their state in the share coordinator.

mod driver;
mod golden;
mod groups;
mod random_walk;
mod state;
