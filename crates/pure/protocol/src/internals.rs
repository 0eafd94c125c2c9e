//! The private items that this crate's tests use.

pub use crate::error_response::tree_encoder::encode as encode_tree;
pub use crate::wire::encoder::COPIED_BYTES_MAX;
