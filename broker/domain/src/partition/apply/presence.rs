//! The connection state of devices and modules.

use super::c2d::owner;
use super::{ApplyResult, catch_refusal};
use crate::device::Presence;
use crate::device::trouble::Trouble;
use crate::ids::IdentityId;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::time::UnixMs;

/// Ignores deleted identities, and states that are older than the stored one.
pub(in crate::partition) fn update<R: Records>(
    identity: &IdentityId,
    mut presence: Presence,
    records: &mut R,
) -> ApplyResult<R> {
    if let Some(known) =
        load(identity, records)?.filter(|known| presence.sequence >= known.sequence)
    {
        presence.trouble = known.trouble.filter(|trouble| !trouble.is_solved(&presence));
        records.put_presence(identity, &presence)?;
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn note_troubles<R: Records>(
    troubles: Vec<(IdentityId, Trouble)>,
    records: &mut R,
) -> ApplyResult<R> {
    for (identity, trouble) in troubles {
        if let Some(presence) =
            load(&identity, records)?.and_then(|known| known.with_trouble(trouble))
        {
            records.put_presence(&identity, &presence)?;
        }
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn expire_troubles<R: Records>(
    identities: &[IdentityId],
    now: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    for identity in identities {
        if let Some(mut presence) = records.presence(identity)?
            && presence.trouble.take_if(|trouble| trouble.has_expired(now)).is_some()
        {
            records.put_presence(identity, &presence)?;
        }
    }
    Ok(Outcome::Done)
}

/// Returns `None` if the identity does not exist.
fn load<R: Records>(identity: &IdentityId, records: &mut R) -> Result<Option<Presence>, R::Error> {
    Ok(match records.presence(identity)? {
        None => catch_refusal(owner(identity, records))?.is_ok().then(Presence::default),
        // The record is deleted together with its identity.
        known => known,
    })
}
