//! Stores, counts and expires the [troubles](ironhub_domain::device::trouble) of devices. The node that notices one sends it to the
//! leader of the device. It repeats a report that fails, because many devices give up after one refusal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ironhub_api::replies::fleet::{CauseCount, Strangers, TroubleSummary, TroubledDevices};
use ironhub_api::requests::fleet::{CountTroubles, ListStrangers, ReportTroubles};
use ironhub_domain::HubError;
use ironhub_domain::device::trouble::{Trouble, TroubleKind};
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::partition::Command;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::Devices;
use crate::clock;
use crate::device_log::{self, Cause};
use crate::leader::context::PartitionContext;
use crate::leader::{Leader, run_blocking};
use crate::metrics::hub::{self as meters, GaugeSet};
use crate::partition::{index, records};

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Troubles are checked this often during their lifetime.
const CHECKS_PER_LIFETIME: u64 = 10;

/// Maximum number of identities in one command.
const PAGE: usize = 256;

/// Maximum number of troubles in one report.
const REPORT_MAX: usize = 1024;

/// Maximum number of troubles that a node keeps after failed reports. One needs about 300 bytes.
const UNSENT_MAX: usize = 100_000;

/// The summary has the unregistered clients of this time.
const STRANGERS_MS: u64 = 3_600_000;

impl Leader {
    /// Sends the troubles in the device log of this node to their leaders, until dropped.
    pub(crate) async fn report_troubles(self) {
        let mut unsent = BTreeMap::new();
        loop {
            clock::sleep_aligned(REPORT_EVERY).await;
            unsent.extend(device_log::take_troubles());
            unsent = self.send_troubles(unsent).await;
        }
    }

    /// Returns the troubles that must be sent again.
    pub(in crate::leader) async fn send_troubles(
        &self,
        troubles: BTreeMap<IdentityId, Trouble>,
    ) -> BTreeMap<IdentityId, Trouble> {
        if self.cluster_version() < ClusterVersion::V0_2 {
            return BTreeMap::new();
        }
        let mut reports: BTreeMap<PartitionId, Vec<_>> = BTreeMap::new();
        for (identity, trouble) in troubles {
            let partition = self.state.partition_of(&identity.device);
            reports.entry(partition).or_default().push((identity, trouble));
        }
        let sends = reports.into_iter().map(|(partition, mut left)| async move {
            while !left.is_empty() {
                let start = left.len().saturating_sub(REPORT_MAX);
                // A partition without a leader must not hold up the troubles of the others.
                let report = ReportTroubles { partition, troubles: left[start..].to_vec() };
                if let Err(error) = self.try_call(report).await {
                    tracing::debug!(%partition, %error, "failed to store troubles; it will be retried");
                    break;
                }
                left.truncate(start);
            }
            left
        });
        join_all(sends).await.into_iter().flatten().take(UNSENT_MAX).collect()
    }
}

impl Devices<'_> {
    pub(in crate::leader) async fn store_troubles(
        self,
        partition: PartitionId,
        mut troubles: Vec<(IdentityId, Trouble)>,
    ) -> Result<(), HubError> {
        let context = self.leader.state.context_at(partition)?;
        let reader = context.clone();
        let news = run_blocking(move || {
            troubles
                .retain(|(identity, trouble)| is_news(&reader, identity, trouble).unwrap_or(false));
            troubles
        });
        for page in news.await?.chunks(PAGE) {
            context.partition().change(&Command::NoteTroubles(page.to_vec())).await?;
        }
        Ok(())
    }

    pub(in crate::leader) async fn count_troubles(
        self,
        partition: PartitionId,
    ) -> Result<(BTreeMap<String, u64>, u64), HubError> {
        let context = self.leader.state.context_at(partition)?;
        let count = move || {
            context.read(|store, id| {
                let mut counts = BTreeMap::new();
                records::count_indexed(store, id, index::TROUBLE, None, &mut |form, count| {
                    counts.extend(
                        index::value_of(form)
                            .and_then(|value| Some((value.as_str()?.to_owned(), count))),
                    );
                    ControlFlow::Continue(())
                })?;
                Ok((counts, records::counts(store, id)?.connected))
            })
        };
        self.leader.queries().read(count).await?
    }

    pub(in crate::leader) fn list_strangers(self, since: UnixMs) -> Vec<(String, String)> {
        device_log::list_strangers(since)
    }

    pub(in crate::leader) async fn summarize_troubles(
        self,
        names_max: usize,
    ) -> Result<TroubleSummary, HubError> {
        let mut summary = self.sum_troubles().await?;
        let since = UnixMs(clock::now().0.saturating_sub(STRANGERS_MS));
        let nodes = self.leader.call_nodes(|node| ListStrangers { node, since }).await;
        let mut strangers: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (cause, name) in nodes.replies.into_values().flatten() {
            strangers.entry(cause).or_default().insert(name);
        }
        summary.strangers.extend(strangers.into_iter().map(|(cause, names)| Strangers {
            cause: describe(&cause, names.len() as u64),
            names: names.into_iter().take(names_max).collect(),
        }));
        summary.strangers.sort_by_key(|row| Reverse(row.cause.count));
        Ok(TroubleSummary { missing_nodes: nodes.missing, ..summary })
    }

    /// Counts the registered devices.
    async fn sum_troubles(self) -> Result<TroubleSummary, HubError> {
        self.leader.cluster_version().require(ClusterVersion::V0_2, "counting troubles")?;
        let mut summary = TroubleSummary::default();
        let mut sums: BTreeMap<String, u64> = BTreeMap::new();
        for (counts, connected) in
            self.leader.call_partitions(|partition| CountTroubles { partition }).await?
        {
            summary.connected += connected;
            counts.into_iter().for_each(|(value, count)| *sums.entry(value).or_default() += count);
        }
        summary.devices.extend(sums.iter().filter_map(|(value, count)| {
            let (kind, cause) = TroubleKind::parse_index_value(value)?;
            let condition =
                format!("trouble.kind = '{}' AND trouble.cause = '{cause}'", kind.label());
            Some(TroubledDevices { kind, cause: describe(cause, *count), condition })
        }));
        summary.devices.sort_by_key(|row| Reverse(row.cause.count));
        Ok(summary)
    }

    /// Updates the metrics of troubles, until dropped.
    pub(in crate::leader) async fn measure_troubles(self) {
        let gauges = GaugeSet::new();
        loop {
            self.update_gauges(&gauges).await;
            clock::sleep_aligned(meters::INTERVAL).await;
        }
    }

    /// The series are absent while a partition cannot be counted.
    pub(in crate::leader) async fn update_gauges(self, gauges: &GaugeSet) {
        gauges.set_troubles(self.sum_troubles().await.ok().as_ref());
    }
}

/// Clients can claim any module of a device, and must not cause a write with each of these ids.
fn is_news(
    context: &PartitionContext,
    identity: &IdentityId,
    trouble: &Trouble,
) -> Result<bool, HubError> {
    if let Some(module) = &identity.module
        && context.load_module(&identity.device, module)?.is_none()
    {
        return Ok(false);
    }
    Ok(context.presence(identity)?.with_trouble(trouble.clone()).is_some())
}

fn describe(label: &str, count: u64) -> CauseCount {
    let cause = Cause::from_label(label);
    CauseCount {
        label: label.into(),
        summary: cause.map_or(label, |cause| cause.summary()).into(),
        fix: cause.and_then(Cause::fix).unwrap_or_default().into(),
        count,
    }
}

/// Ends the troubles of a partition that have not occurred again, until dropped.
pub(in crate::leader) async fn expire_troubles(context: &Arc<PartitionContext>) {
    let checks = TroubleKind::ALL.map(|kind| async move {
        loop {
            tokio::time::sleep(Duration::from_millis(kind.lifetime_ms() / CHECKS_PER_LIFETIME))
                .await;
            if let Err(error) = expire(context, kind, clock::now()).await {
                tracing::debug!(partition = %context.id(), %error, "failed to end old troubles");
            }
        }
    });
    join_all(checks).await;
}

pub(in crate::leader) async fn expire(
    context: &Arc<PartitionContext>,
    kind: TroubleKind,
    now: UnixMs,
) -> Result<(), HubError> {
    let reader = context.clone();
    for page in run_blocking(move || find_expired(&reader, kind, now)).await??.chunks(PAGE) {
        context
            .partition()
            .change(&Command::ExpireTroubles { identities: page.to_vec(), now })
            .await?;
    }
    Ok(())
}

fn find_expired(
    context: &PartitionContext,
    kind: TroubleKind,
    now: UnixMs,
) -> Result<Vec<IdentityId>, HubError> {
    let mut expired = Vec::new();
    for form in Cause::ALL
        .iter()
        .filter_map(|cause| index::index_value(&kind.index_value(cause.label()).into()))
    {
        for identity in context.read(|store, id| {
            records::list_indexed(store, id, (index::TROUBLE, &form), None, usize::MAX)
        })? {
            if context.presence(&identity)?.trouble.is_some_and(|trouble| trouble.has_expired(now))
            {
                expired.push(identity);
            }
        }
    }
    Ok(expired)
}
