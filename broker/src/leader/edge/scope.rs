//! The scope of an edge device, which its gateway reads: all identities with their keys.

use ironhub_api::requests::reads::{Children, ReadChildren};
use ironhub_api::requests::registry::ListModules;
use ironhub_api::views::ScopeIdentities;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::edge::{ScopePage, ScopePosition};
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::limits::SCOPE_PAGE_MAX;
use serde_json::Value;

use super::{Gateways, not_below};
use crate::partition::reader::hub_error;
use crate::partition::{index, records};

impl Gateways<'_> {
    /// Returns a page of the scope of `edge`: the device itself, its children, and their modules. The page has at most
    /// [`SCOPE_PAGE_MAX`] entries. It also has the position of the next page, unless it is the last one.
    ///
    /// Returns `Unauthorized` unless `edge` is the gateway, or an enabled edge device below it.
    pub(crate) async fn scope_identities(
        self,
        gateway: &DeviceIdentity,
        edge: &DeviceId,
        from: ScopePosition,
        entries_max: usize,
    ) -> Result<ScopeIdentities, HubError> {
        let Some(edge) = self.record(edge).await? else { return Err(not_below(edge, gateway)) };
        if !self.ancestors(&edge).await?.has_path_through(&edge.id, &gateway.id) {
            return Err(not_below(&edge.id, gateway));
        }
        let mut page = ScopePage::new(edge, from, entries_max.clamp(1, SCOPE_PAGE_MAX));
        while page.room() > 0
            && let Some(partition) = self.partition_at(page.position())
        {
            if partition == PartitionId::System {
                let edge = page.edge().clone();
                let modules = self.leader.call(ListModules { device: edge.id.clone() }).await?;
                page.take(edge, modules.into_iter().map(|module| module.identity).collect());
            } else {
                self.take_children(&mut page, partition).await?;
            }
            if page.room() > 0 {
                page.end_part();
            }
        }
        let next = self.partition_at(page.position()).map(|_| page.position().clone());
        Ok(ScopeIdentities { devices: page.devices, modules: page.modules, next })
    }

    /// The system partition has no children, so it stands for the edge device itself.
    fn partition_at(self, at: &ScopePosition) -> Option<PartitionId> {
        PartitionId::all(self.leader.partition_count()).nth(at.part as usize)
    }

    /// Returns one identity for a gateway: a device, or a module with its device. `edge` is the edge device to which
    /// the identity connected.
    ///
    /// Returns `Unauthorized` unless the identity is `edge` or below it, and `edge` is the gateway or below it.
    pub(crate) async fn scope_entry(
        self,
        gateway: &DeviceIdentity,
        edge: &DeviceId,
        identity: &IdentityId,
    ) -> Result<(DeviceIdentity, Option<ModuleIdentity>), HubError> {
        let device = self
            .record(&identity.device)
            .await?
            .ok_or_else(|| not_below(&identity.device, gateway))?;
        if !self.ancestors(&device).await?.has_path_through(edge, &gateway.id) {
            return Err(not_below(&identity.device, gateway));
        }
        let Some(module) = &identity.module else { return Ok((device, None)) };
        match self.get_module(&device.id, module).await {
            Ok(module) => Ok((device, Some(module.identity))),
            Err(HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_)) => {
                Err(not_below(&identity.device, gateway))
            }
            Err(error) => Err(error),
        }
    }

    /// Adds children from a partition to the page.
    async fn take_children(
        self,
        page: &mut ScopePage,
        partition: PartitionId,
    ) -> Result<(), HubError> {
        let Some(scope) = page.edge().own_scope().cloned() else { return Ok(()) };
        let mut after = page.position().after.as_ref().map(|after| after.device.clone());
        while page.room() > 0 {
            let found = self
                .leader
                .call(ReadChildren { partition, scope: scope.clone(), after, max: page.room() })
                .await?;
            for (device, modules) in found.devices {
                page.take(device, modules);
            }
            match found.last {
                Some(last) => after = Some(last),
                None => break,
            }
        }
        Ok(())
    }

    /// Returns up to `max` devices of a partition whose parent has this scope, in the order of their ids, starting
    /// after `after`. `with_modules` adds their modules, and also those of `after`, because one device can have more
    /// modules than fit into a page.
    pub(in crate::leader) async fn children(
        self,
        partition: PartitionId,
        scope: &str,
        after: Option<DeviceId>,
        max: usize,
        with_modules: bool,
    ) -> Result<Children, HubError> {
        let directory = self.leader.state.directory_at(partition).ok();
        let value = index::index_value(&Value::from(scope));
        let (Some(directory), Some(value)) = (directory, value) else {
            return Ok(Children::default());
        };
        let context = directory.context().clone();
        let queries = self.leader.queries();
        let children = queries.read(move || {
            let store = context.store();
            let place = (index::PARENT, value.as_slice());
            let behind = after.clone().map(IdentityId::device);
            let found = records::list_indexed(store, partition, place, behind.as_ref(), max)?;
            let last = found.last().map(|last| last.device.clone());
            let mut devices = Vec::with_capacity(found.len());
            let ids = after.filter(|_| with_modules).into_iter();
            for id in ids.chain(found.into_iter().map(|found| found.device)) {
                // The device may have been deleted after the index was read.
                let Some(device) = records::device(store, partition, &id)? else { continue };
                let modules = if with_modules {
                    records::modules(store, partition, &id)?
                } else {
                    Vec::new()
                };
                devices.push((device, modules));
            }
            Ok(Children { devices, last })
        });
        children.await?.map_err(hub_error)
    }
}
