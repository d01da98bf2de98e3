//! All limits of the AMQP codec and connection, with their reasons.

/// Largest frame that the hub accepts, announced in `open`. Larger messages need several transfers
/// (device-protocols.md 3.1).
pub const FRAME_BYTES_MAX: u32 = 65_536;

/// Smallest max-frame-size that a peer may announce (OASIS AMQP 1.0 2.7.1). Smaller values are raised to this one.
pub const FRAME_BYTES_MIN: u32 = 512;

/// Nesting depth of values. The deepest value that clients are known to send is a filter inside a source inside an
/// `attach`.
pub const DEPTH_MAX: u8 = 16;

/// Number of values in one decoded frame. A null is one byte on the wire but about 40 bytes as a
/// [`crate::amqp::Value`], so the frame size alone does not limit memory.
pub const VALUES_MAX: u32 = 16_384;

/// Elements of one array that take no bytes, such as nulls. It keeps the work for a frame in proportion to its size.
pub const EMPTY_ELEMENTS_MAX: usize = 16;

/// Longest delivery tag (OASIS AMQP 1.0 2.8.7).
pub const TAG_BYTES_MAX: usize = 32;

/// Highest channel number. A connection can have one more session than this, since channels start at 0
/// (device-protocols.md 3.1).
pub const CHANNEL_MAX: u16 = 1000;

/// Highest link handle of a session (service-protocols.md 3.2).
pub const HANDLE_MAX: u32 = 255;

/// Links of a connection, in all sessions. Enough for a thousand devices on one connection.
pub const LINKS_MAX: usize = 8_192;

/// The incoming and outgoing window of a session, in transfer frames (service-protocols.md 3.2).
pub const SESSION_WINDOW: u32 = 5_000;

/// The idle time-out that the hub announces (service-protocols.md 3.2).
pub const IDLE_TIMEOUT_MS: u32 = 240_000;

/// Shortest idle time-out of a peer. Shorter values are raised to this one, because the hub would do nothing but send
/// heartbeats.
pub const IDLE_TIMEOUT_MS_MIN: u32 = 1_000;

/// Time from accepting the connection until the peer must have sent `open`.
pub const HANDSHAKE_MS: u64 = 60_000;

/// Memory for partial deliveries that each connection can always use: enough for one message of the largest size.
pub const REASSEMBLY_BYTES_PER_CONNECTION: usize = 524_288;

/// Memory for partial deliveries that all connections of a node share: enough for messages of the largest size from
/// about 500 devices at a time.
pub const REASSEMBLY_POOL_BYTES: usize = 134_217_728;

/// Deliveries to the peer that can be unsettled at a time in one session.
pub const UNSETTLED_MAX: usize = 2_048;

/// Messages of one session that can wait for the peer's session window.
pub const PENDING_MAX: usize = 8;

/// The connection stops reading input while more output than this waits to be written.
pub const OUTPUT_BYTES_HIGH: usize = 131_072;

/// The specification does not limit link names.
pub const LINK_NAME_BYTES_MAX: usize = 1_024;

/// Data sections of one message. In a batch of a device, each data section is one message.
pub const DATA_SECTIONS_MAX: usize = 4_096;

// The peer could not send anything with a window of 0.
const _: () = assert!(SESSION_WINDOW > 0);
// The first frame of a message must always fit.
const _: () = assert!(REASSEMBLY_BYTES_PER_CONNECTION > FRAME_BYTES_MAX as usize);
