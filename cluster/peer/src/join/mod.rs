//! How a node without data finds its hub, or creates one.
//!
//! ```text
//! new node                                                    any node
//!   TLS handshake without trust  ------------------------->
//!   question + HMAC(token, keys of this connection, "asks") ->  compares
//!       compares  <- answer + HMAC(token, keys of this connection, "answers")
//! ```
//!
//! The proofs are bound to the keys of the TLS connection (RFC 8446 section 7.5), so they are worthless on any other
//! connection: a man in the middle has two connections with different keys. The token itself is never sent.
//!
//! Nodes without a hub probe each other. `decide.rs` determines which of them creates the hub.

mod decide;
mod endpoint;
mod frame;
mod messages;
mod probe;
mod search;
mod token;

use std::time::Duration;

pub(crate) use endpoint::{JoinEndpoint, Question};
pub use messages::{Grant, JoinRequest, Purpose, Refusal};
pub use search::{JoinConfig, JoinError, JoinOutcome, ask_once, find_hub};
pub use token::{JoinToken, TokenError};

/// Version of the join protocol.
const JOIN_PROTOCOL_VERSION: u32 = 1;

/// Time in which the leader must answer a join request that another member forwards.
pub(crate) const ADMISSION_TIME: Duration = Duration::from_secs(10);
