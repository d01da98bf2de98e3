//! Backups of a running hub, and new data directories from them (docs/operations/backup.md).
//!
//! The node that leads takes a view of its state store, and of other nodes for the partitions that it lacks (`views.rs`). A thread
//! (`export.rs`) turns this view and the files that it names into a stream of entries (`format.rs`). A client pulls
//! the stream part by part (`sessions.rs`). Meanwhile no node deletes a file.

mod export;
pub mod format;
pub mod restore;
mod sessions;
mod views;

use std::sync::Arc;

use ironhub_api::replies::backups::{BackupList, NewBackup};
use ironhub_domain::HubError;
use ironhub_domain::partition::{DoublingPhase, PartitionLayout};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::cluster::Cluster;
use super::members::membership::Membership;
use super::replicas::survey::Survey;
use super::{internal_error, refuse};
use crate::clock;
use crate::hub::guard;
use export::Export;
pub(super) use sessions::RunningBackups;
use views::HubView;
pub(super) use views::OpenViews;

/// Starts a backup with everything that was acknowledged before this call. Its id is the time of its start.
pub(super) async fn begin(cluster: &Arc<Cluster>) -> Result<NewBackup, HubError> {
    let created = clock::now();
    cluster.keys().share(&cluster.replicas().system()?).await.map_err(internal_error)?;
    cluster.replicas().system()?.read_barrier().await?;
    let _starting = cluster.backups().announce(created.0);
    cluster.keep_files_for_backup(Some(created.0));
    let layout = load_steady_layout(cluster)?;
    let view = HubView::open(cluster, cluster.backups().runtime()).await?;
    cluster.replicas().system()?.read_barrier().await?;
    if load_steady_layout(cluster)?.active != layout.active {
        return Err(HubError::Busy);
    }
    let export =
        Export::new(cluster.clone(), view, created, layout.active).map_err(internal_error)?;
    let id = cluster.backups().start(created.0, move |output| export.write(output))?;
    let config = cluster.config();
    Ok(NewBackup {
        id: id.to_string(),
        hub: hex::encode(&cluster.members().hub().0[..4]),
        disk_bytes: guard::space(&config.data_dir).map_or(0, |disk| disk.size),
        keep_free_bytes: guard::disk_levels(config).slowdown,
    })
}

/// The views of a parent and its child are not from the same moment, so a device that moves could be in both or in none.
fn load_steady_layout(cluster: &Cluster) -> Result<PartitionLayout, HubError> {
    let layout = cluster.replicas().load_layout().ok_or(HubError::Busy)?;
    if layout.phase() == Some(DoublingPhase::Splitting) {
        return refuse("devices are moving to new partitions; try again when `ironhub partition double` has ended".into());
    }
    Ok(layout)
}

/// Remembers that a client has stored the backup with this id.
pub(super) async fn note(cluster: &Cluster, id: u64) -> Result<(), HubError> {
    let created = id.min(clock::now().0);
    let change = cluster.members().change(|hub: &mut Membership| {
        hub.latest_backup = hub.latest_backup.max(created);
        Ok::<_, HubError>(true)
    });
    change.await.map(drop)
}

/// Remembers when a hub without a backup has got its first device. Call it in each round of the system leader.
pub(super) async fn note_first_device(cluster: &Cluster, survey: &Survey<'_>) {
    let hub = survey.membership;
    let mut leads = survey.partitions.iter().filter_map(|partition| partition.lead());
    if (hub.latest_backup, hub.first_device) == (0, None)
        && hub.version >= ClusterVersion::V0_3
        && leads.any(|(_, lead)| lead.devices > 0)
    {
        let change = cluster.members().change(|hub: &mut Membership| {
            hub.first_device.get_or_insert(clock::now().0);
            Ok::<_, HubError>(true)
        });
        // The next round tries again.
        drop(change.await);
    }
}

pub(super) fn list(cluster: &Cluster) -> Result<BackupList, HubError> {
    let membership = cluster.members().load().map_err(internal_error)?;
    let latest = membership.map(|(hub, _)| hub.latest_backup).filter(|time| *time > 0);
    let running: Vec<String> = cluster.backups().ids().iter().map(u64::to_string).collect();
    Ok(BackupList { latest: latest.map(UnixMs), running })
}
