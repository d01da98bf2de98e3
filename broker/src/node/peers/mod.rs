//! The other nodes: connections to them, and calls between nodes.

pub(super) mod calls;
pub(super) mod handler;
pub(super) mod network;
