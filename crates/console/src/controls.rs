//! The parts of a page that depend on the visit's parameters and rights: forms, tables and lists.

pub mod form;
pub mod table;
