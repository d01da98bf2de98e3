//! Reads and changes the identities of devices.

pub(super) mod bulk;
pub(super) mod export;

use futures_util::future::join_all;
use ironhub_api::requests::reads::ReadDevices;
use ironhub_api::requests::steps::StoreDevice;
use ironhub_api::views::{DeviceView, ModuleView};
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::limits::DEVICE_LIST_MAX;
use ironhub_domain::registry::{
    DeviceRequest, IfMatch, ModuleRequest, PutDevice, PutMode, PutModule,
};

use super::context::PartitionContext;
use super::{Leader, random_values};
use crate::clock;
use crate::partition::records;

/// Reads and changes the devices and modules in the registry.
#[derive(Clone, Copy)]
pub(crate) struct IdentityRegistry<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn registry(&self) -> IdentityRegistry<'_> {
        IdentityRegistry { leader: self }
    }
}

impl IdentityRegistry<'_> {
    /// The identity and presence of a device.
    pub(crate) async fn identity(self, device: &DeviceId) -> Result<DeviceView, HubError> {
        let directory = self.leader.state.directory(device);
        match directory.active(device) {
            Some(handle) => handle.view().await,
            None => match directory.context().load_identity(device)? {
                Some(identity) => load_view(directory.context(), identity),
                None => Err(HubError::DeviceNotFound(device.to_string())),
            },
        }
    }

    /// Checks the parent of a device, and creates or updates it. Keys that the request omits are generated.
    pub(crate) async fn put(
        self,
        mode: PutMode,
        request: DeviceRequest,
    ) -> Result<DeviceView, HubError> {
        request.validate()?;
        let _hierarchy = self.leader.gateways().lock_hierarchy(&request).await?;
        self.leader.gateways().check_parent(&request).await?;
        self.leader.call(StoreDevice { mode, request }).await
    }

    pub(super) async fn store_device(
        self,
        mode: PutMode,
        request: DeviceRequest,
    ) -> Result<DeviceView, HubError> {
        let is_new = matches!(mode, PutMode::Create);
        let handle = self.leader.writable(&request.id)?;
        let put = PutDevice { mode, request, fresh: random_values::generate(clock::now()) };
        let device = handle.put(put).await?;
        drop(handle);
        if is_new {
            // Its first login can then choose the thread of the actor.
            self.leader.state.directory(&device.identity.id).release(&device.identity.id).await;
        }
        Ok(device)
    }

    /// Deletes a device and closes its sessions.
    pub(crate) async fn delete_identity(
        self,
        device: &DeviceId,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let if_match = if_match.unwrap_or(IfMatch::Any);
        self.leader
            .writable(device)?
            .ask(|actor, reply, ctx| actor.delete(if_match, reply, ctx))
            .await
    }

    /// The first `top` devices behind `after` in the order of their ids, at most [`DEVICE_LIST_MAX`].
    pub(crate) async fn list_identities(
        self,
        top: usize,
        mut after: Option<DeviceId>,
    ) -> Result<Vec<DeviceView>, HubError> {
        let top = top.min(DEVICE_LIST_MAX);
        // Ids are spread evenly, so twice its share from each partition usually fills the list in one round.
        let max = top.min(2 * top / self.leader.partition_count() as usize + 8);
        let mut all = Vec::new();
        while all.len() < top {
            let read = |partition| ReadDevices { partition, after: after.clone(), max };
            let pages = self.leader.call_partitions(read).await?;
            // The lowest id behind which a partition has not been read.
            after = pages
                .iter()
                .filter_map(|page| Some(&page.get(max - 1)?.identity.id))
                .min()
                .cloned();
            let views = pages.into_iter().flatten();
            all.extend(
                views.filter(|view| after.as_ref().is_none_or(|end| view.identity.id <= *end)),
            );
            if after.is_none() {
                break;
            }
        }
        all.sort_by(|a, b| a.identity.id.cmp(&b.identity.id));
        all.truncate(top);
        Ok(all)
    }

    /// The first `max` devices behind `after` in a partition that this node leads.
    pub(super) async fn read_devices(
        self,
        partition: PartitionId,
        after: Option<DeviceId>,
        max: usize,
    ) -> Result<Vec<DeviceView>, HubError> {
        let directory = &self.leader.state.directory_at(partition)?;
        let context = directory.context().clone();
        let stored = self.leader.queries().read(move || -> Result<Vec<_>, HubError> {
            let devices =
                context.read(|store, id| records::list_devices(store, id, after.as_ref(), max))?;
            devices.into_iter().map(|identity| load_view(&context, identity)).collect()
        });
        let views = stored.await??.into_iter().map(|stored| async move {
            match directory.active(&stored.identity.id) {
                // A busy actor must not make the list incomplete.
                Some(handle) => handle.view().await.unwrap_or(stored),
                None => stored,
            }
        });
        Ok(join_all(views).await)
    }

    /// A module with its presence.
    pub(crate) async fn module(
        self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<ModuleView, HubError> {
        let module = module.clone();
        let device = self.leader.existing_actor(device)?;
        device.execute(move |actor, _| actor.module_view(actor.load_module(&module)?)).await
    }

    /// The modules of a device, in the order of their ids.
    pub(crate) async fn modules(self, device: &DeviceId) -> Result<Vec<ModuleView>, HubError> {
        let device = self.leader.existing_actor(device)?;
        device.execute(|actor, _| actor.module_views()).await
    }

    /// Creates a module, or updates its identity.
    pub(crate) async fn put_module(
        self,
        mode: PutMode,
        request: ModuleRequest,
    ) -> Result<ModuleView, HubError> {
        let handle = self.leader.existing_actor(&request.device)?;
        let fresh = random_values::generate(clock::now());
        let put = Box::new(PutModule { mode, request, fresh });
        handle.ask(|actor, reply, ctx| actor.put_module(put, reply, ctx)).await
    }

    /// Deletes a module and closes its session.
    pub(crate) async fn delete_module(
        self,
        device: &DeviceId,
        module: &ModuleId,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let module = module.clone();
        let if_match = if_match.unwrap_or(IfMatch::Any);
        let device = self.leader.existing_actor(device)?;
        device.ask(|actor, reply, ctx| actor.delete_module(module, if_match, reply, ctx)).await
    }
}

/// The view of a device that has no active actor on this node.
fn load_view(context: &PartitionContext, identity: DeviceIdentity) -> Result<DeviceView, HubError> {
    let id = IdentityId::device(identity.id.clone());
    let presence = context.presence(&id)?;
    Ok(DeviceView {
        identity,
        connected: presence.connected && context.awaits_sessions(),
        last_activity: presence.last_activity,
        connection_updated: presence.connection_updated,
        c2d_count: context.c2d_count(&id)?,
    })
}
