//! Restores from a store in memory to a disk in memory. The tests of `ottla restore` run whole clusters.

mod bucket;
mod directories;
mod own_store;
mod plan;
mod retention;
mod retry;
mod source;
