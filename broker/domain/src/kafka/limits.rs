//! Limits of Kafka groups (docs/features/kafka.md).

use std::ops::RangeInclusive;

/// Groups of a hub. Clients create them by using them.
pub const GROUPS_MAX: usize = 1000;
/// Members of a group: one for each partition of the largest hub.
pub const MEMBERS_MAX: usize = crate::limits::PARTITIONS_MAX as usize;
/// Characters of a group name, as in Azure Event Hubs. The same number of bytes limits instance ids and protocol types.
pub const NAME_CHARS_MAX: usize = 256;
/// MemberAssignment strategies that a member may offer. Clients have up to four.
pub const PROTOCOLS_MAX: usize = 16;
/// Bytes of metadata with a committed offset, as in Kafka.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// The size of one group. With the offsets of new partitions, it still fits a document.
pub const GROUP_BYTES_MAX: usize = 512 * 1024;
/// The size that each group can reach, regardless of the others.
pub const GROUP_BYTES_GUARANTEED: usize = 16 * 1024;
/// The size of all groups above which none grows beyond [`GROUP_BYTES_GUARANTEED`].
pub const ALL_GROUPS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Valid session timeouts in milliseconds, as in Kafka.
pub const SESSION_TIMEOUT_MS: RangeInclusive<u32> = 6_000..=1_800_000;
/// Time for which a group without members and commits keeps its offsets, as in Kafka. No event is kept for longer.
pub const OFFSET_RETENTION_MS: u64 = 7 * 24 * 3_600_000;
/// The same for a group without offsets. Console consumers make up a new name at each start.
pub const UNUSED_RETENTION_MS: u64 = 600_000;
/// Rebalances that a group remembers.
pub const REBALANCES_MAX: usize = 20;
