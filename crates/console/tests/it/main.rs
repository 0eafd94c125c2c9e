//! The console over HTTP, against brokers inside the test.

mod balancer;
mod browser;
mod cluster;
mod groups;
mod internals;
mod limits;
mod load;
mod operations;
mod produce_again;
mod records;
mod reviews;
mod schemas;
mod scrub;
mod security;
mod topics;
