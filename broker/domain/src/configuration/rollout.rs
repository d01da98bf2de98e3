//! The stages of a rollout, which is a configuration as people see it (docs/features/rollouts.md).
//!
//! Each device has a fixed, random *position* in each rollout. Until the rollout is completed, the hub counts the targets and admits as many as the
//! stage has [vacancies](RolloutPlan::count_vacancies), by their positions. Their twins record that, so the hub stores no list of devices.

use serde::{Deserialize, Serialize};

use super::{Configuration, Content};
use crate::error::{HubError, refuse};
use crate::query::Condition;
use crate::time::UnixMs;

/// The threshold that includes all positions.
pub const ALL_POSITIONS: u64 = 1 << 32;

const STAGES_MAX: usize = 10;
const WAIT_SECONDS_MAX: u64 = 30 * 86_400;

/// The member `plan` of a configuration, which Azure IoT Hub does not have.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RolloutPlan {
    /// The share of the targets that has the values in each stage, in percent. Increasing, and 100 at the end.
    pub stages: Vec<f64>,
    /// The condition for a device that is done. Without one, it must report the values that it got.
    pub done_when: Option<String>,
    /// The condition for a device that has failed.
    pub failed_when: Option<String>,
    /// The rollout halts if more than this share of the devices that it has reached have failed.
    pub max_failed_percent: f64,
    /// A stage ends when this share of these devices is done. By default, that is 100 less `max_failed_percent`.
    pub min_done_percent: Option<f64>,
    /// The time between the end of a stage and the next one, in which failures still halt the rollout.
    pub wait_seconds: u64,
}

impl Default for RolloutPlan {
    fn default() -> Self {
        Self {
            stages: vec![100.0],
            done_when: None,
            failed_when: None,
            max_failed_percent: 5.0,
            min_done_percent: None,
            wait_seconds: 0,
        }
    }
}

impl RolloutPlan {
    /// Checks the numbers. [`Tracker::new`](super::tracker::Tracker::new) checks the conditions.
    pub(super) fn check(&self) -> Result<(), HubError> {
        let is_increasing = [0.0].iter().chain(&self.stages).is_sorted_by(|a, b| a < b);
        if !is_increasing || self.stages.last() != Some(&100.0) || self.stages.len() > STAGES_MAX {
            return refuse(format!(
                "the stages must be up to {STAGES_MAX} increasing percentages that end with 100, such as 1, 10, 100"
            ));
        }
        if !(0.0..100.0).contains(&self.max_failed_percent) {
            return refuse("plan.maxFailedPercent must be at least 0, and less than 100");
        }
        if !(0.0..=100.0).contains(&self.min_done()) {
            return refuse("plan.minDonePercent must be from 0 to 100");
        }
        if self.wait_seconds > WAIT_SECONDS_MAX {
            return refuse(format!("plan.waitSeconds must be at most {WAIT_SECONDS_MAX}"));
        }
        Ok(())
    }

    fn min_done(&self) -> f64 {
        self.min_done_percent.unwrap_or(100.0 - self.max_failed_percent)
    }

    /// The number of further devices that must be done before the stage ends.
    pub fn count_missing(&self, progress: &RolloutProgress, counts: &RolloutCounts) -> u64 {
        let settled = counts.done + counts.failed.min(progress.accepted_failures);
        // A stage without devices proves nothing.
        let needed =
            if counts.reached() == 0 { 1 } else { share_of(counts.reached(), self.min_done()) };
        needed.saturating_sub(settled)
    }

    /// For a hub that works as version 0.2. A threshold that was found for a few targets can be far too high when more appear. Twins that have the values keep them.
    fn limit_threshold(&self, progress: &RolloutProgress, counts: &RolloutCounts) -> u64 {
        match self.stages.iter().take(progress.stage).next_back() {
            Some(&percent) if counts.reached() > share_of(counts.targeted(), percent) => {
                progress.threshold.min(share_of(ALL_POSITIONS, percent))
            }
            _ => progress.threshold,
        }
    }

    /// The number of waiting targets that the hub must admit to the current stage, with its share.
    pub fn count_vacancies(
        &self,
        progress: &RolloutProgress,
        counts: &RolloutCounts,
    ) -> Option<(f64, u64)> {
        let percent = *self.stages.iter().take(progress.stage).next_back()?;
        let taken = counts.targeted() - counts.waiting;
        let vacancies = share_of(counts.targeted(), percent).saturating_sub(taken);
        (vacancies > 0 && progress.threshold < ALL_POSITIONS).then_some((percent, vacancies))
    }

    /// Returns the progress after a halt, if too many of the `reached` devices have failed.
    pub fn check_failures(
        &self,
        progress: &RolloutProgress,
        (failed, reached): (u64, u64),
        now: UnixMs,
    ) -> Option<RolloutProgress> {
        let failures = failed.saturating_sub(progress.accepted_failures);
        (failures as f64 * 100.0 > reached as f64 * self.max_failed_percent).then_some(
            RolloutProgress {
                state: RolloutState::Halted,
                changed: now,
                accepted_failures: failed,
                passed: None,
                skips_stage: false,
                ..*progress
            },
        )
    }

    /// The next step of a running rollout.
    pub fn decide(&self, progress: &RolloutProgress, counts: &RolloutCounts, now: UnixMs) -> Step {
        if let Some(halted) = self.check_failures(progress, (counts.failed, counts.reached()), now)
        {
            return Step::Change(halted);
        }
        let next = self.stages.get(progress.stage);
        let has_passed = match progress.stage {
            0 => counts.targeted() > 0,
            _ => self.count_missing(progress, counts) == 0,
        };
        let passed = has_passed.then_some(progress.passed.unwrap_or(now));
        let has_waited = passed
            .is_some_and(|time| progress.stage == 0 || now.0 >= time.0 + self.wait_seconds * 1000);
        match next {
            _ if !has_waited && !progress.skips_stage => {
                // A device that has recovered makes no room for another failure.
                let accepted_failures = progress.accepted_failures.min(counts.failed);
                let threshold = self.limit_threshold(progress, counts);
                Step::Change(RolloutProgress { passed, accepted_failures, threshold, ..*progress })
            }
            Some(&percent) => {
                Step::BeginStage { percent, devices: share_of(counts.targeted(), percent) }
            }
            None => Step::Change(RolloutProgress {
                state: RolloutState::Completed,
                changed: now,
                threshold: ALL_POSITIONS,
                skips_stage: false,
                ..*progress
            }),
        }
    }
}

/// Whether the text of a target condition shows that it adds no targets to `old`.
fn is_narrower(new: &str, old: &str) -> bool {
    let (new, old) = (new.trim(), old.trim());
    let added = new.strip_prefix(old).or_else(|| new.strip_prefix(&format!("({old})")));
    let only_excludes = |added: &str| {
        Condition::split(added).iter().all(|(operator, text)| *operator == "AND" || text.is_empty())
    };
    old == "*" || new.is_empty() || added.is_some_and(only_excludes)
}

/// Rounds up.
fn share_of(devices: u64, percent: f64) -> u64 {
    (devices as f64 * percent / 100.0).ceil() as u64
}

/// The result of [`RolloutPlan::decide`].
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Store this progress, if it differs.
    Change(RolloutProgress),
    /// Find the threshold for this share of the targets, and call [`RolloutProgress::begin_stage`].
    BeginStage { percent: f64, devices: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RolloutState {
    Running,
    /// Twins keep the values, but no further one gets them.
    Paused,
    /// The hub has paused it because too many devices have failed.
    Halted,
    /// The last stage has ended. New targets get the values at once.
    Completed,
    /// No twin keeps the values.
    RolledBack,
}

impl RolloutState {
    /// Whether twins keep the values, but no further one gets them.
    pub(super) fn is_stopped(self) -> bool {
        matches!(self, Self::Paused | Self::Halted)
    }

    /// The words for people.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Halted => "halted",
            Self::Completed => "completed",
            Self::RolledBack => "rolled back",
        }
    }
}

/// The stored state of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutProgress {
    pub state: RolloutState,
    /// The last change of the state or the stage.
    pub changed: UnixMs,
    /// The number of stages that have begun.
    pub stage: usize,
    /// Targets below this position get the values without an admission. It is 0 during the stages, and then covers all targets.
    /// Only rollouts from version 0.2 have other values.
    pub threshold: u64,
    /// The failures at the last halt. They do not halt the rollout again after somebody has resumed it.
    pub accepted_failures: u64,
    /// Since when enough devices of this stage are done.
    pub passed: Option<UnixMs>,
    /// Somebody has asked for the next stage.
    pub skips_stage: bool,
}

impl RolloutProgress {
    /// Before the first stage.
    pub(super) fn new(now: UnixMs) -> Self {
        Self {
            state: RolloutState::Running,
            changed: now,
            stage: 0,
            threshold: 0,
            accepted_failures: 0,
            passed: None,
            skips_stage: false,
        }
    }

    /// Makes each stage depend on admissions, also one that version 0.2 has begun. Twins that have the values keep them.
    pub fn require_admissions(&mut self) {
        self.threshold = if self.state == RolloutState::Completed { ALL_POSITIONS } else { 0 };
    }

    pub fn begin_stage(self, threshold: u64, now: UnixMs) -> Self {
        Self {
            stage: self.stage + 1,
            threshold: self.threshold.max(threshold),
            accepted_failures: self.accepted_failures,
            ..Self::new(now)
        }
    }
}

/// The targets of a rollout by their [`DeviceState`](super::tracker::DeviceState).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutCounts {
    pub done: u64,
    pub pending: u64,
    pub failed: u64,
    pub waiting: u64,
    pub overridden: u64,
}

impl RolloutCounts {
    /// The devices of the stages so far.
    pub fn reached(&self) -> u64 {
        self.done + self.pending + self.failed
    }

    pub fn targeted(&self) -> u64 {
        self.reached() + self.waiting + self.overridden
    }
}

/// A request of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutAction {
    Pause,
    /// Also starts a rollout again that was rolled back.
    Resume,
    /// Ends the stage without waiting for its devices.
    Advance,
    RollBack,
}

impl Configuration {
    /// A configuration without a plan runs on all its targets until somebody stops it.
    pub fn progress(&self) -> RolloutProgress {
        self.progress
            .unwrap_or(RolloutProgress::new(self.created).begin_stage(ALL_POSITIONS, self.created))
    }

    /// Refuses a request that was meant for another stage, which may have ended while somebody read a question.
    pub fn check_stage(&self, expected: Option<u64>) -> Result<(), HubError> {
        let stage = self.progress().stage as u64;
        if expected.is_some_and(|expected| expected != stage) {
            return refuse(format!(
                "rollout {} is now in stage {stage}; look at it again",
                self.id
            ));
        }
        Ok(())
    }

    /// Carries out an action. Repeating it has no effect, except for `Advance`.
    pub fn act(&mut self, action: RolloutAction, now: UnixMs) -> Result<(), HubError> {
        use RolloutState::{Completed, Halted, Paused, RolledBack, Running};
        let progress = self.progress();
        let with_state = |state| {
            Some(RolloutProgress {
                state,
                changed: now,
                passed: None,
                skips_stage: false,
                ..progress
            })
        };
        self.progress = match (action, progress.state) {
            (RolloutAction::Pause, Paused | Halted)
            | (RolloutAction::Resume, Running | Completed)
            | (RolloutAction::RollBack, RolledBack) => self.progress,
            (RolloutAction::Pause, Running | Completed) => with_state(Paused),
            (RolloutAction::RollBack, _) => with_state(RolledBack),
            (RolloutAction::Resume, _) if self.plan.is_none() => None,
            (RolloutAction::Resume, Paused | Halted) => with_state(Running),
            (RolloutAction::Resume, RolledBack) => Some(RolloutProgress::new(now)),
            (RolloutAction::Advance, _) if self.plan.is_none() => {
                return refuse(format!("rollout {} has no stages", self.id));
            }
            (RolloutAction::Advance, Running) => {
                Some(RolloutProgress { skips_stage: true, ..progress })
            }
            (RolloutAction::Advance | RolloutAction::Pause, state) => {
                return refuse(format!(
                    "rollout {} must be running, but is {}",
                    self.id,
                    state.text()
                ));
            }
        };
        Ok(())
    }

    /// Refuses a plan, or a change of `existing`, that would get around the stages.
    pub(super) fn check_plan(&self, existing: Option<&Self>) -> Result<(), HubError> {
        let Some(plan) = &self.plan else { return Ok(()) };
        plan.check()?;
        if matches!(self.content, Content::Modules(_)) {
            return refuse(
                "a deployment for IoT Edge (modulesContent) cannot have a plan; select its stages with tags",
            );
        }
        let Some(existing) = existing else { return Ok(()) };
        let stages = existing.plan.clone().unwrap_or_default().stages;
        let progress = existing.progress();
        if progress.state == RolloutState::RolledBack {
            return Ok(());
        }
        if plan.stages.get(..progress.stage) != stages.get(..progress.stage) {
            return refuse("stages that have begun cannot change; create another rollout");
        }
        if plan.stages.len() > 1
            && progress.stage >= plan.stages.len()
            && !is_narrower(&self.target_condition, &existing.target_condition)
        {
            return refuse(
                "new targets would skip the stages; create another rollout for them. To exclude devices, write (OLD CONDITION) AND ...",
            );
        }
        if plan.stages.len() > 1 && self.content != existing.content {
            return refuse(
                "new content would skip the stages; create another rollout, or roll this one back first",
            );
        }
        Ok(())
    }
}
