//! Certificate authorities. All of them are in one record of the system partition.

use crate::HubError;
use crate::auth::Authority;
use crate::limits::AUTHORITIES_MAX;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::IfMatch;

/// Creates or updates an authority. An ETag for an authority that does not exist is refused with 404, as for devices.
/// An update keeps the letter case of the name and the creation time.
pub(in crate::partition) fn put<R: Records + ?Sized>(
    mut authority: Authority,
    precondition: &IfMatch,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    if let Err(refusal) = authority.validate() {
        return Ok(Outcome::Refused(refusal));
    }
    let mut authorities = records.authorities()?;
    match authorities.iter_mut().find(|existing| existing.is_named(&authority.name)) {
        Some(existing) => {
            if let Err(refusal) = precondition.check_tag(&existing.etag) {
                return Ok(Outcome::Refused(refusal));
            }
            authority.name.clone_from(&existing.name);
            authority.created = existing.created;
            existing.clone_from(&authority);
        }
        None => {
            if matches!(precondition, IfMatch::Tags(tags) if !tags.is_empty()) {
                return Ok(Outcome::Refused(HubError::CertificateNotFound(authority.name)));
            }
            if authorities.len() >= AUTHORITIES_MAX {
                return Ok(super::refuse(format!(
                    "too many certificate authorities, the maximum is {AUTHORITIES_MAX}"
                )));
            }
            authorities.push(authority.clone());
        }
    }
    records.put_authorities(&authorities);
    Ok(Outcome::Authority(Box::new(authority)))
}

pub(in crate::partition) fn delete<R: Records + ?Sized>(
    name: &str,
    precondition: &IfMatch,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let mut authorities = records.authorities()?;
    let Some(at) = authorities.iter().position(|authority| authority.is_named(name)) else {
        return Ok(Outcome::Refused(HubError::CertificateNotFound(name.to_owned())));
    };
    if let Err(refusal) = precondition.check_tag(&authorities[at].etag) {
        return Ok(Outcome::Refused(refusal));
    }
    authorities.remove(at);
    records.put_authorities(&authorities);
    Ok(Outcome::Deleted)
}
