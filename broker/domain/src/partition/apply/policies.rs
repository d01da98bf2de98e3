//! Changes of shared access policies.

use super::ApplyError::Refused;
use super::{ApplyResult, refuse};
use crate::HubError;
use crate::auth::Policy;
use crate::limits::POLICIES_MAX;
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

pub(in crate::partition) fn put<R: Records>(
    policy: Policy,
    before: Option<&Policy>,
    records: &mut R,
) -> ApplyResult<R> {
    policy.validate().map_err(Refused)?;
    let mut policies = records.policies()?.unwrap_or_default();
    let current = policies.get(&policy.name);
    if current != before {
        // The error omits the current version, because that consists of the secret keys.
        return Err(Refused(HubError::PreconditionFailed { current: String::new() }));
    }
    if current.is_none() && policies.iter().count() >= POLICIES_MAX {
        return refuse(format!("too many shared access policies, the maximum is {POLICIES_MAX}"));
    }
    policies.put(policy);
    records.put_policies(&policies);
    Ok(Outcome::Done)
}

/// The owner policy cannot be deleted: without it nobody could manage the hub.
pub(in crate::partition) fn delete<R: Records>(name: &str, records: &mut R) -> ApplyResult<R> {
    let mut policies = records.policies()?.unwrap_or_default();
    if name == Policy::OWNER {
        return refuse(format!("policy {name:?} cannot be deleted"));
    }
    if !policies.remove(name) {
        return Err(Refused(HubError::PolicyNotFound(name.to_owned())));
    }
    records.put_policies(&policies);
    Ok(Outcome::Deleted)
}
