//! All limits of the cluster port, with their reasons.

use std::time::Duration;

use ironhub_cluster::partition::limits::MESSAGE_BYTES_MAX;

/// Maximum number of connections that have not authenticated yet. Each uses some kilobytes.
pub(crate) const PENDING_MAX: usize = 1024;
/// Time in which a connection must prove its identity.
pub(crate) const AUTHENTICATION_TIME: Duration = Duration::from_secs(5);
/// If there are too many pending connections, the oldest is closed after this time. A member proves its identity in
/// milliseconds, so a flood of slow connections cannot keep members out.
pub(crate) const PENDING_TIME_MIN: Duration = Duration::from_millis(500);
/// Wrong join tokens from one address in [`WRONG_TOKENS_TIME`]; further attempts are refused without a check.
pub(crate) const WRONG_TOKENS_MAX: u32 = 10;
/// See [`WRONG_TOKENS_MAX`].
pub(crate) const WRONG_TOKENS_TIME: Duration = Duration::from_secs(60);
/// Maximum number of addresses or log subjects that a rate limit remembers.
pub(crate) const REMEMBERED_MAX: usize = 4096;

/// Pause before the first attempt to reconnect. It doubles up to [`RECONNECT_MAX`].
pub(crate) const RECONNECT_MIN: Duration = Duration::from_millis(50);
/// Longest pause between attempts to reconnect.
pub(crate) const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// Time for one attempt: name resolution, TCP, TLS and the exchange of versions.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(3);
/// Time for the TCP connection to one address. The system retransmits a lost SYN with growing delays, so a new attempt
/// reaches a restarted node sooner.
pub(crate) const DIAL_TIME: Duration = Duration::from_secs(1);
/// The system ends a connection whose data is not acknowledged for this long, so that dropped packets are noticed.
pub(crate) const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(1);
/// Time without a frame after which a node sends an HTTP/2 ping. It finds peers whose system acknowledges data but whose
/// process hangs. Longer than [`FULL_PACKET_INTERVAL`], so that the connections for calls of three nodes need no pings.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A peer that does not answer a ping for this long is disconnected. Longer than an election, because a busy machine
/// must not lose its connections.
pub(crate) const PING_TIME: Duration = Duration::from_secs(4);

/// Interval in which a node exchanges a full packet with [`FULL_PACKET_PEERS`] peers, on average.
pub(crate) const FULL_PACKET_INTERVAL: Duration = Duration::from_secs(1);
/// With more peers, a node tests each of them less often, so that its traffic does not grow with the hub.
pub(crate) const FULL_PACKET_PEERS: usize = 2;
/// Most bytes for this test: a jumbo frame.
pub(crate) const FULL_PACKET_BYTES_MAX: usize = 9000;
/// Pause between two visits of an address in the join list, while no connected member is known to have it.
pub(crate) const VISIT_PAUSE: Duration = Duration::from_secs(1);

/// Window of HTTP/2 streams and connections: data that the sender may send before the receiver has read it. The default
/// of 64 KB would limit a connection to a few MB/s on slow links.
pub(crate) const WINDOW_BYTES: u32 = 8 << 20;
/// Time for members to replace their connections after an authority was retired.
pub(crate) const REPLACEMENT_TIME: Duration = Duration::from_secs(5);
/// HTTP/2 headers of a call.
pub(crate) const HEADERS_BYTES_MAX: u32 = 16 << 10;
/// Messages are merged into one envelope while it holds less than this.
pub(crate) const ENVELOPE_BYTES_FULL: usize = 1 << 20;
/// Largest envelope: a full one and one more message, with their protobuf headers.
pub(crate) const ENVELOPE_BYTES_MAX: usize = ENVELOPE_BYTES_FULL + MESSAGE_BYTES_MAX + (1 << 20);
/// Most bytes that a message needs in an envelope beside its payload.
pub(crate) const MESSAGE_OVERHEAD: usize = 64;
/// Bytes of votes, heartbeats and responses that are queued for one peer.
pub(crate) const CONTROL_QUEUE_BYTES: usize = 4 << 20;
/// Bytes of log entries that wait for one peer.
pub(crate) const APPEND_QUEUE_BYTES: usize = 64 << 20;
/// Messages of snapshots that are on their way to one peer. Each fetch has only one.
pub(crate) const SNAPSHOT_MESSAGES_MAX: usize = 8;
/// Time after which such a message is abandoned. Its fetch has repeated the request by then.
pub(crate) const SNAPSHOT_MESSAGE_TIME: Duration = Duration::from_secs(30);
/// Bytes of log entries that the system keeps for a connection without sending them. A response may wait behind them.
pub(crate) const UNSENT_BYTES_MAX: usize = 128 << 10;
/// Encrypted bytes of a Raft connection that wait for its socket.
pub(crate) const TLS_BUFFER_BYTES: usize = 256 << 10;
/// Size of a read from a Raft connection.
pub(crate) const READ_BYTES: usize = 256 << 10;
/// Bytes that the engine reads from one connection before it does its other work.
pub(crate) const TURN_READ_BYTES_MAX: usize = 4 << 20;
/// A connection that was opened on demand ends after one to two times this without traffic.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(30);

/// Largest body of a call or of its result. The largest row of events must fit, for backups.
pub const CALL_BYTES_MAX: usize = 6 << 20;
/// Calls to one node at the same time. Further calls wait.
pub const CALLS_MAX: usize = 64;

/// Largest probe or join request of a node without a hub.
pub(crate) const JOIN_QUESTION_BYTES_MAX: usize = 4 << 10;
/// Largest answer to a join request. It contains the secrets of the hub.
pub(crate) const JOIN_ANSWER_BYTES_MAX: usize = 1 << 20;
/// Time for one probe of a node.
pub(crate) const PROBE_TIME: Duration = Duration::from_secs(3);
/// Time for a join request: it waits for a write to the system partition.
pub(crate) const JOIN_REQUEST_TIME: Duration = Duration::from_secs(15);
/// Pause between two rounds of probes.
pub(crate) const PROBE_PAUSE: Duration = Duration::from_millis(300);
