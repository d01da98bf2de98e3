//! The initial records of a hub, and its consumer groups.

use super::ApplyError::Refused;
use super::{ApplyResult, refuse};
use crate::auth::PolicySet;
use crate::limits::{CONSUMER_GROUPS_MAX, POLICIES_MAX};
use crate::partition::hub::{ConsumerGroup, DEFAULT_CONSUMER_GROUP, HubInfo};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

pub(in crate::partition) fn put<R: Records>(hub: &HubInfo, records: &mut R) -> ApplyResult<R> {
    if records.hub()?.is_none() {
        records.put_hub(hub);
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn put_policies<R: Records>(
    policies: &PolicySet,
    records: &mut R,
) -> ApplyResult<R> {
    if policies.iter().count() > POLICIES_MAX {
        return refuse(format!("too many shared access policies, the maximum is {POLICIES_MAX}"));
    }
    if records.policies()?.is_none() {
        records.put_policies(policies);
    }
    Ok(Outcome::Done)
}

pub(in crate::partition) fn put_consumer_group<R: Records>(
    group: ConsumerGroup,
    records: &mut R,
) -> ApplyResult<R> {
    let mut groups = records.consumer_groups()?;
    if group.is_named(DEFAULT_CONSUMER_GROUP) || groups.iter().any(|g| g.is_named(&group.name)) {
        return Ok(Outcome::Done);
    }
    group.validate().map_err(Refused)?;
    // The record does not contain `$Default`.
    if groups.len() + 1 >= CONSUMER_GROUPS_MAX {
        return refuse(format!("too many consumer groups, the maximum is {CONSUMER_GROUPS_MAX}"));
    }
    groups.push(group);
    records.put_consumer_groups(&groups);
    Ok(Outcome::Done)
}

pub(in crate::partition) fn delete_consumer_group<R: Records>(
    name: &str,
    records: &mut R,
) -> ApplyResult<R> {
    let mut groups = records.consumer_groups()?;
    let before = groups.len();
    groups.retain(|group| !group.is_named(name));
    if groups.len() == before {
        return refuse(format!("consumer group {name:?} not found"));
    }
    records.put_consumer_groups(&groups);
    Ok(Outcome::Done)
}
