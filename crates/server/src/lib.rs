//! The node: broker and controller in one process, their APIs, and the wiring between the pure cores.
//!
//! Modules import downwards only, in this order: `internals`, `development`, `node`, `environment`, `services`, `http`,
//! `metrics`, `net`, `api`, `roles`, `broker`, `telemetry`, `authorizer`, `quotas`, `controller`, `metadata`,
//! `storage`, `quorum`, `negotiation`, `security`, `threads`, `counters`, `config`. `cargo xtask tidy` checks it.
//!
//! The tests are in the package `ottla-server-tests`.

pub mod api;
mod authorizer;
pub mod broker;
pub mod config;
pub mod controller;
mod counters;
pub mod development;
pub mod environment;
mod findings;
pub mod http;
pub mod metadata;
mod metrics;
mod negotiation;
mod net;
pub mod node;
pub mod quorum;
mod quotas;
mod roles;
pub mod security;
pub mod services;
pub mod storage;
mod telemetry;
mod threads;

#[doc(hidden)]
pub mod internals;
