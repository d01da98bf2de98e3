//! Lists and closes live sessions. Only their actors know them, so a list costs no memory until somebody asks for it.

use std::time::Duration;

use futures_util::future::try_join_all;
use ironhub_api::requests::connections::{ConnectionPage, ConnectionView};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};

use super::Devices;
use crate::leader::actor::Directory;
use crate::leader::dispatch::calls::RETRY_PAUSE;

/// A node that attaches no session for this time has no more.
const RESUME_TIME: Duration = Duration::from_secs(1);

impl Devices<'_> {
    pub(in crate::leader) async fn list_connections(
        self,
        partition: PartitionId,
        after: Option<&DeviceId>,
        max: usize,
    ) -> Result<ConnectionPage, HubError> {
        let directory = self.leader.state.directory_at(partition)?;
        self.wait_for_sessions(&directory).await;
        let devices = directory.ids_in_use(after, max);
        let views = try_join_all(devices.iter().map(|device| self.connections(device))).await?;
        let last = devices.last().filter(|_| devices.len() == max).cloned();
        let network = &self.leader.state.links.network;
        let unreachable =
            network.others().iter().copied().filter(|node| !network.is_connected(*node)).collect();
        Ok(ConnectionPage { connections: views.concat(), last, unreachable })
    }

    pub(in crate::leader) async fn connections(
        self,
        device: &DeviceId,
    ) -> Result<Vec<ConnectionView>, HubError> {
        let directory = self.leader.state.directory(device);
        self.wait_for_sessions(&directory).await;
        let Some(handle) = directory.active(device) else {
            return Ok(Vec::new());
        };
        let views = handle.execute(|actor, _| Ok(actor.connection_views())).await?;
        let here = Some(self.leader.state.links.network.node());
        Ok(views
            .into_iter()
            .map(|view| ConnectionView { node: view.node.or(here), ..view })
            .collect())
    }

    /// Gives the running nodes a moment to attach their sessions to a new leader.
    pub(in crate::leader) async fn wait_for_sessions(self, directory: &Directory) {
        let network = &self.leader.state.links.network;
        let context = directory.context();
        while context.awaits_sessions()
            && network.others().iter().chain([&network.node()]).any(|node| {
                let is_running = *node == network.node() || network.is_connected(*node);
                is_running && !context.resumes().is_over(*node, 0, None, RESUME_TIME)
            })
        {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    pub(in crate::leader) async fn disconnect(
        self,
        identity: IdentityId,
    ) -> Result<bool, HubError> {
        let IdentityId { device, module } = identity;
        let handle = self.leader.existing_actor(&device)?;
        handle.execute(move |actor, ctx| actor.disconnect(module.as_ref(), ctx)).await
    }
}
