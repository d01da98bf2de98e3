//! Connections between the nodes of a hub. This crate does not depend on devices, and does not read the messages that
//! it carries.
//!
//! All traffic between nodes arrives at one TCP port, the *cluster port*. The first byte of a connection shows its
//! kind:
//!
//! ```text
//! TLS, protocol "ironhub-node"   a member. Both ends show certificates          -> tls.rs, service.rs
//!                                of the nodes' authority. gRPC over HTTP/2:
//!                                calls and snapshots
//! TLS, protocol "ironhub-votes"  a member, as above. The Raft engine exchanges   -> transport.rs
//!   or "ironhub-append"          its messages, on its own thread
//! TLS, protocol "ironhub-stream" a member, as above. The hub exchanges its own   -> stream.rs
//!                                frames, on its own threads
//! TLS, protocol "ironhub-join"   a node without a hub. Both ends prove that     -> join/
//!                                they know the join token
//! ```
//!
//! How a node starts:
//!
//! 1. Without data, and with `--join`, it calls [`join::find_hub`], which returns when a hub has admitted the node, or
//!    when the node must create one.
//! 2. It starts a [`ClusterPort`] with its [`Identity`], the [`Secrets`], the current [`Members`], and a [`Handler`]
//!    for calls and join requests.
//! 3. It starts the Raft engine with [`ClusterPort::transport`], and connects the two with [`ClusterPort::attach`].
//! 4. [`Peers::call`] calls other members.
//!
//! Each kind of traffic has its own connection ([`Lane`]), so that heartbeats never wait behind bulk data. Only the one for
//! calls is always open.

mod accept;
mod calls;
mod connection;
mod identity;
mod join_list;
mod lane;
mod limits;
mod link;
mod log_limit;
mod members;
mod metrics;
mod port;
mod port_handler;
mod secrets;
mod service;
mod socket;
mod stream;
mod tls;
mod transport;

pub mod join;

pub use calls::{CallError, Peers};
pub use identity::{Identity, IdentityError, NodeName};
pub use lane::Lane;
pub use limits::{CALL_BYTES_MAX, CALLS_MAX};
pub use members::{Member, Members};
pub use port::{ClusterPort, Engine, Handler, PortConfig, PortError};
pub use secrets::{Authority, Secrets};
pub use stream::{IncomingStream, Stream};
pub use transport::PeerTransport;

/// Newest version of the protocol between nodes that this program speaks.
pub const PROTOCOL: u32 = 2;
/// Oldest version of the protocol between nodes that this program speaks.
pub const PROTOCOL_MIN: u32 = 2;

#[allow(missing_docs, clippy::all)]
mod rpc {
    include!(concat!(env!("OUT_DIR"), "/ironhub.rs"));
}
