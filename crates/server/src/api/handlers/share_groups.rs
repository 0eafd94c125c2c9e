//! The APIs of share groups (KIP-932): membership, delivery and stored state.

pub mod alter_share_group_offsets;
pub mod delete_share_group_offsets;
pub mod describe_delivery;
pub mod describe_share_group_offsets;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod share_state;
