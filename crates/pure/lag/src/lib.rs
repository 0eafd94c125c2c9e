//! Consumer lag as time: the age of the first record at or after a committed offset, and why the group has not read it.
//!
//! A coordinator and a command share these rules. The coordinator has the partition's leader find the record. Both
//! fall back on [`FetchSearch`] if a broker does not serve the Diagnose API. This crate has no I/O and no clock.

#![warn(missing_docs)]

mod cause;
mod fetch_search;
mod scan;

pub use cause::{Activity, Cause, DEFAULT_THRESHOLD_MS, Position, TimeLag};
pub use fetch_search::{FetchSearch, Outcome, Query};
pub use scan::{FirstRecord, Scan, Scanner};
