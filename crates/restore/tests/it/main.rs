//! Restores from a store in memory to a disk in memory. The tests of `ottla restore` run whole clusters.

mod bucket;
mod directories;
mod plan;
mod source;
