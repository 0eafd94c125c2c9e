//! Tests of single modules. As unit tests, they would compile the crate a second time.

mod chart;
mod content;
mod difference;
mod history;
mod sample;
