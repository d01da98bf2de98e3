//! The continuation token of lists that read one partition after the other.

use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;

use crate::router::Router;

/// The start of a page.
pub(super) struct ListPosition {
    pub(super) partition: PartitionId,
    /// The last key that was read in the partition.
    pub(super) after: Option<String>,
    /// The number of partitions of the list.
    count: u32,
}

impl ListPosition {
    /// Without a token, returns the start of the list. A list that is not `partitioned` has only partition 0.
    pub(super) fn parse(
        token: Option<&str>,
        is_partitioned: bool,
        router: &Router,
    ) -> Result<Self, HubError> {
        let count = if is_partitioned { router.partitions() } else { 1 };
        let Some(token) = token else {
            return Ok(Self { partition: PartitionId::Device(0), after: None, count });
        };
        let position = Self::read(token)
            .ok_or_else(|| HubError::InvalidArgument("invalid continuation token".into()))?;
        if is_partitioned {
            router.layout().check_token(position.count)?;
        }
        Ok(Self { count, ..position })
    }

    fn read(token: &str) -> Option<Self> {
        let mut parts = token.splitn(3, '-');
        let (partition, count) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let after = String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?;
        Some(Self {
            partition: PartitionId::Device(partition),
            after: Some(after).filter(|key| !key.is_empty()),
            count,
        })
    }

    pub(super) fn has_more(&self) -> bool {
        self.partition.exists(self.count)
    }

    /// Continues after this key, or else with the next partition.
    pub(super) fn advance(&mut self, last: Option<String>) {
        if last.is_none() {
            self.partition = self.partition.next();
        }
        self.after = last;
    }

    /// `None` at the end of the list. A token has no characters that a client would have to encode.
    pub(super) fn to_token(&self) -> Option<String> {
        let after = hex::encode(self.after.as_deref().unwrap_or_default());
        self.has_more().then(|| format!("{}-{}-{after}", self.partition, self.count))
    }
}
