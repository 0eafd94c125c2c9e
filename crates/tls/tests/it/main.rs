//! Tests of the public API, with real stores and handshakes in memory.

mod certificates;
mod negotiation;
mod peers;
mod reload;
mod settings;
mod stores;
