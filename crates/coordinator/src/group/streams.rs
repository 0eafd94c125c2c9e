//! Streams groups (KIP-1071).

pub(crate) type StreamsGroup = super::other::OtherGroup<false>;
