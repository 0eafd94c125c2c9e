//! Runs coordinators on the partitions of an internal topic.

pub mod host;
