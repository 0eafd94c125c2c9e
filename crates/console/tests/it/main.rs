//! The console over HTTP, against brokers inside the test.

mod browser;
mod cluster;
mod groups;
mod limits;
mod records;
mod schemas;
mod security;
mod topics;
