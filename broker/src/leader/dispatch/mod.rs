//! Brings each request to the node and the part that answers it, and keeps the state that this needs.

pub mod answers;
pub(super) mod call_order;
pub(crate) mod calls;
pub(super) mod facts;
pub(super) mod hub_state;
pub(crate) mod scopes;
pub(super) mod serve;
mod splits;
