//! A configuration with a plan remembers the values that it replaces in each twin, and puts them back when it ends there. Without
//! them, a rollback could only remove the property, and no device would return to its old firmware.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;

use super::resolve::ApplicableConfiguration;
use super::{Assignments, DesiredPath, PreparedConfiguration};
use crate::twin::Object;
use crate::twin::merge::{difference, merge};

/// The desired properties without the values of rollouts that have stopped or ended. The rollback of their successor must not bring
/// a bad firmware back.
pub(super) fn find_trusted<'a>(
    contenders: &[ApplicableConfiguration<'_>],
    assigned: &Assignments,
    desired: &'a Object,
) -> Cow<'a, Object> {
    let mut trusted = Cow::Borrowed(desired);
    for (id, assignment) in &assigned.0 {
        if assignment.replaced.is_empty()
            || contenders.iter().any(|one| one.id == id && !one.is_stopped)
        {
            continue;
        }
        for (path, value) in &assignment.replaced {
            if assignment.owned.iter().any(|owned| owned.overlaps(path)) {
                let mut patch = Object::new();
                path.set(&mut patch, value.clone());
                merge(trusted.to_mut(), patch);
            }
        }
    }
    trusted
}

impl Assignments {
    /// Makes the successors of a rolled-back configuration remember the values from before it, so that their own rollback does not bring
    /// it back. A deletion is different: a completed rollout is deleted once its successor has replaced it.
    pub fn forget_rolled_back<'a>(
        &mut self,
        all: impl Iterator<Item = &'a PreparedConfiguration> + Clone,
    ) {
        for ended in all.clone().filter(|one| one.is_rolled_back) {
            let Some(earlier) = self.0.get(&ended.id) else { continue };
            let earlier = if ended.restores {
                earlier.replaced.clone()
            } else {
                ended.own.values.keys().map(|path| (path.clone(), Value::Null)).collect()
            };
            for successor in all.clone().filter(|one| one.rank() < ended.rank()) {
                let Some(assignment) = self.0.get_mut(&successor.id) else { continue };
                for (path, value) in &earlier {
                    substitute(&mut assignment.replaced, &ended.own.values, path, value);
                }
            }
        }
    }
}

/// Puts `earlier` at `path` in `replaced`, if that has one of the `bad` values there.
fn substitute(
    replaced: &mut BTreeMap<DesiredPath, Value>,
    bad: &BTreeMap<DesiredPath, Value>,
    path: &DesiredPath,
    earlier: &Value,
) {
    let mut saved = Object::new();
    replaced.iter().for_each(|(path, value)| path.set(&mut saved, value.clone()));
    if !bad.iter().any(|(set, value)| set.overlaps(path) && set.get(&saved) == Some(value)) {
        return;
    }
    if let Some((above, value)) = replaced.iter_mut().find(|(above, _)| path.is_below(above)) {
        let mut patch = Object::new();
        path.set(&mut patch, earlier.clone());
        merge(&mut saved, patch);
        *value = above.get(&saved).cloned().unwrap_or_default();
    } else {
        replaced.retain(|other, _| !other.overlaps(path));
        replaced.insert(path.clone(), earlier.clone());
    }
}

/// The new [`Assignment::replaced`](super::Assignment::replaced) of a configuration that now sets the paths `owned`.
pub(super) fn note_replaced(
    contender: &ApplicableConfiguration<'_>,
    owned: &[DesiredPath],
    assigned: &Assignments,
    desired: &Object,
) -> BTreeMap<DesiredPath, Value> {
    if !contender.restores {
        return BTreeMap::new();
    }
    let before = assigned.0.get(contender.id);
    let mut replaced = before.map(|before| before.replaced.clone()).unwrap_or_default();
    let values = &contender.settings.values;
    replaced
        .retain(|path, _| values.contains_key(path) || values.keys().any(|set| set.overlaps(path)));
    for path in owned
        .iter()
        .filter(|path| before.is_none_or(|before| before.owned.binary_search(path).is_err()))
    {
        if !replaced.keys().any(|known| known.overlaps(path)) {
            // A value above the path becomes an object.
            let above = path
                .above()
                .find(|above| above.get(desired).is_some_and(|value| !value.is_object()));
            let path = above.unwrap_or_else(|| path.clone());
            let value = path.get(desired).cloned().unwrap_or_default();
            replaced.insert(path, value);
        }
    }
    replaced
}

/// Adds to `patch` the replaced values at the paths that no configuration sets any more.
pub(super) fn put_back(
    patch: Object,
    assigned: &Assignments,
    desired: &Object,
    is_free: impl Fn(&DesiredPath) -> bool,
) -> Object {
    let freed = Vec::from_iter(assigned.0.values().flat_map(|assignment| {
        assignment.replaced.iter().filter(|(path, value)| {
            !value.is_null()
                && is_free(path)
                && assignment.owned.iter().any(|owned| owned.overlaps(path))
        })
    }));
    if freed.is_empty() {
        return patch;
    }
    let mut after = desired.clone();
    merge(&mut after, patch);
    freed.into_iter().for_each(|(path, value)| path.set(&mut after, value.clone()));
    difference(desired, after)
}
