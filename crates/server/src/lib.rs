//! The node: broker and controller in one process, their APIs, and the wiring between the pure cores.

pub mod api;
pub mod broker;
pub mod config;
pub mod controller;
pub mod environment;
pub mod metadata;
pub mod net;
pub mod node;
pub mod quorum;
pub mod storage;
