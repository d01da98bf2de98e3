//! Reads the registry for exports: identities with their twins, in the order of the device ids.

use std::ops::ControlFlow;

use ironhub_api::views::{RegistryEntries, RegistryEntry};
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::twin::Twin;

use super::IdentityRegistry;
use crate::leader::actor::Directory;
use crate::leader::run_blocking;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Maximum number of devices, with their modules, in one reply.
const DEVICES_MAX: usize = 256;
/// When its twins need this much memory, the reply ends with the current device.
const BYTES_MAX: usize = 2 * 1024 * 1024;

impl IdentityRegistry<'_> {
    /// Returns some devices of a partition, each followed by its modules. Concurrent changes may or may not be visible.
    pub(crate) async fn read_entries(
        self,
        partition: PartitionId,
        after: Option<DeviceId>,
    ) -> Result<RegistryEntries, HubError> {
        let directory = self.leader.state.directory_at(partition)?;
        run_blocking(move || read(&directory, after.as_ref())).await?
    }
}

fn read(directory: &Directory, after: Option<&DeviceId>) -> Result<RegistryEntries, HubError> {
    let context = directory.context();
    let store = context.store();
    let partition = context.id();
    let page = records::list_devices(store, partition, after, DEVICES_MAX).map_err(hub_error)?;
    let mut modules = modules_of(directory, &page)?.into_iter().peekable();
    let mut last = page.last().map(|last| last.id.clone());
    let mut rows = Vec::with_capacity(page.len());
    for identity in page {
        let id = identity.id.clone();
        let device = RegistryEntry::Device { identity, twin: None };
        rows.push((IdentityId::device(id.clone()), device));
        // Skip modules whose device was created or deleted while the page was read.
        while let Some(module) = modules.next_if(|module| module.device <= id) {
            if module.device == id {
                let identity = IdentityId::module(id.clone(), module.id.clone());
                rows.push((identity, RegistryEntry::Module { identity: module, twin: None }));
            }
        }
    }
    let mut entries = Vec::with_capacity(rows.len());
    let mut bytes = 0;
    let mut current = None;
    records::visit_with_twins(store, partition, rows, &mut |entry, twin| {
        if let RegistryEntry::Device { identity, .. } = &entry {
            if bytes >= BYTES_MAX {
                last = current.take();
                return ControlFlow::Break(());
            }
            current = Some(identity.id.clone());
        }
        bytes += twin.as_ref().map_or(0, Twin::memory_bytes);
        entries.push(match entry {
            RegistryEntry::Device { identity, .. } => RegistryEntry::Device { identity, twin },
            RegistryEntry::Module { identity, .. } => RegistryEntry::Module { identity, twin },
        });
        ControlFlow::Continue(())
    })
    .map_err(hub_error)?;
    Ok(RegistryEntries { entries, last })
}

/// The modules of these devices, in the same order. Each device has at most
/// [`MODULES_MAX`](ironhub_domain::limits::MODULES_MAX).
fn modules_of(
    directory: &Directory,
    page: &[DeviceIdentity],
) -> Result<Vec<ModuleIdentity>, HubError> {
    let (Some(first), Some(last)) = (page.first(), page.last()) else { return Ok(Vec::new()) };
    let context = directory.context();
    let from = IdentityId::device(first.id.clone());
    let mut modules = Vec::new();
    let store = context.store();
    let partition = context.id();
    records::visit_modules(store, partition, Some(&from), &mut |module| {
        if module.device > last.id {
            return ControlFlow::Break(());
        }
        modules.push(module);
        ControlFlow::Continue(())
    })
    .map_err(hub_error)?;
    Ok(modules)
}
