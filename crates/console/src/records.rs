//! The pages about records: browsing and searching, the live tail, producing, exporting and copying.

pub mod browse;
pub mod produce;
pub mod tail;
pub mod transfer;

mod columns;
pub mod content;
mod decoder;
mod draft;
mod excerpt;
mod file;
mod query;
mod reader;
mod scan;
pub mod view;
mod withheld;
