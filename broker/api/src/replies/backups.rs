//! The replies of `/backups` (docs/operations/backup.md).

use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

/// `POST /backups`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewBackup {
    pub id: String,
    /// Hexadecimal digits that tell the hub from others with the same host name.
    pub hub: String,
    /// The size of the file system of the node that makes the backup.
    pub disk_bytes: u64,
    /// With less free space, that node slows devices down.
    pub keep_free_bytes: u64,
}

/// `GET /backups`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupList {
    /// The start of the newest backup that a client has stored.
    pub latest: Option<UnixMs>,
    /// The ids of the running backups.
    pub running: Vec<String>,
}
