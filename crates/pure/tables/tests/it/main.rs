//! Tables without I/O: from schemas to columns, from records to cells, and from one version to the next.

mod commits;
mod mapping;
mod rows;
mod table;
