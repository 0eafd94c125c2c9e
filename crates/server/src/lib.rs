//! The node: broker and controller in one process, their APIs, and the wiring between the pure cores.
//!
//! Modules import downwards only, in this order: `development`, `node`, `environment`, `net`, `api`, `roles`,
//! `broker`, `authorizer`, `quotas`, `controller`, `metadata`, `storage`, `quorum`, `security`, `config`.
//! `cargo xtask tidy` checks it.

pub mod api;
pub mod authorizer;
pub mod broker;
pub mod config;
pub mod controller;
pub mod development;
pub mod environment;
pub mod metadata;
mod net;
pub mod node;
pub mod quorum;
mod quotas;
mod roles;
pub mod security;
pub mod storage;
