//! The limits of free topics (docs/features/topics.md).

/// Of topics and filters.
pub const NAME_BYTES_MAX: usize = 1024;
pub const LEVELS_MAX: usize = 32;
pub const CLIENT_ID_BYTES_MAX: usize = 256;
/// Of names of accounts and of their groups. With its prefix, an account must fit a device id.
pub const ACCOUNT_NAME_BYTES_MAX: usize = 100;
/// Every node has all accounts in memory.
pub const ACCOUNTS_MAX: usize = 10_000;
pub const ACCOUNT_GROUPS_MAX: usize = 16;
/// Topics in the rules with the same `who`.
pub const TEMPLATES_MAX: usize = 1000;
/// Subscriptions of a device. Accounts have a setting.
pub const DEVICE_SUBSCRIPTIONS_MAX: usize = 100;
/// Of one session.
pub const SHARED_SUBSCRIPTIONS_MAX: usize = 50;
/// Of one owner in a partition.
pub const OWNER_SHARED_SUBSCRIPTIONS_MAX: usize = 1024;
/// Different positions of `+` in the filters of one owner in a partition. A message follows at most one path of the tree for each.
pub const WILDCARD_PATTERNS_MAX: usize = 256;
/// Unacknowledged messages of one member of a shared subscription, unless its Receive Maximum is lower.
pub const MEMBER_WINDOW_MAX: u16 = 256;
/// Sessions of a partition, and so the receivers of a message there. Their list must fit one command.
pub const PARTITION_SESSIONS_MAX: usize = 65_536;
/// Subscription identifiers in one delivery.
pub const DELIVERY_IDENTIFIERS_MAX: usize = 32;
/// Wills cannot wait, so all of one owner can be published at once. In each partition, their bytes beyond the first size may add up to the second.
pub const SMALL_WILL_BYTES: usize = 1024;
pub const LARGE_WILLS_BYTES_MAX: usize = 2 << 20;
/// Retained messages of a device with its modules.
pub const DEVICE_RETAINED_MAX: u64 = 100;
pub const DEVICE_RETAINED_BYTES_MAX: u64 = 1 << 20;
/// Filters that people watch in one partition, and the messages that are kept for each.
pub const WATCHES_MAX: usize = 16;
pub const WATCHED_MESSAGES_MAX: usize = 100;

/// The settings `topics.…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    /// `max_sessions`: of one account in each partition.
    pub sessions_max: usize,
    /// `max_subscriptions`: of one session of an account.
    pub subscriptions_max: usize,
    /// `max_messages_per_minute`: of one account in each partition. 0 is unlimited.
    pub messages_per_minute_max: u64,
    /// `max_offline_messages`
    pub offline_messages_max: usize,
    /// `max_online_messages`
    pub online_messages_max: usize,
    /// `max_queued_bytes`: of all sessions in each partition.
    pub queued_bytes_max: usize,
    /// `max_retained_messages`: of the hub.
    pub retained_max: u64,
    /// `max_retained_per_account`
    pub account_retained_max: u64,
    /// `max_retained_bytes`: of the hub. One account may use half of it.
    pub retained_bytes_max: u64,
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            sessions_max: 32_768,
            subscriptions_max: 10_000,
            messages_per_minute_max: 0,
            offline_messages_max: 10_000,
            online_messages_max: 100_000,
            queued_bytes_max: 256 << 20,
            retained_max: 500_000,
            account_retained_max: 100_000,
            retained_bytes_max: 256 << 20,
        }
    }
}
