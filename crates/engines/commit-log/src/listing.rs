//! The listing, `.ottla-checks`: what a log directory should contain.
//!
//! [`mod@format`] has the text and [`store`] the file. A start compares it with the [`directory`] and with
//! [each log](compare).

pub(crate) mod compare;
pub(crate) mod directory;
pub(crate) mod format;
pub(crate) mod store;
