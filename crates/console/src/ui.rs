//! The parts from which handlers assemble pages. Each has a template in `templates/` that escapes all its text.

pub mod blocks;
pub mod cell;
pub mod chart;
pub mod code;
pub mod json;
pub mod page;
pub mod text;
pub mod url;
