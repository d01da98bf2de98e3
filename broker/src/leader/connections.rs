//! Lists and closes live sessions. Only their actors know them, so a list costs no memory until somebody asks for it.

use futures_util::future::try_join_all;
use ironhub_api::requests::connections::{ConnectionPage, ConnectionView};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};

use super::Leader;

impl Leader {
    pub(super) async fn list_connections(
        &self,
        partition: u32,
        after: Option<&DeviceId>,
        max: usize,
    ) -> Result<ConnectionPage, HubError> {
        let Some(directory) = self.state.directories().get(partition as usize) else {
            return Ok(ConnectionPage::default());
        };
        let devices = directory.ids_in_use(after, max);
        let views = try_join_all(devices.iter().map(|device| self.connections(device))).await?;
        let last = devices.last().filter(|_| devices.len() == max).cloned();
        Ok(ConnectionPage { connections: views.concat(), last })
    }

    pub(super) async fn connections(
        &self,
        device: &DeviceId,
    ) -> Result<Vec<ConnectionView>, HubError> {
        let Some(handle) = self.state.directory(device).active(device) else {
            return Ok(Vec::new());
        };
        handle.ask(|actor, reply, _| drop(reply.send(Ok(actor.connection_views())))).await
    }

    pub(super) async fn disconnect(&self, identity: IdentityId) -> Result<bool, HubError> {
        let IdentityId { device, module } = identity;
        let handle = self.existing_actor(&device)?;
        handle
            .ask(move |actor, reply, ctx| drop(reply.send(actor.disconnect(module.as_ref(), ctx))))
            .await
    }
}
