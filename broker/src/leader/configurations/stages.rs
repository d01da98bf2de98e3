//! Counts the devices of rollouts, and begins their stages or halts them. [`RolloutPlan::decide`] has the rules.
//!
//! A count reads the twins of all targets. So the pause after it is a multiple of its duration, and grows while nothing changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::replies::changes::HubChange;
use ironhub_domain::HubError;
use ironhub_domain::configuration::rollout::{
    RolloutAction, RolloutCounts, RolloutPlan, RolloutProgress, RolloutState, Step,
};
use ironhub_domain::configuration::{Configuration, ConfigurationId};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Object;
use parking_lot::Mutex;
use tokio::time::{timeout, timeout_at};

use super::Configurator;
use super::admission::{ADMISSIONS_MAX, select_superset, source_of};
use crate::clock;
use crate::leader::internal_error;
use crate::metrics::hub::GaugeSet;

/// The shortest pause between two counts of a rollout.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The pause as a multiple of the duration of a count, while the numbers change.
const PAUSE_FACTOR: u32 = 5;

/// While they do not, the pause is this part of the time since the last change, up to [`PAUSE_FACTOR_MAX`].
const QUIET_DIVISOR: u32 = 10;
const PAUSE_FACTOR_MAX: u32 = 100;

/// Maximum time that a request waits for a count. It then gets an older one, or none.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Maximum time that a new start of a rollout waits for the end of the last one.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(3);

/// The newest count of each rollout.
#[derive(Default)]
pub(in crate::leader) struct RecentCounts {
    entries: Mutex<BTreeMap<ConfigurationId, Entry>>,
    /// Lets the counts for people run one at a time.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
struct Entry {
    count: Option<Count>,
    /// Locked while a count for people waits or runs.
    refresh: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy)]
struct Count {
    devices: RolloutCounts,
    time: UnixMs,
    /// The version of the configuration that was counted.
    version: (UnixMs, RolloutProgress),
    reuse_until: Instant,
}

impl RecentCounts {
    fn entry(&self, id: &ConfigurationId) -> Entry {
        self.entries.lock().entry(id.clone()).or_default().clone()
    }
}

impl Configurator<'_> {
    /// Carries out the action of an operator. Fails if `stage` is given and is not the current stage.
    pub(crate) async fn control(
        self,
        id: &ConfigurationId,
        action: RolloutAction,
        stage: Option<u64>,
    ) -> Result<Configuration, HubError> {
        if action == RolloutAction::Resume {
            self.wait_for_removal(id).await?;
        }
        self.change_progress(id, |rollout| {
            rollout.check_stage(stage)?;
            rollout.act(action, clock::now())
        })
        .await
    }

    /// A twin that still has the values from the last start of a rollout would skip the stages of the next one.
    pub(super) async fn wait_for_removal(self, id: &ConfigurationId) -> Result<(), HubError> {
        let state = &self.leader.state;
        let mut changes = state.watch_documents(DocumentKind::Configuration);
        let end = tokio::time::Instant::now() + REMOVAL_WAIT_MAX;
        while state
            .configuration_document(id.as_str())?
            .is_some_and(|document| document.stored.is_being_removed())
        {
            if !matches!(timeout_at(end, changes.changed()).await, Ok(Ok(()))) {
                return Err(HubError::InvalidArgument(format!(
                    "the hub is still taking rollout {id} back from its twins; try again later"
                )));
            }
        }
        Ok(())
    }

    pub(crate) async fn recent_count(
        self,
        id: &ConfigurationId,
    ) -> Result<Option<(UnixMs, RolloutCounts)>, HubError> {
        let Ok(rollout) = self.configuration(id) else { return Ok(None) };
        let counts = &self.leader.system()?.rollouts;
        let Entry { count, refresh } = counts.entry(id);
        if count.is_none_or(|count| {
            count.version != (rollout.updated, rollout.progress())
                || count.reuse_until < Instant::now()
        }) {
            if let Ok(guard) = refresh.clone().try_lock_owned() {
                let leader = self.leader.clone();
                // It continues if this request no longer waits. After an error, people see the time of the last count.
                tokio::spawn(async move {
                    let _guards = (guard, leader.system()?.rollouts.turn.lock().await);
                    leader.configurator().count_devices(&rollout).await
                });
            }
            let _ = timeout(WAIT_MAX, refresh.lock()).await;
        }
        Ok(counts.entry(id).count.map(|count| (count.time, count.devices)))
    }

    async fn count_devices(self, rollout: &Configuration) -> Result<RolloutCounts, HubError> {
        let (start, time) = (Instant::now(), clock::now());
        let devices = read_counts(&self.leader.queries().groups(&count_query(rollout)).await?)?;
        let reuse_until = Instant::now() + PAUSE_MIN.max(start.elapsed() * PAUSE_FACTOR);
        let count =
            Count { devices, time, version: (rollout.updated, rollout.progress()), reuse_until };
        self.leader
            .system()?
            .rollouts
            .entries
            .lock()
            .entry(rollout.id.clone())
            .or_default()
            .count = Some(count);
        Ok(devices)
    }

    /// Moves the running rollouts through their stages, until dropped.
    pub(crate) async fn follow_plans(self) {
        let gauges = GaugeSet::new();
        let mut changes = self.leader.state.watch_documents(DocumentKind::Configuration);
        let mut last = (Instant::now(), Vec::new());
        loop {
            changes.mark_unchanged();
            let start = Instant::now();
            let pause = match self.review_plans(&gauges).await {
                Ok(counts) if counts.is_empty() => Duration::MAX,
                Ok(counts) => {
                    if counts != last.1 {
                        last = (start, counts);
                    }
                    let duration = start.elapsed();
                    (last.0.elapsed() / QUIET_DIVISOR)
                        .clamp(duration * PAUSE_FACTOR, duration * PAUSE_FACTOR_MAX)
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to count the devices of a rollout; it will be retried");
                    start.elapsed()
                }
            };
            let _ = timeout(pause.max(PAUSE_MIN), changes.changed()).await;
        }
    }

    /// Takes one step of each running rollout, and returns their counts.
    async fn review_plans(self, gauges: &GaugeSet) -> Result<Vec<RolloutCounts>, HubError> {
        let rollouts = self.configurations()?;
        let recent = &self.leader.system()?.rollouts;
        recent.entries.lock().retain(|id, _| rollouts.iter().any(|rollout| rollout.id == *id));
        let planned = Vec::from_iter(
            rollouts.iter().filter_map(|rollout| Some((rollout, rollout.plan.as_ref()?))),
        );
        gauges.set_rollouts(planned.iter().map(|(rollout, _)| {
            (*rollout, recent.entry(&rollout.id).count.map(|count| count.devices))
        }));
        let mut all = Vec::new();
        for (rollout, plan) in planned {
            if rollout.progress().state == RolloutState::Running {
                all.push(self.review_plan(rollout, plan).await);
            }
        }
        all.into_iter().collect()
    }

    async fn review_plan(
        self,
        rollout: &Configuration,
        plan: &RolloutPlan,
    ) -> Result<RolloutCounts, HubError> {
        // A leader that does not know the newest stage would count its devices as waiting.
        self.leader.spread_facts().await?;
        let progress = rollout.progress();
        let mut counts = loop {
            let counts = match self.count_devices(rollout).await {
                Ok(counts) => counts,
                Err(error) => {
                    return self.halt_on_known_failures(rollout, plan).await.and(Err(error));
                }
            };
            let failures = (counts.failed, counts.reached());
            let may_admit = self.has_admissions()
                && !progress.skips_stage
                && plan.check_failures(&progress, failures, clock::now()).is_none()
                && self.configuration(&rollout.id)? == *rollout;
            match plan.count_vacancies(&progress, &counts).filter(|_| may_admit) {
                None => return self.take_step(rollout, plan, &counts).await.map(|()| counts),
                Some((percent, devices)) => {
                    self.admit(rollout, percent, devices.min(ADMISSIONS_MAX)).await?;
                    if devices <= ADMISSIONS_MAX {
                        break self.count_devices(rollout).await?;
                    }
                }
            }
        };
        // Targets can appear all the time. Those that wait for their admission must delay the stage only like pending ones.
        if let Some((_, devices)) = plan.count_vacancies(&progress, &counts) {
            (counts.pending, counts.waiting) = (counts.pending + devices, counts.waiting - devices);
        }
        self.take_step(rollout, plan, &counts).await.map(|()| counts)
    }

    /// Without all partitions, a rollout admits nobody and ends no stage. It still halts on the failures in the others.
    async fn halt_on_known_failures(
        self,
        rollout: &Configuration,
        plan: &RolloutPlan,
    ) -> Result<(), HubError> {
        let mut known =
            read_counts(&self.leader.queries().available_groups(&count_query(rollout)).await?)?;
        // The devices of the missing partitions count as pending.
        let last = self.leader.system()?.rollouts.entry(&rollout.id).count;
        known.pending +=
            last.map_or(0, |last| last.devices.reached()).saturating_sub(known.reached());
        let failures = (known.failed, known.reached());
        match plan.check_failures(&rollout.progress(), failures, clock::now()) {
            Some(halted) => self.store_step(rollout, plan, halted, &known).await,
            None => Ok(()),
        }
    }

    async fn take_step(
        self,
        rollout: &Configuration,
        plan: &RolloutPlan,
        counts: &RolloutCounts,
    ) -> Result<(), HubError> {
        let before = rollout.progress();
        let after = match plan.decide(&before, counts, clock::now()) {
            Step::Change(progress) => progress,
            Step::BeginStage { .. } if self.has_admissions() => before.begin_stage(0, clock::now()),
            Step::BeginStage { percent, devices } => {
                let missing = devices.saturating_sub(counts.targeted() - counts.waiting);
                before.begin_stage(
                    self.find_threshold(rollout, percent, missing).await?,
                    clock::now(),
                )
            }
        };
        self.store_step(rollout, plan, after, counts).await
    }

    async fn store_step(
        self,
        rollout: &Configuration,
        plan: &RolloutPlan,
        after: RolloutProgress,
        counts: &RolloutCounts,
    ) -> Result<(), HubError> {
        let (id, before) = (&rollout.id, rollout.progress());
        let stored = self.change_progress(id, |current| {
            // A change during the count, such as a pause, starts the next review.
            if current == rollout {
                current.progress = Some(after);
            }
            Ok(())
        });
        let stored = stored.await?.progress();
        let is_stored = RolloutProgress { threshold: after.threshold, ..stored } == after;
        let summary = match after.state {
            _ if !is_stored || after.changed == before.changed => return Ok(()),
            RolloutState::Halted => format!(
                "Halted the rollout {id}: {} of {} devices have failed",
                counts.failed,
                counts.reached()
            ),
            RolloutState::Completed => format!("Completed the rollout {id}"),
            _ => {
                format!("Began stage {} of {} of the rollout {id}", after.stage, plan.stages.len())
            }
        };
        tracing::info!(%id, state = after.state.text(), stage = after.stage, ?counts, "rollout changed");
        let change = HubChange {
            time: after.changed,
            operation: "follow_rollout".into(),
            ids: id.to_string(),
            summary,
            ..HubChange::default()
        };
        self.leader.record_change(change).await;
        Ok(())
    }
}

/// The query for the number of targets in each state.
fn count_query(rollout: &Configuration) -> String {
    let state = format!("rollouts.[[{}]].state", rollout.id);
    let (source, targets) = (source_of(rollout), select_superset(rollout));
    format!(
        "SELECT {state} AS state, COUNT() AS devices FROM {source} WHERE {targets} GROUP BY {state}"
    )
}

fn read_counts(groups: &[Object]) -> Result<RolloutCounts, HubError> {
    let counts = groups.iter().filter_map(|row| {
        Some((row.get("state")?.as_str()?.to_owned(), row.get("devices")?.clone()))
    });
    serde_json::from_value(Object::from_iter(counts).into()).map_err(internal_error)
}
