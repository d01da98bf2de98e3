//! Certificate authorities. All of them are in one record of the system partition.

use super::ApplyError::Refused;
use super::{ApplyResult, refuse};
use crate::HubError;
use crate::auth::Authority;
use crate::limits::AUTHORITIES_MAX;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::IfMatch;

/// Creates or updates an authority. An ETag for an authority that does not exist is refused with 404, as for devices.
/// An update keeps the letter case of the name and the creation time.
pub(in crate::partition) fn put<R: Records>(
    mut authority: Authority,
    precondition: &IfMatch,
    records: &mut R,
) -> ApplyResult<R> {
    authority.validate().map_err(Refused)?;
    let mut authorities = records.authorities()?;
    match authorities.iter_mut().find(|existing| existing.is_named(&authority.name)) {
        Some(existing) => {
            precondition.check_tag(&existing.etag).map_err(Refused)?;
            authority.name.clone_from(&existing.name);
            authority.created = existing.created;
            existing.clone_from(&authority);
        }
        None => {
            if matches!(precondition, IfMatch::Tags(tags) if !tags.is_empty()) {
                return Err(Refused(HubError::CertificateNotFound(authority.name)));
            }
            if authorities.len() >= AUTHORITIES_MAX {
                return refuse(format!(
                    "too many certificate authorities, the maximum is {AUTHORITIES_MAX}"
                ));
            }
            authorities.push(authority.clone());
        }
    }
    records.put_authorities(&authorities);
    Ok(Outcome::Authority(Box::new(authority)))
}

pub(in crate::partition) fn delete<R: Records>(
    name: &str,
    precondition: &IfMatch,
    records: &mut R,
) -> ApplyResult<R> {
    let mut authorities = records.authorities()?;
    let Some(at) = authorities.iter().position(|authority| authority.is_named(name)) else {
        return Err(Refused(HubError::CertificateNotFound(name.to_owned())));
    };
    precondition.check_tag(&authorities[at].etag).map_err(Refused)?;
    authorities.remove(at);
    records.put_authorities(&authorities);
    Ok(Outcome::Deleted)
}
