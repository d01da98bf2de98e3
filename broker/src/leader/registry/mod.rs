//! Reads and changes the identities of devices.

pub(super) mod bulk;
pub(super) mod export;

use futures_util::future::join_all;
use ironhub_api::requests::registry::GetDevice;
use ironhub_api::requests::steps::{GetRecentActivity, StoreDevice};
use ironhub_api::views::{DeviceView, ModuleView};
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::limits::DEVICE_LIST_MAX;
use ironhub_domain::registry::{
    DeviceRequest, IfMatch, ModuleRequest, PutDevice, PutMode, PutModule,
};
use ironhub_domain::time::UnixMs;

use super::context::{FetchActivity, PartitionContext};
use super::query::Queries;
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
        after: Option<DeviceId>,
    ) -> Result<Vec<DeviceView>, HubError> {
        let top = top.min(DEVICE_LIST_MAX);
        let queries = self.leader.current_queries().await;
        let all = queries.clone();
        let listed = queries.read(move || list(&all, top, after)).await??;
        let views = listed.into_iter().map(|view| async move {
            let device = view.identity.id.clone();
            if !view.connected && self.leader.state.directory(&device).active(&device).is_none() {
                return Some(view);
            }
            match self.leader.call(GetDevice { device }).await {
                Ok(current) => Some(current),
                // The device was deleted in the meantime.
                Err(HubError::DeviceNotFound(_)) => None,
                // A busy actor must not make the list incomplete.
                Err(_) => Some(view),
            }
        });
        Ok(join_all(views.collect::<Vec<_>>()).await.into_iter().flatten().collect())
    }

    pub(super) fn recent_activity(
        self,
        partition: PartitionId,
        identities: Vec<IdentityId>,
    ) -> Result<Vec<(IdentityId, UnixMs)>, HubError> {
        let directory = self.leader.state.directory_at(partition)?;
        let recent = directory.context().recent_activity();
        let found = identities
            .into_iter()
            .filter_map(|identity| recent.last_activity(&identity).map(|at| (identity, at)));
        Ok(found.collect())
    }

    /// Lets a query, which runs on the blocking pool, ask the leader of a partition.
    pub(super) fn fetch_activity(self, partition: PartitionId) -> FetchActivity {
        let leader = self.leader.clone();
        let runtime = tokio::runtime::Handle::current();
        Box::new(move |identities| {
            runtime.block_on(leader.call(GetRecentActivity { partition, identities }))
        })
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

/// The first `top` devices behind `after` by id, from the records of all partitions. Reads the disk, so it must not run on a
/// worker thread.
fn list(
    queries: &Queries,
    top: usize,
    mut after: Option<DeviceId>,
) -> Result<Vec<DeviceView>, HubError> {
    // Ids are spread evenly, so twice its share from each partition usually fills the list in one round.
    let share = top.min(2 * top / queries.contexts().len() + 16);
    let mut all = Vec::new();
    while all.len() < top {
        let mut found = Vec::new();
        // The lowest id behind which a partition has not been read.
        let mut end: Option<DeviceId> = None;
        for context in queries.contexts() {
            let page = context.read(|store, partition| {
                records::list_devices(store, partition, after.as_ref(), share)
            })?;
            let last = page.get(share - 1).map(|device| device.id.clone());
            end = end.into_iter().chain(last).min();
            found.extend(page.into_iter().map(|identity| (context, identity)));
        }
        all.extend(
            found.into_iter().filter(|(_, view)| end.as_ref().is_none_or(|end| view.id <= *end)),
        );
        if end.is_none() {
            break;
        }
        after = end;
    }
    all.sort_by(|(_, a), (_, b)| a.id.cmp(&b.id));
    all.into_iter().take(top).map(|(context, identity)| load_view(context, identity)).collect()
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
