//! The replies of `/keys` (docs/operations/keys.md).

use std::collections::BTreeMap;

use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::MissingNode;

/// The keys of the hub, without their secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyList {
    pub keys: Vec<KeyStatus>,
    /// After a lock-out: the nodes that must join again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locked_out: Option<Vec<NodeId>>,
    /// These nodes have not said which clients use an old key.
    pub missing_nodes: Vec<MissingNode>,
}

/// A key, and the state of its renewal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyStatus {
    pub name: String,
    pub created: Option<UnixMs>,
    /// For an authority: the end of its certificate.
    pub expires: Option<UnixMs>,
    /// For `hub-ca`: the file `ca.pem`, which clients must trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<String>,
    /// The key before the renewal, while it is valid.
    #[serde(deserialize_with = "Option::deserialize")]
    pub old: Option<OldKey>,
    /// During the renewal of `hub-ca`: whether the new one signs the server certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switched: Option<bool>,
    /// After that switch: the handshakes that clients have refused, by address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusals: Option<BTreeMap<String, u64>>,
}

/// A key that was renewed, but not ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldKey {
    pub created: Option<UnixMs>,
    /// The nodes that need the old `node-ca`.
    pub nodes: Vec<NodeId>,
    /// The last request that was signed with the old `storage` key.
    pub last_used: Option<UnixMs>,
}
