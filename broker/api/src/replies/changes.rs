//! The reply of `/changes`: the list of changes with their authors (docs/operations/changes.md).

use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ChangePage {
    /// Newest first. Can be empty although more follow.
    pub changes: Vec<HubChange>,
    pub continuation: Option<String>,
}

/// Each kind has its own space, so that frequent changes do not displace rare ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    #[default]
    Hub,
    Device,
    /// Also calls of methods.
    Twin,
    Backup,
}

names!(ChangeKind { 1 Hub, 2 Device, 3 Backup, 4 Twin });

impl ChangeKind {
    pub const ALL: [Self; 4] = [Self::Hub, Self::Device, Self::Twin, Self::Backup];

    /// The name in JSON, and in the ids of the documents.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Hub => "hub",
            Self::Device => "device",
            Self::Twin => "twin",
            Self::Backup => "backup",
        }
    }
}

/// A change by a person, by a service or by the hub itself. This is also its stored form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HubChange {
    pub time: UnixMs,
    pub kind: ChangeKind,
    /// One sentence, without secrets.
    pub summary: String,
    /// The name in the OpenAPI document.
    pub operation: String,
    /// The ids in the path of the request. Those of several requests are separated by commas.
    pub ids: String,
    /// Empty for the hub itself.
    pub policy: String,
    /// The name of a person who has signed in with OpenID Connect.
    pub person: Option<String>,
    /// The id of that person at the provider.
    pub subject: Option<String>,
    /// The IP address of the client.
    pub address: Option<String>,
    /// The request has failed, but may have taken effect.
    pub is_uncertain: bool,
}
