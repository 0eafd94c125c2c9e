//! One module per API key, grouped by subject. A handler maps a decoded request to the broker or controller and back,
//! and keeps no state.
//!
//! Its first parameter is the part of the node that it needs; see [`Role`](super::listener::Role). Requests that go to
//! the controller unchanged share the module [`cluster::decisions`].

pub mod cluster;
pub mod configs;
pub mod groups;
pub mod records;
pub mod security;
pub mod share_groups;
pub mod shared;
pub mod topics;
pub mod transactions;
