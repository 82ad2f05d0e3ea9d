//! APIs of share groups (KIP-932).

pub mod share_acknowledge;
pub mod share_answers;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod share_group_offsets;
pub mod share_group_state;
