//! Tests of single modules. As unit tests, they would compile the crate a second time.

mod append;
mod records;
mod table;
mod work;
