//! Gauges about the whole hub, which only the system leader has.
//!
//! Their series must disappear with a deleted consumer group, and when another node leads. The recorder of the process cannot delete
//! a series, so each update renders them with a new one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ironhub_api::replies::event_logs::{EventLogList, GroupState};
use ironhub_api::replies::fleet::TroubleSummary;
use ironhub_domain::configuration::Configuration;
use ironhub_domain::configuration::rollout::{RolloutCounts, RolloutState};
use ironhub_domain::device::trouble::TroubleKind;
use ironhub_domain::device_log::Cause;
use ironhub_domain::loss::{Loss, LossKind};
use metrics::{describe_gauge, gauge};
use metrics_exporter_prometheus::PrometheusBuilder;
use parking_lot::Mutex;

/// Interval between two updates.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);

const LAG_EVENTS: &str = "ironhub.consumer.lag.events";
const LAG_SECONDS: &str = "ironhub.consumer.lag.seconds";
const RECEIVERS: &str = "ironhub.consumer.receivers";
const EXPIRED: &str = "ironhub.consumer.expired.events";
const BEHIND: &str = "ironhub.consumer.behind";
const LOG_BYTES: &str = "ironhub.event_log.bytes";
const OVERDUE: &str = "ironhub.events.overdue";
const DEAD_LETTERS: &str = "ironhub.routing.dead_letters";
const TROUBLED: &str = "ironhub.devices.troubled";
const REFUSED: &str = "ironhub.devices.refused";
const REFUSED_RATIO: &str = "ironhub.devices.refused.ratio";
const ROLLOUT_HALTED: &str = "ironhub.rollout.halted";
const ROLLOUT_DEVICES: &str = "ironhub.rollout.devices";
const LOSSES: &str = "ironhub.losses.open";

static SETS: Mutex<Vec<Weak<Mutex<String>>>> = Mutex::new(Vec::new());

/// Gauges that are part of `/metrics` until this value is dropped. Each update replaces all of them.
pub(crate) struct GaugeSet(Arc<Mutex<String>>);

impl GaugeSet {
    pub(crate) fn new() -> Self {
        let text = Arc::default();
        let mut sets = SETS.lock();
        sets.retain(|set| set.strong_count() > 0);
        sets.push(Arc::downgrade(&text));
        Self(text)
    }

    fn replace(&self, record: impl FnOnce()) {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, record);
        *self.0.lock() = recorder.handle().render();
    }

    pub(crate) fn set_lag(&self, list: &EventLogList) {
        self.replace(|| record_lag(list));
    }

    /// Takes the events beyond their retention time by reader, and the unsent dead letters by endpoint.
    pub(crate) fn set_retention(
        &self,
        overdue: &BTreeMap<String, u64>,
        dead_letters: &BTreeMap<String, u64>,
    ) {
        self.replace(|| {
            describe_gauge!(OVERDUE, "events that are kept for a reader beyond the retention time");
            describe_gauge!(DEAD_LETTERS, "dead letters of an endpoint that were not sent again");
            for (reader, count) in overdue {
                gauge!(OVERDUE, "reader" => reader.replace('\\', r"\\")).set(*count as f64);
            }
            for (endpoint, count) in dead_letters {
                gauge!(DEAD_LETTERS, "endpoint" => endpoint.clone()).set(*count as f64);
            }
        });
    }

    pub(crate) fn set_troubles(&self, summary: Option<&TroubleSummary>) {
        self.replace(|| summary.into_iter().for_each(record_troubles));
    }

    #[cfg(test)]
    pub(crate) fn text(&self) -> String {
        self.0.lock().clone()
    }

    pub(crate) fn set_losses(&self, losses: &[Loss]) {
        self.replace(|| {
            describe_gauge!(LOSSES, "losses of data that nobody has dismissed");
            for kind in LossKind::ALL {
                let count = losses.iter().filter(|loss| loss.kind == kind).count();
                gauge!(LOSSES, "kind" => kind.label()).set(count as f64);
            }
        });
    }

    pub(crate) fn set_rollouts<'a>(
        &self,
        rollouts: impl Iterator<Item = (&'a Configuration, Option<RolloutCounts>)>,
    ) {
        self.replace(|| rollouts.for_each(|(rollout, counts)| record_rollout(rollout, counts)));
    }
}

pub(super) fn render() -> String {
    SETS.lock().iter().filter_map(Weak::upgrade).map(|text| text.lock().clone()).collect()
}

fn record_lag(list: &EventLogList) {
    describe_gauge!(LAG_EVENTS, "events that a consumer group has not read");
    describe_gauge!(LAG_SECONDS, "age of the oldest event that a consumer group has not read");
    describe_gauge!(RECEIVERS, "attached receivers of a consumer group");
    describe_gauge!(EXPIRED, "events after the position of a consumer group that have expired");
    describe_gauge!(BEHIND, "1 while the lag of a consumer group is a problem");
    describe_gauge!(LOG_BYTES, "size of one replica of an event log");
    for log in &list.logs {
        gauge!(LOG_BYTES, "log" => log.name.clone()).set(log.bytes as f64);
        for group in log.groups.iter().filter(|group| group.state != GroupState::Unused) {
            // The exporter takes a backslash as escaped, so two Kafka groups could get the same series.
            let name = group.name.replace('\\', r"\\");
            let labels = [
                ("log", log.name.clone()),
                ("group", name),
                ("protocol", group.protocol.label().into()),
            ];
            gauge!(RECEIVERS, &labels).set(group.lag.receivers);
            gauge!(EXPIRED, &labels).set(group.lag.expired_events as f64);
            gauge!(BEHIND, &labels).set(u8::from(group.behind_since.is_some()));
            for partition in &group.partitions {
                let labels =
                    [&labels[..], &[("partition", partition.partition.to_string())]].concat();
                gauge!(LAG_EVENTS, &labels).set(partition.lag.lag_events as f64);
                gauge!(LAG_SECONDS, &labels).set(partition.lag.lag_seconds);
            }
        }
    }
}

fn record_troubles(summary: &TroubleSummary) {
    describe_gauge!(TROUBLED, "devices with a trouble");
    describe_gauge!(REFUSED, "devices whose last login was refused, without disabled ones");
    describe_gauge!(
        REFUSED_RATIO,
        "share of the refused devices among those that are refused or connected"
    );
    let mut refused = 0;
    for row in &summary.devices {
        gauge!(TROUBLED, "kind" => row.kind.label(), "cause" => row.cause.label.clone())
            .set(row.cause.count as f64);
        if row.kind == TroubleKind::Refused && row.cause.label != Cause::Disabled.label() {
            refused += row.cause.count;
        }
    }
    gauge!(REFUSED).set(refused as f64);
    gauge!(REFUSED_RATIO).set(refused as f64 / (refused + summary.connected).max(1) as f64);
}

fn record_rollout(rollout: &Configuration, counts: Option<RolloutCounts>) {
    describe_gauge!(
        ROLLOUT_HALTED,
        "1 while a rollout is halted because too many devices have failed"
    );
    describe_gauge!(ROLLOUT_DEVICES, "targets of a rollout with a plan, at its last count");
    let id = rollout.id.to_string();
    gauge!(ROLLOUT_HALTED, "rollout" => id.clone())
        .set(u8::from(rollout.progress().state == RolloutState::Halted));
    let Some(RolloutCounts { done, pending, failed, waiting, overridden }) = counts else { return };
    for (state, count) in [
        ("done", done),
        ("pending", pending),
        ("failed", failed),
        ("waiting", waiting),
        ("overridden", overridden),
    ] {
        gauge!(ROLLOUT_DEVICES, "rollout" => id.clone(), "state" => state).set(count as f64);
    }
}
