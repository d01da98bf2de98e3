//! Limits the memory that the hub uses for one connection.
//!
//! All memory that a client can make the hub use is either counted here or has its own limit; `docs/reference/limits.md` lists
//! both. Before login, a client may only use the small amount that a login needs. Afterwards, the limit grows with the
//! number of devices and modules on the connection, so that a gateway can do as much for each of them as on a separate
//! connection.

use ironhub_wire::mqtt::framer::CONNECT_BYTES_MAX;

/// Bytes before login. The Java SDK needs the most: it begins an AMQP session for each of up to 1,000 devices (256 KB)
/// before it sends the first token.
pub const ANONYMOUS_BYTES: usize = 384 * 1024;

/// Bytes after login: tokens, links, and a service's cloud-to-device messages that were not added to their queues yet.
pub const CLIENT_BYTES: usize = 8 * 1024 * 1024;

/// Additional bytes for each device or module: its links, and one message of the maximum size that arrives in parts.
pub const IDENTITY_BYTES: usize = 512 * 1024;

const _: () = assert!(CONNECT_BYTES_MAX < ANONYMOUS_BYTES);

/// The limit in bytes after login, for a connection with this many devices and modules.
pub const fn after_login(identities: usize) -> usize {
    CLIENT_BYTES + identities * IDENTITY_BYTES
}
