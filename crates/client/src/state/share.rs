//! The state of a share consumer (KIP-932), apart from its group membership.
//!
//! [`sessions`] exchanges requests with the partition leaders and buffers the [`acquired`] records. [`deliveries`]
//! tracks the records that the application holds, and turns its decisions into [`acknowledgements`] for the sessions.

pub mod acknowledgements;
pub mod acquired;
pub mod deliveries;
pub mod sessions;

#[cfg(test)]
mod tests;
