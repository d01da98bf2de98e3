//! Lets the numbers of a running partition jump, because clients may know higher ones from a history that it has lost.

use futures_util::future::try_join_all;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::partition::{Command, RestoreTime, Stream};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::{Leader, run_blocking};
use crate::partition::{backup, records};

/// The devices of one request. Each of them, and each module, takes a command.
const PAGE: usize = 32;

impl Leader {
    /// Returns the last device of the page, or `None` after the last page.
    pub(super) async fn skip_lost_numbers(
        &self,
        partition: PartitionId,
        time: UnixMs,
        after: Option<DeviceId>,
    ) -> Result<Option<DeviceId>, HubError> {
        self.cluster_version().require(ClusterVersion::V0_3, "a jump of numbers")?;
        if after.is_none() {
            self.skip_lost_topic_numbers(partition, time).await?;
        }
        if partition == PartitionId::System {
            return self.configurator().skip_lost_etags(RestoreTime(time)).await.map(|()| None);
        }
        let context = self.state.directory_at(partition)?.context().clone();
        let plan = move || {
            context.read(|store, partition| {
                let mut commands = Vec::new();
                if after.is_none() {
                    let mut logs = backup::read_event_logs(store, partition)?;
                    logs.entry(Stream::BUILT_IN).or_default();
                    let skip = |stream| Command::SkipEventNumbers { stream, time };
                    commands.extend(logs.into_keys().map(skip));
                    commands.push(Command::SkipNoticeNumbers { time });
                }
                let mut devices = records::list_devices(store, partition, after.as_ref(), PAGE)?;
                for device in &devices {
                    let modules = records::modules(store, partition, &device.id)?;
                    for module in modules.into_iter().map(|module| Some(module.id)).chain([None]) {
                        let identity = IdentityId { device: device.id.clone(), module };
                        commands.push(Command::SkipIdentityNumbers { identity, time });
                    }
                }
                Ok((commands, devices.pop().map(|last| last.id)))
            })
        };
        let (commands, last) = run_blocking(plan).await??;
        let change = |command| self.change_partition(partition, command);
        try_join_all(commands.iter().map(change)).await?;
        Ok(last)
    }
}
