//! The devices that send most. Each active device counts its own telemetry, so nothing is sorted until somebody asks.

use std::cmp::Reverse;

use ironhub_api::replies::fleet::SenderUsage;
use ironhub_api::requests::fleet::ListSenders;
use ironhub_domain::HubError;
use ironhub_domain::device::rate_limit::Volume;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::version::ClusterVersion;

use super::Devices;

impl Devices<'_> {
    pub(in crate::leader) async fn list_senders(
        self,
        partition: PartitionId,
        by_bytes: bool,
        max: usize,
    ) -> Result<Vec<SenderUsage>, HubError> {
        let directory = self.leader.state.directory_at(partition)?;
        let find = move || {
            directory
                .top_senders(|volume| if by_bytes { volume.bytes } else { volume.messages }, max)
        };
        let senders = self.leader.queries().read(find).await?.into_iter();
        let senders = senders.map(|(id, Volume { messages, bytes }, is_limited)| SenderUsage {
            device_id: id.to_string(),
            messages,
            bytes,
            is_limited,
        });
        Ok(senders.collect())
    }

    pub(in crate::leader) async fn rank_senders(
        self,
        by_bytes: bool,
        max: usize,
    ) -> Result<Vec<SenderUsage>, HubError> {
        self.leader.cluster_version().require(ClusterVersion::V0_2, "the list of senders")?;
        let parts = self
            .leader
            .call_partitions(|partition| ListSenders { partition, by_bytes, max })
            .await?;
        let mut senders = Vec::from_iter(parts.into_iter().flat_map(|part| part.0));
        senders
            .sort_by_key(|sender| Reverse(if by_bytes { sender.bytes } else { sender.messages }));
        senders.truncate(max);
        Ok(senders)
    }
}
