//! Tests of the public API, with real stores and handshakes in memory.

mod certificates;
mod constraints;
mod internals;
mod negotiation;
mod party;
mod peers;
mod reload;
mod revocation;
mod settings;
mod stores;
