//! Properties of the hub, stored in the system partition.

use crate::error::{HubError, refuse};
use crate::limits::CONSUMER_GROUP_CHARS_MAX;
use crate::time::UnixMs;

/// The properties of the hub. The node that creates the hub sets them, and they never change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubInfo {
    /// The first label of the host name.
    pub name: String,
    /// The name of the Event Hubs-compatible endpoint.
    pub entity: String,
    /// The first number of device partitions. [`PartitionLayout`](super::PartitionLayout) has the current one.
    pub partitions: u32,
    pub created: UnixMs,
}

/// The consumer group that always exists.
pub const DEFAULT_CONSUMER_GROUP: &str = "$Default";

/// A consumer group. The receivers of different groups are independent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Case-insensitive.
    pub name: String,
    pub created: UnixMs,
}

impl ConsumerGroup {
    /// Checks the name: 1 to 50 ASCII letters, digits and `. - _`. The first character must be a letter or digit.
    pub fn validate(&self) -> Result<(), HubError> {
        let good = self.name.len() <= CONSUMER_GROUP_CHARS_MAX
            && self.name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        if good {
            return Ok(());
        }
        refuse(format!(
            "the name of a consumer group must have 1 to {CONSUMER_GROUP_CHARS_MAX} letters, digits and . - _"
        ))
    }

    /// Compares names without letter case.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}
