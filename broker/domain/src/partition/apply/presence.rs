//! The connection state of devices and modules.

use super::c2d::owner;
use super::{ApplyResult, catch_refusal};
use crate::device::Presence;
use crate::ids::IdentityId;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

/// Ignores deleted identities, and states that are older than the stored one.
pub(in crate::partition) fn update<R: Records>(
    identity: &IdentityId,
    presence: &Presence,
    records: &mut R,
) -> ApplyResult<R> {
    let known = records.presence(identity)?;
    let is_older = known.is_some_and(|known| presence.sequence < known.sequence);
    if !is_older && catch_refusal(owner(identity, records))?.is_ok() {
        records.put_presence(identity, presence)?;
    }
    Ok(Outcome::Done)
}
