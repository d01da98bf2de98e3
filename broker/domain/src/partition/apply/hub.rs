//! The initial records of a hub, and its consumer groups.

use crate::auth::PolicySet;
use crate::limits::{CONSUMER_GROUPS_MAX, POLICIES_MAX};
use crate::partition::apply::refuse;
use crate::partition::hub::{ConsumerGroup, DEFAULT_CONSUMER_GROUP, HubInfo};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

pub(in crate::partition) fn put<R: Records + ?Sized>(
    hub: &HubInfo,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    if records.hub()?.is_none() {
        records.put_hub(hub);
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn put_policies<R: Records + ?Sized>(
    policies: &PolicySet,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    if policies.iter().count() > POLICIES_MAX {
        return Ok(refuse(format!(
            "too many shared access policies, the maximum is {POLICIES_MAX}"
        )));
    }
    if records.policies()?.is_none() {
        records.put_policies(policies);
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn put_consumer_group<R: Records + ?Sized>(
    group: ConsumerGroup,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let mut groups = records.consumer_groups()?;
    if group.is_named(DEFAULT_CONSUMER_GROUP) || groups.iter().any(|g| g.is_named(&group.name)) {
        return Ok(Outcome::Done);
    }
    if let Err(refusal) = group.validate() {
        return Ok(Outcome::Refused(refusal));
    }
    // The record does not contain `$Default`.
    if groups.len() + 1 >= CONSUMER_GROUPS_MAX {
        return Ok(refuse(format!(
            "too many consumer groups, the maximum is {CONSUMER_GROUPS_MAX}"
        )));
    }
    groups.push(group);
    records.put_consumer_groups(&groups);
    Ok(Outcome::Done)
}

pub(in crate::partition) fn delete_consumer_group<R: Records + ?Sized>(
    name: &str,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let mut groups = records.consumer_groups()?;
    let before = groups.len();
    groups.retain(|group| !group.is_named(name));
    if groups.len() == before {
        return Ok(refuse(format!("consumer group {name:?} not found")));
    }
    records.put_consumer_groups(&groups);
    Ok(Outcome::Done)
}
