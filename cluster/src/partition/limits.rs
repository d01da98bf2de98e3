//! All limits of the partition engine, with their reasons.

use std::time::Duration;

/// Length of one engine tick.
pub const TICK: Duration = Duration::from_millis(50);
/// Default of [`NodeConfig::sync_interval`](super::NodeConfig::sync_interval). No device notices this delay, and it saves a
/// quarter of the CPU time at 5,000 messages per second.
pub const SYNC_INTERVAL: Duration = Duration::from_millis(1);
/// A busy node proposes commands that [may wait](super::Urgency::MayWait) once in this time. Each batch wakes about ten threads
/// on three nodes, which costs as much as 50 commands.
pub const BATCH_INTERVAL: Duration = Duration::from_millis(4);
/// Batches that a quiet node may propose without a pause.
pub const BATCH_BURST: u32 = 10;
/// A node starts its batch this much too early if the entries of another node arrive. The batches of two nodes are at most
/// half an interval apart.
pub const JOIN_TIME: Duration = Duration::from_micros(1_900);
/// Longest time for which a busy node then waits for the entries of further nodes. Without this, they would wait as long for
/// the next write.
pub const GATHER_TIME: Duration = SYNC_INTERVAL;
/// Bytes of waiting commands that start a batch at once. Otherwise the window of a client would limit its rate.
pub const BATCH_BYTES_FULL: usize = 64 << 10;
/// Time for which a busy node tells its followers of no commit. Only readers on other nodes wait for it.
pub const COMMIT_HOLD: Duration = Duration::from_millis(18);
/// Longest further time until a leader tells its followers of a commit, unless an append does.
pub const COMMIT_DELAY: Duration = Duration::from_millis(10);
/// Ticks between two heartbeats of a leader.
pub const HEARTBEAT_TICKS: usize = 4;
/// Ticks without contact after which a leader steps down and followers may vote for another one. Four heartbeats, so
/// that a busy machine does not lose its leaderships.
pub const LEASE_TICKS: usize = 16;
/// Ticks without contact after which the first follower campaigns. Two more than [`LEASE_TICKS`], because the leases of
/// the other followers end up to a tick later, and they ignore vote requests until then.
pub const ELECTION_TICKS_MIN: usize = 18;
/// The followers campaign one after the other within this many ticks, so that they do not split the votes.
pub const ELECTION_TICKS_SPREAD: usize = 12;
/// Additional election timeout of a node that should not lead, so that another node is elected first.
pub const RELUCTANT_TICKS: usize = 16;
/// Ticks after which a leader steps down if its followers answer, but acknowledge no entries. Longer than
/// [`HANGING_WRITE_TICKS`], so that followers report a bad disk first.
pub const STAGNATION_TICKS_MAX: u32 = 100;
/// Ticks for which its node then avoids leading, so that other nodes take over all its groups.
pub const STAGNATION_PAUSE_TICKS: u32 = 200;
/// Ticks after a loss of leadership until the proposers of entries that are still not applied get `OutcomeUnknown`.
pub const UNRESOLVED_TICKS_MAX: u64 = 80;
/// Ticks after which the commit index is synced even if there are no new entries to write it with.
pub const COMMIT_TICKS: u64 = 100;
/// Ticks between two messages in which a node tells each peer the last known position of the peer's log.
pub const POSITION_MESSAGE_TICKS: u32 = 20;
/// Ticks after which a leader offers a snapshot again. An offer is small, and a replica that already fetches ignores
/// it.
pub const SNAPSHOT_OFFER_TICKS: u64 = 20;

/// Maximum size of one command. A larger one would block its group for too long.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;
/// Commands are added to an entry until it has this size. The remaining commands go into the next entry.
pub const ENTRY_BYTES_FULL: usize = 1 << 20;
/// Commands in one entry: bounds the work of one apply step.
pub const ENTRY_COMMANDS_MAX: usize = 16_384;
/// [Costly](crate::StateMachine::is_costly) commands that fill an entry, a group's turn to apply entries, and a poll. They take about
/// 5 ms, so an overloaded node still answers heartbeats, and keeps its leaderships.
pub const COSTLY_COMMANDS_FULL: usize = 256;
/// Queued commands of one group.
pub const GROUP_QUEUE_COMMANDS_MAX: usize = 32_768;
/// Bytes of the queued commands of one group.
pub const GROUP_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Bytes of the queued commands of all groups of a node.
pub const NODE_QUEUE_BYTES_MAX: usize = 256 << 20;
/// Read barriers of one group that wait for an answer.
pub const GROUP_BARRIERS_MAX: usize = 32_768;

/// Bytes of log entries in one message to a follower, unless a single entry is larger.
pub const APPEND_BYTES_MAX: u64 = 256 << 10;
/// Unacknowledged append messages of one group to one follower. With [`APPEND_BYTES_MAX`] this bounds the memory for a
/// follower that catches up: 4 MiB for each partition.
pub const APPENDS_INFLIGHT_MAX: usize = 16;
/// Largest message to another node; a transport must accept it.
pub const MESSAGE_BYTES_MAX: usize = COMMAND_BYTES_MAX + ENTRY_BYTES_FULL + (1 << 20);
/// Bytes that one poll of the engine reads from the log on disk for lagging followers.
pub const LOG_READ_BYTES_MAX: u64 = 4 << 20;
/// Bytes that a smaller entry counts towards [`LOG_READ_BYTES_MAX`]. Entries of other groups lie between those of one, so each
/// can need a read of its own. The 128 reads of a poll take about a tick on a disk with 3,000 IOPS, far less than a lease.
pub const LOG_READ_BYTES_MIN: u64 = 32 << 10;
/// Bytes of a leader's entries that are not applied yet. More commands wait in the queue.
pub const UNAPPLIED_BYTES_MAX: usize = 64 << 20;
/// Groups are added to a log write until its entries have this size. The remaining groups go into the next write. A
/// slow disk writes this in a tenth of a second.
pub const WRITE_BYTES_FULL: u64 = 8 << 20;
/// Bytes of committed entries that one transaction applies (at least one entry).
pub const APPLY_BYTES_MAX: u64 = 4 << 20;
/// Bytes of durable and applied entries that the leaders of a node keep in memory for slow followers. Each group has an
/// equal share.
pub const TAILS_KEPT_BYTES: usize = 64 << 20;
/// Bytes of entries that a group keeps in memory. Above this, durable entries are evicted even if they are not applied.
pub const TAIL_BYTES_MAX: usize = 64 << 20;
/// Entries that a replica may lag behind the leader when it becomes a voter.
pub const PROMOTION_LAG_MAX: u64 = 256;
/// Entries by which a replica counts as behind while it needs a snapshot: too many to vote, to lead, or to let another node stop.
pub const SNAPSHOT_LAG_MIN: u64 = 4096;

/// Log bytes of a node after which the state is flushed, so that the log can be compacted.
pub const FLUSH_BYTES: u64 = 256 << 20;
/// Ticks after which applied state is flushed, even if fewer than [`FLUSH_BYTES`] were written.
pub const FLUSH_TICKS: u64 = 1_200;
/// The same while the log on disk is too long. Not each tick, because a replica may still need the old entries.
pub const LONG_LOG_FLUSH_TICKS: u64 = 100;
/// Newest bytes of a node's log on disk that are kept for lagging followers: about 10 minutes at 4,000 messages of
/// 400 bytes per second. A follower that lags more needs a snapshot.
pub const LOG_BYTES_KEPT: u64 = 1 << 30;
/// While disk space is low, the kept bytes are divided by this. The rest is enough for followers that are present.
pub const LOW_SPACE_DIVISOR: u64 = 16;

/// Bytes of rows in one message of a snapshot. A message has at least one row.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Snapshots that a node sends at the same time. Each keeps deleted rows from being removed from the disk.
pub const SNAPSHOTS_SENT_MAX: usize = 4;
/// Ticks without a request after which the sender abandons a snapshot.
pub const SNAPSHOT_IDLE_TICKS_MAX: u64 = 600;
/// Ticks after which a request for a part of a snapshot is sent again.
pub const SNAPSHOT_REPLY_TICKS_MAX: u64 = 40;
/// Unanswered requests after which a fetch is abandoned. The next fetch asks the node that leads by then.
pub const SNAPSHOT_REQUESTS_MAX: u32 = 5;
/// Ticks after the last request for a snapshot during which the log entries that follow it are kept.
pub const SNAPSHOT_LOG_TICKS: u64 = 200;

/// Writes that take longer than this many ticks are slow.
pub const SLOW_WRITE_TICKS: u32 = 5;
/// A write that takes this many ticks counts as hanging.
pub const HANGING_WRITE_TICKS: u32 = 60;
/// Score at which the disk counts as slow and the node transfers its leaderships. A tick with a slow write adds 3 to
/// the score, and any other tick subtracts 1.
pub const SLOW_DISK_SCORE: u32 = 120;
/// Highest score; at 0 the disk counts as fast again.
pub const SLOW_DISK_SCORE_MAX: u32 = 300;

/// Ticks for which a node must not have been reluctant before it may take over from one with a slow disk. If all disks
/// are slow, a new leader would only disconnect the clients.
pub const STABLE_TICKS: u64 = 1_200;

/// Inputs that wait for the engine thread.
pub const INBOX_INPUTS_MAX: usize = 65_536;
/// Bytes of commands that wait for the engine thread.
pub const INBOX_BYTES_MAX: usize = 256 << 20;
/// Events, and also proposals, that the engine thread takes from its inbox between two calls of `Engine::poll`.
pub const POLL_INPUTS_MAX: usize = 16_384;

const _: () = assert!(HEARTBEAT_TICKS * 3 < LEASE_TICKS);
const _: () = assert!(LEASE_TICKS < ELECTION_TICKS_MIN);
const _: () = assert!(COMMAND_BYTES_MAX <= GROUP_QUEUE_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX + ENTRY_BYTES_FULL <= UNAPPLIED_BYTES_MAX);
