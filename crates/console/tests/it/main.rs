//! The console over HTTP, against brokers inside the test.

mod browser;
mod cluster;
mod groups;
mod records;
mod security;
mod topics;
