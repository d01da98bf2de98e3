//! Requests, replies and sessions between two nodes, as bytes.
//!
//! [`Caller`] is on the node with the frontends, and [`serve`] on the leader. Both exchange [`ToLeader`] and [`ToCaller`]
//! in order and without loss. [`wire`] provides this over a connection that can break. Currently only tests use this
//! path: [`connect_simulated`] connects a router with its own node through a connection that delays and breaks.

mod caller;
mod server;
mod session;
mod simulation;
#[cfg(test)]
mod tests;
mod transport;

use bytes::Bytes;
use ironhub_api::session::{OpenSession, SessionEvent, SessionRequest};
use ironhub_api::{choice, wire};

pub(super) use caller::Caller;
pub(super) use session::RemoteSession;
pub(super) use simulation::{connect_simulated, is_requested};

/// A message of a frontend's node to the leader.
enum ToLeader {
    /// A request with its kind. The reply has the same number.
    Call { number: u64, kind: u32, request: Bytes },
    /// Opens a session, which is named by this number. The reply has the same number.
    Open { number: u64, request: OpenSession },
    /// A message of an open session. The reply, if there is one, has this number.
    Session { session: u64, number: u64, request: SessionRequest },
    /// Nobody waits for the reply to this call, or uses this session, any more.
    Cancel { number: u64 },
}
choice!(ToLeader {
    1 Call { 1 number, 2 kind, 3 request },
    2 Open { 1 number, 2 request },
    3 Session { 1 session, 2 number, 3 request },
    4 Cancel { 1 number }
});

/// A message of the leader to a frontend's node.
enum ToCaller {
    /// An encoded `Result`.
    Reply { number: u64, reply: Bytes },
    /// A message to a session.
    Session { session: u64, event: SessionEvent },
}
choice!(ToCaller { 1 Reply { 1 number, 2 reply }, 2 Session { 1 session, 2 event } });

fn encode(message: &impl wire::Member) -> Bytes {
    wire::encode(message).into()
}
