//! The JSON replies of the hub's own operations. The hub, the client and the command line share these declarations.
//!
//! Readers ignore members that they do not know, so a later version can add some. A missing member is an error, unless it
//! is optional.

#![allow(missing_docs, reason = "a comment that only repeats the name does not help")]

pub mod backups;
pub mod changes;
pub mod cluster;
pub mod diagnostics;
pub mod event_logs;
pub mod fleet;
pub mod identities;
pub mod inspection;
pub mod kafka;
pub mod keys;
pub mod management;
pub mod provisioning;
pub mod status;
pub mod storage;
pub mod topics;

use ironhub_domain::ids::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::wire::{Malformed, Payload, Schema, Value};

/// A node whose part of a reply is missing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MissingNode {
    pub node: NodeId,
    pub reason: String,
}

/// Carries a reply, or a part of one, from one node to another without a second declaration of its fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Json<T>(pub T);

impl<T: Serialize + DeserializeOwned> Value for Json<T> {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        // The receiver reports an empty text as malformed.
        serde_json::to_string(&self.0).unwrap_or_default().write(number, out);
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        serde_json::from_str(&String::read(payload)?).map(Self).map_err(Malformed::new)
    }

    fn describe(schema: &mut Schema) -> String {
        serde_json::Value::describe(schema)
    }
}
