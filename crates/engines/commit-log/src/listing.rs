//! The listing, `.ottla-checks`: what a log directory should contain.
//!
//! [`mod@format`] has the text and [`store`] the file. A start compares it with the [`directory`] and with
//! [each log](compare). [`changes`] keeps it exact across a crash, and [`checksums`] shows whether a checkpoint that
//! contradicts it is intact. [`lost_logs`] handles the logs of which nothing is left.

pub(crate) mod changes;
pub(crate) mod checksums;
pub(crate) mod compare;
pub(crate) mod comparison;
pub(crate) mod directory;
pub(crate) mod format;
pub(crate) mod lost_logs;
pub(crate) mod store;
