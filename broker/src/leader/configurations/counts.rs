//! The metrics of configurations. They are calculated in the background and cached for a short time.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use ironhub_domain::configuration::{Configuration, MetricResults};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::rollout::select_targets;
use super::{Configurator, Leader, has_modules};

/// Results are reused for this time.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// Maximum time that a request waits for new results. Then it returns older results, or none.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The latest results for each existing configuration.
#[derive(Default)]
pub(in crate::leader) struct Counts {
    entries: Mutex<HashMap<String, Entry>>,
}

struct Entry {
    /// The ETag of the configuration to which the results belong.
    etag: String,
    results: watch::Receiver<Option<(Instant, MetricResults)>>,
    /// Whether the results are being calculated.
    is_counting: bool,
}

impl Counts {
    pub(super) async fn results(
        &self,
        leader: &Leader,
        configuration: &Configuration,
    ) -> MetricResults {
        let mut results = match self.current(leader, configuration) {
            Ok(fresh) => return fresh,
            Err(counting) => counting,
        };
        // The calculation continues even if this request no longer waits.
        let counted = timeout(WAIT_MAX, results.changed()).await;
        if let Ok(Err(_)) = counted {
            tracing::debug!(id = %configuration.id, "failed to calculate the metrics of a configuration");
        }
        let shown = results.borrow().clone();
        shown.map(|(_, results)| results).unwrap_or_default()
    }

    /// Returns current results, or a receiver for them.
    fn current(
        &self,
        leader: &Leader,
        configuration: &Configuration,
    ) -> Result<MetricResults, watch::Receiver<Option<(Instant, MetricResults)>>> {
        let mut entries = self.entries.lock();
        let id = configuration.id.as_str();
        let known = entries.get(id).filter(|entry| entry.etag == configuration.etag());
        let mut before = None;
        if let Some(entry) = known {
            before = entry.results.borrow().clone();
            if let Some((at, results)) = &before
                && at.elapsed() < REUSE_TIME
            {
                return Ok(results.clone());
            }
            if entry.is_counting {
                return Err(entry.results.clone());
            }
        }
        let (sender, results) = watch::channel(before);
        let etag = configuration.etag();
        let entry = Entry { etag: etag.clone(), results: results.clone(), is_counting: true };
        entries.insert(id.to_owned(), entry);
        let leader = leader.clone();
        let configuration = configuration.clone();
        tokio::spawn(async move {
            let counted = leader.configurator().count(&configuration).await;
            let Ok(system) = leader.system() else { return };
            let mut entries = system.counts.entries.lock();
            let _ = sender.send(Some((Instant::now(), counted)));
            match leader.configurator().configuration(&configuration.id) {
                Ok(now) if now.etag() == etag => {
                    if let Some(entry) = entries.get_mut(configuration.id.as_str())
                        && entry.etag == etag
                    {
                        entry.is_counting = false;
                    }
                }
                Ok(_) => {}
                Err(_) => drop(entries.remove(configuration.id.as_str())),
            }
        });
        Err(results)
    }
}

impl Configurator<'_> {
    /// Calculates the metrics. Those that fail are omitted.
    async fn count(self, configuration: &Configuration) -> MetricResults {
        let id = &configuration.id;
        let queries = self.leader.queries();
        let targeted = match select_targets(configuration) {
            Some(targets) => queries.count(targets).await.ok(),
            None => Some(0),
        };
        let applied = queries.count_rows(&configuration.applied_query()).await.ok();
        let mut custom = BTreeMap::new();
        for (name, query) in &configuration.metrics {
            custom.extend(queries.count_rows(query).await.ok().map(|count| (name.clone(), count)));
        }
        let mut reported = BTreeMap::new();
        for (name, query) in configuration.reported_queries() {
            reported.extend(queries.count_rows(&query).await.ok().map(|count| (name, count)));
        }
        tracing::debug!(
            %id,
            modules = has_modules(configuration),
            ?targeted,
            ?applied,
            "calculated the metrics of a configuration"
        );
        MetricResults { targeted, applied, reported, custom }
    }
}
