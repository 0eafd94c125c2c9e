//! The rules of replication: scenarios as text, and properties over random histories.

mod invariants;
mod properties;
mod repair;
mod scenario;
