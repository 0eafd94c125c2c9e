//! Tests of single modules. As unit tests, they would compile the crate a second time.

mod ber;
mod host;
mod name;
mod reload;
mod update;
