//! Share groups (KIP-932).

pub(crate) type ShareGroup = super::other::OtherGroup<true>;
