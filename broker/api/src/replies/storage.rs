//! The replies of `/storage/containers`: the files in the hub's own storage.

use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The containers, or the content of a folder, in the order of the names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoragePage {
    pub entries: Vec<StorageEntry>,
    pub continuation: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StorageEntry {
    /// The whole name. That of a folder ends with a slash.
    pub name: String,
    /// Only for a file.
    pub bytes: Option<u64>,
    /// `None` for a folder.
    pub modified_time: Option<UnixMs>,
}
