//! Sockets of the hub: listeners, TLS, certificates, and the rules for outgoing requests. Does not know any protocol.

pub mod accept;
pub mod admission;
pub mod authorities;
pub mod background;
pub mod budget;
pub mod certificates;
mod client_auth;
pub mod delivery_tracker;
pub mod gradual_close;
mod handshake;
pub mod header_case;
pub mod metrics;
pub mod outbound;
pub mod peer;
pub mod proxy;
mod raw_socket;
mod rsa_key;
mod sessions;
mod signers;
pub mod tls;
pub mod tls_stream;
pub mod turns;
pub mod x509;

#[cfg(test)]
mod test_certificates;

pub use admission::{ClientMemory, Identity, Login, Source};
pub use delivery_tracker::DeliveryTracker;
pub use gradual_close::GradualClose;
pub use peer::Peer;
pub use raw_socket::{Abort, RawSocket};
