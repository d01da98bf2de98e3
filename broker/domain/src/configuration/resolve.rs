//! Computes the settings of a twin from all configurations that target it.
//!
//! Each configuration sets values at paths that do not overlap. If the paths of two configurations are equal, or one is
//! below the other, the configuration with the higher priority wins, then the one that was created later, then the one
//! whose id sorts first. The other settings of both configurations are still applied.
//!
//! If a configuration no longer sets a value, the value is removed, unless another configuration sets it. Objects that
//! become empty are removed, too. All other desired properties stay unchanged.
//!
//! [Deployments](super::deployment) of IoT Edge differ in two ways. One replaces the whole value of a lower one at each of its paths,
//! such as a module with its privileges. And because a gateway without modules disconnects all devices behind it, their values stay
//! when the last base deployment ends. The next one then replaces all desired properties.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;

use crate::configuration::assigned::{Assignment, AssignmentStatus, Assignments};
use crate::configuration::content::Settings;
use crate::configuration::id::ConfigurationId;
use crate::configuration::path::DesiredPath;
use crate::configuration::restore::{find_trusted, note_replaced, put_back};
use crate::time::UnixMs;
use crate::twin::Object;
use crate::twin::merge::{difference, merge};

/// A configuration that targets the twin, with its settings for this twin.
#[derive(Clone, Copy, Debug)]
pub struct ApplicableConfiguration<'a> {
    pub id: &'a ConfigurationId,
    /// The configuration with the highest priority wins.
    pub priority: u32,
    /// If priorities are equal, the latest one wins.
    pub created: UnixMs,
    pub settings: &'a Settings,
    pub role: Role,
    /// Whether the twin gets its earlier values back when the configuration ends.
    pub restores: bool,
    /// Whether the rollout is paused or halted.
    pub is_stopped: bool,
}

/// The rules by which a configuration applies to a twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has `deviceContent` or `moduleContent`.
    Configuration,
    /// It has `modulesContent`, and is in effect on the device.
    Deployment,
    /// It is a deployment without effect on the gateway.
    Inactive,
}

/// The configurations that target a twin. Their ids must be unique.
#[derive(Clone, Debug, Default)]
pub struct Contenders<'a> {
    pub list: Vec<ApplicableConfiguration<'a>>,
    /// Whether the device is a gateway with a base deployment, which need not have settings for this twin.
    pub has_base: bool,
}

/// The change of a twin.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigurationUpdate {
    /// A merge patch for the desired properties. Empty if only `assigned` changes.
    pub patch: Object,
    /// The new state of all configurations. Must be stored together with the patch.
    pub assigned: Assignments,
}

/// The settings that win, with the ids of their configurations.
type Winners<'a> = BTreeMap<&'a DesiredPath, (&'a ConfigurationId, &'a Value)>;

/// Computes the change of a twin with these desired properties. `assigned` is the stored state of all configurations.
/// Returns `None` if nothing has to be changed.
pub fn resolve(
    contenders: &Contenders<'_>,
    assigned: &Assignments,
    desired: &Object,
) -> Option<ConfigurationUpdate> {
    let (has_base, contenders) = (contenders.has_base, &contenders.list);
    let (inactive, mut ranked): (Vec<ApplicableConfiguration<'_>>, Vec<_>) =
        contenders.iter().partition(|one| one.role == Role::Inactive);
    ranked.sort_by_key(|one| (Reverse((one.priority, one.created)), one.id));
    let base = ranked.iter().find(|one| one.settings.is_base).copied();
    ranked.retain(|one| !one.settings.is_base || base.is_some_and(|base| base.id == one.id));
    let deployment = base.filter(|base| base.role == Role::Deployment).map(|base| base.id);
    let winners = find_winners(&ranked);
    // The last base deployment has ended. Layers could have replaced some of its values, so they stay, too.
    let has_ended = !has_base
        && base.is_none()
        && assigned.0.iter().any(|(id, assignment)| {
            assignment.stays
                || !assignment.owned.is_empty() && inactive.iter().any(|one| one.id == id)
        });
    let trusted = find_trusted(contenders, assigned, desired);
    let mut wanted = Assignments::default();
    for contender in contenders {
        let owned = winners.iter().filter(|(_, (owner, _))| *owner == contender.id);
        let owned: Vec<_> = owned.map(|(path, _)| (*path).clone()).collect();
        let is_deployed = deployment == Some(contender.id);
        let is_applied = match contender.role {
            Role::Inactive => false,
            Role::Deployment if contender.settings.is_base => is_deployed,
            Role::Deployment | Role::Configuration => {
                !owned.is_empty() || contender.settings.values.is_empty()
            }
        };
        let status =
            if is_applied { AssignmentStatus::Applied } else { AssignmentStatus::Targeted };
        let stays =
            is_deployed || has_base && contender.role == Role::Deployment && !owned.is_empty();
        let replaced = note_replaced(contender, &owned, assigned, &trusted);
        wanted.0.insert(contender.id.clone(), Assignment { status, owned, stays, replaced });
    }
    let patch = match deployment {
        Some(id) if assigned.status(id.as_str()) != Some(AssignmentStatus::Applied) => {
            build_replacement(&winners, desired)
        }
        _ if has_ended => build_patch(&winners, &Assignments::default(), desired),
        _ => put_back(build_patch(&winners, assigned, desired), assigned, desired, |path| {
            !has_conflict(path, &winners)
        }),
    };
    let is_changed = !patch.is_empty() || wanted != *assigned;
    is_changed.then_some(ConfigurationUpdate { patch, assigned: wanted })
}

/// The settings that win. The configuration with the highest priority comes first.
fn find_winners<'a>(ranked: &[ApplicableConfiguration<'a>]) -> Winners<'a> {
    let mut winners = Winners::new();
    for (index, ApplicableConfiguration { id, settings, role, .. }) in ranked.iter().enumerate() {
        let higher =
            ranked[..index].iter().filter(|other| [other.role, *role] == [Role::Deployment; 2]);
        for (path, value) in &settings.values {
            // The paths of one configuration do not overlap, so it never conflicts with itself.
            if !has_conflict(path, &winners)
                && !higher.clone().any(|other| other.settings.replaces(path))
            {
                winners.insert(path, (id, value));
            }
        }
    }
    winners
}

/// The patch that deletes everything except the winning settings.
fn build_replacement(winners: &Winners<'_>, desired: &Object) -> Object {
    let mut wanted = Object::new();
    winners.iter().for_each(|(path, (_, value))| path.set(&mut wanted, (*value).clone()));
    difference(desired, wanted)
}

fn has_conflict(path: &DesiredPath, winners: &Winners<'_>) -> bool {
    winners.contains_key(path)
        || has_below(path, winners)
        || path.above().any(|above| winners.contains_key(&above))
}

/// Whether there is a setting below the path. If so, it directly follows the path, because of the sort order.
fn has_below(path: &DesiredPath, winners: &Winners<'_>) -> bool {
    let next = winners.range::<DesiredPath, _>(path..).next();
    next.is_some_and(|(next, _)| next.is_below(path))
}

fn build_patch(winners: &Winners<'_>, assigned: &Assignments, desired: &Object) -> Object {
    let mut patch = Object::new();
    let mut removed = Vec::new();
    for path in assigned.0.values().flat_map(|assignment| &assignment.owned) {
        // A value with new settings below it will be replaced by an object.
        let stays = winners.contains_key(path) || has_below(path, winners);
        if !stays && path.get(desired).is_some() {
            path.set(&mut patch, Value::Null);
            removed.push(path);
        }
    }
    for (path, (_, value)) in winners {
        let current = path.get(desired);
        match value {
            // A merge patch cannot empty an object. This is not needed, because other members may stay.
            Value::Object(_) if current.is_some_and(Value::is_object) => {}
            Value::Object(_) => path.set_object(&mut patch),
            value if current == Some(value) => {}
            value => path.set(&mut patch, (*value).clone()),
        }
    }
    prune(&mut patch, &removed, winners, desired);
    patch
}

/// Removes objects that have become empty.
fn prune(patch: &mut Object, removed: &[&DesiredPath], winners: &Winners<'_>, desired: &Object) {
    if removed.is_empty() {
        return;
    }
    let mut after = desired.clone();
    merge(&mut after, patch.clone());
    for above in removed.iter().flat_map(|path| path.above()) {
        let is_empty = above.get(&after).and_then(Value::as_object).is_some_and(Object::is_empty);
        if is_empty && !winners.contains_key(&above) {
            above.set(patch, Value::Null);
            let mut removal = Object::new();
            above.set(&mut removal, Value::Null);
            merge(&mut after, removal);
        }
    }
}
