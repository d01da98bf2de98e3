//! Persistent MQTT sessions (device-protocols.md 2.5).

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::device::StoredSession;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;

use crate::leader::actor::identities::Identities;
use crate::partition::{commands, records};

pub(crate) fn load(
    identities: &Identities,
    module: Option<&ModuleId>,
) -> Result<Option<StoredSession>, HubError> {
    let identity = identities.id(module);
    identities.context().read(|store, partition| records::session(store, partition, &identity))
}

/// Encodes the command that replaces or deletes the stored session.
pub(crate) fn encode_put(
    identities: &Identities,
    module: Option<&ModuleId>,
    session: Option<StoredSession>,
) -> Bytes {
    commands::encode(&Command::PutSession { identity: identities.id(module), session })
}
