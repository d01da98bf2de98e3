//! Decides whether a rollout has reached a twin, and whether its device is done or has failed.

use serde::Serialize;
use serde_json::{Value, json};

use super::rollout::{RolloutProgress, RolloutState};
use super::{
    AssignmentStatus, Configuration, DesiredPath, PreparedConfiguration, TargetCondition,
    TargetSource,
};
use crate::error::{HubError, invalid, refuse};
use crate::partition::KeyHash;
use crate::query::{Condition, Datum, Dialect, Source, Step, Target, TwinRow, index_key};
use crate::time::UnixMs;
use crate::twin::{Metadata, Twin};

/// The targets of a plan must not depend on these members: a device that the rollout breaks would leave it, and not count.
const UNSTABLE_MEMBERS: [&str; 4] =
    ["connectionState", "connectionStateUpdatedTime", "trouble", "rollouts"];

/// No target condition can use these members.
const UNWATCHED_MEMBERS: [&str; 3] = ["cloudToDeviceMessageCount", "trouble", "rollouts"];

/// The state of a target in a rollout: `rollouts.[[ID]].state` in queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum DeviceState {
    /// Its stage has not begun, or the rollout has stopped before it.
    Waiting,
    /// The twin has the values or is about to get them, and the device has reported no result.
    Pending,
    Done,
    Failed,
    /// Other rollouts control all its properties, or the twin has no room for them.
    Overridden,
}

/// A configuration with its parsed content and conditions.
pub struct Tracker {
    pub prepared: PreparedConfiguration,
    pub target: Target,
    progress: RolloutProgress,
    done_when: Option<Condition>,
    failed_when: Option<Condition>,
}

impl Tracker {
    /// Fails if a condition is invalid.
    pub fn new(configuration: &Configuration) -> Result<Self, HubError> {
        let target = configuration.target();
        let source = match target.source {
            TargetSource::Devices => Source::Devices,
            TargetSource::Modules => Source::Modules,
        };
        let parse = |name: &str, text: &str| {
            Condition::parse(text, Dialect::Rows(source))
                .map_err(|error| invalid(format!("{name}: {error}")))
        };
        let plan = configuration.plan.clone().unwrap_or_default();
        let tracker = Self {
            prepared: configuration.prepare(),
            target: match &target.condition {
                TargetCondition::Nothing => Target::Nothing,
                TargetCondition::All => Target::All(source),
                TargetCondition::Where(text) => {
                    Target::Where(source, parse("targetCondition", text)?)
                }
            },
            progress: configuration.progress(),
            done_when: plan.done_when.map(|text| parse("plan.doneWhen", &text)).transpose()?,
            failed_when: plan
                .failed_when
                .map(|text| parse("plan.failedWhen", &text))
                .transpose()?,
        };
        if configuration.plan.is_some() {
            tracker.check_paths()?;
        }
        Ok(tracker)
    }

    /// Refuses a target condition on a member whose changes cause no update of the twin.
    pub fn check_target(&self) -> Result<(), HubError> {
        let Target::Where(_, target) = &self.target else { return Ok(()) };
        match UNWATCHED_MEMBERS.iter().find(|name| target.expression().reads(name)) {
            Some(name) => refuse(format!(
                "targetCondition must not use {name}: the hub does not update twins when it changes. Tag the devices with a job, and use the tag"
            )),
            None => Ok(()),
        }
    }

    fn check_paths(&self) -> Result<(), HubError> {
        let results = self.done_when.iter().chain(&self.failed_when);
        // A mistyped condition for failures would never halt the rollout.
        let mut unknown = None;
        for condition in results.clone() {
            condition.expression().visit_paths(&mut |path| {
                unknown = path
                    .root()
                    .filter(|root| !TwinRow::has_member(root))
                    .map(str::to_owned)
                    .or(unknown.take());
            });
        }
        if let Some(name) = unknown {
            return refuse(format!(
                "twins have no member {name}; write properties.reported.{name} in the plan"
            ));
        }
        let Target::Where(_, target) = &self.target else { return Ok(()) };
        if let Some(name) = UNSTABLE_MEMBERS.iter().find(|name| target.expression().reads(name)) {
            return refuse(format!(
                "targetCondition must not use {name}: devices would leave the rollout when it changes. Tag them with a job, and use the tag"
            ));
        }
        let mut changed = Vec::from_iter(self.prepared.own.values.keys().cloned());
        changed.extend(results.flat_map(|condition| list_paths(condition, "reported")));
        let read = [list_paths(target, "desired"), list_paths(target, "reported")].concat();
        match read.iter().find(|path| changed.iter().any(|changed| changed.overlaps(path))) {
            Some(path) => refuse(format!(
                "targetCondition must not use the property {path}: an updated device would leave the rollout, and get its old values back. Use tags"
            )),
            None => Ok(()),
        }
    }

    /// Whether a twin must have the values now. It must be of the source of the target. `is_admitted`: the hub has just
    /// chosen it for the current stage.
    pub fn includes(&self, row: &TwinRow<'_>, is_admitted: bool) -> bool {
        self.progress.state != RolloutState::RolledBack
            && self.target.is_met(row)
            && (self.has_reached(row) || is_admitted && !self.prepared.is_stopped)
    }

    fn has_reached(&self, row: &TwinRow<'_>) -> bool {
        row.twin.assigned.0.contains_key(&self.prepared.id)
            || !self.prepared.is_stopped && self.position(row) < self.progress.threshold
    }

    /// It depends on the rollout, so that the same devices are not always the first. Modules have that of their device.
    fn position(&self, row: &TwinRow<'_>) -> u64 {
        KeyHash::of([self.prepared.id.as_str(), row.device.id.as_str()].join("/"))
            .high_bits()
            .into()
    }

    /// The members `state` and `position` of `rollouts.[[ID]]`. They are undefined for a twin that is no target.
    pub fn value(&self, row: &TwinRow<'_>, member: &str) -> Option<Datum<'static>> {
        match member {
            _ if row.module.is_some() != self.prepared.for_modules || !self.target.is_met(row) => {
                None
            }
            "state" => Some(json!(self.state(row)).into()),
            "position" => Some(Datum::Number(self.position(row).into())),
            _ => None,
        }
    }

    fn state(&self, row: &TwinRow<'_>) -> DeviceState {
        let is_rolled_back = self.progress.state == RolloutState::RolledBack;
        match row.twin.assigned.0.get(&self.prepared.id) {
            // After a rollback, no twin tells whether it was reached.
            _ if !is_rolled_back && !self.has_reached(row) => DeviceState::Waiting,
            Some(assignment) if assignment.status == AssignmentStatus::Targeted => {
                DeviceState::Overridden
            }
            Some(assignment) => {
                let applied = last_change(&row.twin.desired.metadata, &assignment.owned);
                self.find_result(row, &assignment.owned, applied).unwrap_or(DeviceState::Pending)
            }
            // People still need the devices that have failed, and those that have not gone back.
            None if is_rolled_back => {
                let paths = Vec::from_iter(self.prepared.own.values.keys().cloned());
                self.find_result(row, &paths, Some(self.prepared.created))
                    .unwrap_or(DeviceState::Waiting)
            }
            None => DeviceState::Pending,
        }
    }

    /// `applied` is the time at which the twin got the values at `paths`. An earlier failure is that of another rollout.
    fn find_result(
        &self,
        row: &TwinRow<'_>,
        paths: &[DesiredPath],
        applied: Option<UnixMs>,
    ) -> Option<DeviceState> {
        let is_new = |paths: &[DesiredPath]| {
            last_change(&row.twin.reported.metadata, paths).is_none_or(|time| Some(time) >= applied)
        };
        let values = &self.prepared.own.values;
        let replaced = row.twin.assigned.0.get(&self.prepared.id).map(|own| &own.replaced);
        let has_changed =
            |path| replaced.and_then(|replaced| replaced.get(path)) != values.get(path);
        // An old report of a value that has stayed the same says nothing about the others.
        let mut has_evidence = !paths.iter().any(has_changed);
        let echoes = Vec::from_iter(paths.iter().filter_map(|path| {
            let (place, state) = read_echo(row.twin, path, values.get(path)?)?;
            let is_new = is_new(&[place]);
            has_evidence |= is_new || has_changed(path);
            Some(if state == DeviceState::Failed && !is_new { DeviceState::Pending } else { state })
        }));
        let has_failed = match &self.failed_when {
            Some(condition) => condition.is_met(row) && is_new(&list_paths(condition, "reported")),
            None => echoes.contains(&DeviceState::Failed),
        };
        let is_done = match &self.done_when {
            Some(condition) => condition.is_met(row),
            // Devices do not report everything, such as the URL of their firmware.
            None => {
                has_evidence
                    && !echoes.is_empty()
                    && echoes.iter().all(|state| *state == DeviceState::Done)
            }
        };
        if has_failed { Some(DeviceState::Failed) } else { is_done.then_some(DeviceState::Done) }
    }
}

/// Finds the report about a desired value: the same property, or an acknowledgement with `ac` and `value` at or above it
/// (learn.microsoft.com, "IoT Plug and Play conventions"). Returns its path and its meaning.
fn read_echo(
    twin: &Twin,
    path: &DesiredPath,
    wanted: &Value,
) -> Option<(DesiredPath, DeviceState)> {
    let reported = &twin.reported.values;
    let compare = |value: Option<&Value>| match value {
        Some(value)
            if value == wanted || value.is_number() && index_key(value) == index_key(wanted) =>
        {
            DeviceState::Done
        }
        _ => DeviceState::Pending,
    };
    for place in [path.clone()].into_iter().chain(path.above()) {
        let Some(ack) = place.get(reported) else { continue };
        let state = match ack["ac"].as_u64() {
            None => continue,
            Some(400..) => DeviceState::Failed,
            Some(200) => compare(
                path.names()
                    .skip(place.names().count())
                    .try_fold(&ack["value"], |value, name| value.get(name)),
            ),
            Some(_) => DeviceState::Pending,
        };
        return Some((place, state));
    }
    // The mark of a component says nothing about its properties.
    let value = path.get(reported).filter(|_| path.names().last() != Some("__t"))?;
    Some((path.clone(), compare(Some(value))))
}

/// The properties in a section of the twin that a condition reads.
fn list_paths(condition: &Condition, section: &str) -> Vec<DesiredPath> {
    let mut paths = Vec::new();
    condition.expression().visit_paths(&mut |path| {
        let names = Vec::from_iter(path.steps.iter().map_while(|step| match step {
            Step::Name(name) => Some(name.as_str()),
            Step::Index(_) => None,
        }));
        paths.extend(
            names
                .strip_prefix(&["properties", section])
                .and_then(|below| DesiredPath::parse(&below.join("."))),
        );
    });
    paths
}

/// The newest change of those of the properties that exist.
fn last_change(section: &Metadata, paths: &[DesiredPath]) -> Option<UnixMs> {
    let found = paths
        .iter()
        .filter_map(|path| path.names().try_fold(section, |above, name| above.members.get(name)));
    found.map(|metadata| metadata.stamp.updated).max()
}
