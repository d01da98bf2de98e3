//! Reads applied records, from any thread. The result is as new as the state that this node has applied. Callers that
//! need all acknowledged changes must wait for a read barrier of the partition first.

mod blobs;
mod c2d;
mod document;
mod ids;
mod jobs;
mod merge_join;
mod registry;

use ironhub_api::wire;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::auth::{Authority, PolicySet};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::partition::{ConsumerGroup, HubInfo, PartitionLayout};
use ironhub_domain::twin::Twin;

use super::keys;
use super::record_source::{RecordSource, damage_error, decode};

pub use blobs::{
    blob, blob_container, blob_containers, blob_with_content, deleted_blob_containers, file,
    file_lengths, has_files, lease_clock, staged_block, staged_blocks, visit_blobs, visit_stagings,
};
pub use c2d::{
    c2d_due, c2d_message, c2d_queue, count_c2d_queued, crowds_notices, deleted_notices, notices,
    session, uploads,
};
pub use document::{count_documents, cursor, document, document_in, documents, visit_documents};
pub use ids::{has_similar_configuration, has_similar_id};
pub(super) use jobs::decode_row as decode_device_job;
pub use jobs::{
    device_job, job_counts, jobs_after, visit_all_device_jobs, visit_device_jobs,
    visit_jobs_of_device,
};
pub use merge_join::{visit_with_presences, visit_with_twins};
pub use registry::{count_indexed, counts, indexed_tags, list_indexed, presence, visit_modules};

/// The system partition, which contains the data of the hub itself.
pub const SYSTEM: PartitionId = PartitionId::System;

/// Returns the identity of a device.
pub fn device(
    store: &dyn StateStore,
    partition: PartitionId,
    id: &DeviceId,
) -> Result<Option<DeviceIdentity>, StorageError> {
    store.read(&keys::device(partition, id))
}

/// Returns a module of a device.
pub fn module(
    store: &dyn StateStore,
    partition: PartitionId,
    device: &DeviceId,
    module: &ModuleId,
) -> Result<Option<ModuleIdentity>, StorageError> {
    store.read(&keys::module(partition, device, module))
}

/// Returns the modules of a device, in the order of their ids. There are at most
/// [`MODULES_MAX`](ironhub_domain::limits::MODULES_MAX).
pub fn modules(
    store: &dyn StateStore,
    partition: PartitionId,
    device: &DeviceId,
) -> Result<Vec<ModuleIdentity>, StorageError> {
    store.read_all(&keys::modules(partition, device))
}

/// Returns the twin of a device or module. Returns `None` if the identity does not exist, or if its twin was never
/// changed and therefore equals [`Twin::new`].
pub fn twin(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
) -> Result<Option<Twin>, StorageError> {
    store.read(&keys::twin(partition, identity))
}

/// Returns the length of a stored twin without parsing it, or 0 if the twin was never changed.
pub fn twin_bytes(
    store: &dyn StateStore,
    partition: PartitionId,
    identity: &IdentityId,
) -> Result<usize, StorageError> {
    Ok(store.get_bytes(&keys::twin(partition, identity).bytes)?.map_or(0, |value| value.len()))
}

/// Returns up to `max` devices of a partition in the order of their ids, starting after `after`.
pub fn list_devices(
    store: &dyn StateStore,
    partition: PartitionId,
    after: Option<&DeviceId>,
    max: usize,
) -> Result<Vec<DeviceIdentity>, StorageError> {
    store.list(&keys::devices_after(partition, after), max, |_, value| decode(value).map(Some))
}

/// Returns the properties of the hub, or `None` before the first start is complete.
pub fn hub(store: &dyn StateStore) -> Result<Option<HubInfo>, StorageError> {
    store.read(&keys::hub(SYSTEM))
}

/// The id of the only document of the kind [`DocumentKind::Layout`].
pub const LAYOUT_ID: &str = "layout";

/// Returns the layout of the partitions, with its ETag if they were ever doubled. `None` before the first start is complete.
pub fn layout(
    store: &dyn StateStore,
) -> Result<Option<(PartitionLayout, Option<String>)>, StorageError> {
    let Some(stored) = document(store, DocumentKind::Layout, LAYOUT_ID)? else {
        return Ok(hub(store)?.map(|hub| (PartitionLayout::new(hub.partitions), None)));
    };
    let layout = wire::decode(stored.body).map_err(|error| damage_error("layout", error))?;
    Ok(Some((layout, Some(stored.etag))))
}

/// Returns the shared access policies, or `None` before the first start is complete.
pub fn policies(store: &dyn StateStore) -> Result<Option<PolicySet>, StorageError> {
    store.read(&keys::policies(SYSTEM))
}

/// Returns the consumer groups in the order of their creation. `$Default` always exists and is not included.
pub fn consumer_groups(store: &dyn StateStore) -> Result<Vec<ConsumerGroup>, StorageError> {
    Ok(store.read(&keys::consumer_groups(SYSTEM))?.unwrap_or_default())
}

/// Returns the certificate authorities in the order of their creation.
pub fn authorities(store: &dyn StateStore) -> Result<Vec<Authority>, StorageError> {
    Ok(store.read(&keys::authorities(SYSTEM))?.unwrap_or_default())
}
