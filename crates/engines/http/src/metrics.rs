//! The page that Prometheus scrapes, and the series that every Ottla process has.

mod page;
pub mod process;

pub use page::{CONTENT_TYPE, Family, Labels, Page, Value};
