//! The steps that several handlers share. No module here serves an API key.

pub mod broker_support;
pub mod config_access;
pub mod controller;
pub mod groups;
pub mod leaders;
pub mod lent_rights;
pub mod log_offsets;
pub mod record_files;
pub mod repeats;
pub mod time_lag;
pub mod transactions;
