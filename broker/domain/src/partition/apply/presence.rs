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
    let is_current = match records.presence(identity)? {
        // The record is deleted together with its identity.
        Some(known) => presence.sequence >= known.sequence,
        None => catch_refusal(owner(identity, records))?.is_ok(),
    };
    if is_current {
        records.put_presence(identity, presence)?;
    }
    Ok(Outcome::Done)
}
