//! Tests of single modules. As unit tests, they would compile the crate a second time.

mod console;
mod help;
mod log_level;
mod preflight_configs;
mod preflight_levels;
mod server_stop;
