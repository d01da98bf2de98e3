//! Backups of a running hub, and new data directories from them (docs/operations/backup.md).
//!
//! The node that leads takes one view of its state store, which contains all partitions at the same moment. A thread
//! (`export.rs`) turns this view and the files that it names into a stream of entries (`format.rs`). A client pulls
//! the stream part by part (`sessions.rs`). Meanwhile no node deletes a file.

mod export;
pub mod format;
pub mod restore;
mod sessions;

use std::sync::Arc;

use ironhub_cluster::GroupId;
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::cluster::{Cluster, internal_error};
use super::membership::Membership;
use crate::clock;
use crate::hub::guard;
use export::Export;
pub(super) use sessions::Sessions;

impl Cluster {
    /// Starts a backup with everything that was acknowledged before this call. Its id is the time of its start.
    pub(super) async fn begin_backup(self: &Arc<Self>) -> Result<Value, HubError> {
        let created = clock::now();
        self.share_files(&self.partition(GroupId(0))?).await.map_err(internal_error)?;
        self.partition(GroupId(0))?.read_barrier().await?;
        let export = Export::new(self.clone(), created).await.map_err(internal_error)?;
        let id = self.backups.start(created.0, move |output| export.write(output))?;
        Ok(json!({
            "id": id.to_string(),
            "hub": hex::encode(&self.hub.0[..4]),
            "diskBytes": guard::space(&self.data_dir).map_or(0, |disk| disk.size),
            "keepFreeBytes": self.slowdown_bytes,
        }))
    }

    /// Remembers that a client has stored the backup with this id.
    pub(super) async fn note_backup(&self, id: u64) -> Result<Value, HubError> {
        let created = id.min(clock::now().0);
        let change = self.change(|hub: &mut Membership| {
            hub.latest_backup = hub.latest_backup.max(created);
            Ok::<_, HubError>(true)
        });
        change.await?;
        self.describe_backups()
    }

    /// The JSON of `GET /backups`.
    pub(super) fn describe_backups(&self) -> Result<Value, HubError> {
        let membership = self.membership().map_err(internal_error)?;
        let latest = membership.map(|(hub, _)| hub.latest_backup).filter(|time| *time > 0);
        let running: Vec<String> = self.backups.ids().iter().map(u64::to_string).collect();
        Ok(json!({ "latest": latest.map(|time| UnixMs(time).iso8601()), "running": running }))
    }
}
