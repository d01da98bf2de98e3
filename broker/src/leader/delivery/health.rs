//! The health of endpoints, for the REST API and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::replies::Json;
use ironhub_api::replies::status::{HealthReport, HealthStatus, WebhookResponse};
use ironhub_api::requests::inspection::{DeliveryOutcome, Receipt};
use ironhub_api::requests::nodes::EndpointHealth;
use ironhub_domain::event::MessageKey;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::receipts::{Receipts, Summary};
use crate::clock;
use crate::metrics::delivery as meters;

/// Maximum time for which a request waits for the current backlog.
const UPDATE_TIME_MAX: Duration = Duration::from_millis(250);

/// Delivery counters of all endpoints since the start of this node. They are not stored. Cheap to clone.
#[derive(Clone)]
pub struct Health {
    records: Arc<Mutex<BTreeMap<String, EndpointHealth>>>,
    receipts: Arc<Mutex<BTreeMap<String, Receipts>>>,
    /// Wakes the tasks of an endpoint that wait for their next attempt.
    retries: Arc<Mutex<BTreeMap<String, Arc<Notify>>>>,
    since: UnixMs,
    /// Has a receiver for each request that waits for the next update of the backlogs.
    updates: watch::Sender<()>,
    is_update_wanted: Arc<Notify>,
}

/// Starts counting now.
impl Default for Health {
    fn default() -> Self {
        Self {
            records: Arc::default(),
            receipts: Arc::default(),
            retries: Arc::default(),
            since: clock::now(),
            updates: watch::Sender::new(()),
            is_update_wanted: Arc::default(),
        }
    }
}

impl Health {
    fn of<T>(&self, endpoint: &str, change: impl FnOnce(&mut EndpointHealth) -> T) -> T {
        change(self.records.lock().entry(endpoint.to_ascii_lowercase()).or_default())
    }

    /// Counts delivered messages.
    pub(super) fn count_delivered(
        &self,
        endpoint: &str,
        partition: PartitionId,
        count: u64,
        now: UnixMs,
    ) {
        meters::count_delivered(endpoint, count);
        self.of(endpoint, |record| {
            record.delivered += count;
            record.succeeded = Some(now);
            record.failing.retain(|failing| *failing != partition);
            record.attempts.remove(&partition);
        });
    }

    /// Counts a failed attempt, with its error.
    pub(super) fn count_failure(
        &self,
        endpoint: &str,
        partition: PartitionId,
        why: &str,
        now: UnixMs,
    ) {
        meters::count_retried(endpoint);
        self.of(endpoint, |record| {
            record.retried += 1;
            record.failed = Some((now, why.to_owned()));
            if record.failing.is_empty() {
                record.failing_since = Some(now);
            }
            if !record.failing.contains(&partition) {
                record.failing.push(partition);
            }
        });
    }

    /// The cause of the failures in a partition was an event, not the endpoint.
    pub(super) fn end_failure(&self, endpoint: &str, partition: PartitionId) {
        self.of(endpoint, |record| {
            record.failing.retain(|failing| *failing != partition);
            record.attempts.remove(&partition);
        });
    }

    /// Whether the endpoint has accepted a message from this node after a time.
    pub(super) fn has_delivered_since(&self, endpoint: &str, time: UnixMs) -> bool {
        self.of(endpoint, |record| record.succeeded > Some(time))
    }

    pub(super) fn set_response(&self, endpoint: &str, response: Option<WebhookResponse>) {
        self.of(endpoint, |record| record.response = response.map(Json));
    }

    /// Notes the times of the next and the last attempt. Returns the signal of [`Self::end_pauses`].
    pub(super) fn plan_attempts(
        &self,
        endpoint: &str,
        partition: PartitionId,
        next: UnixMs,
        last: Option<UnixMs>,
    ) -> Arc<Notify> {
        self.of(endpoint, |record| record.attempts.insert(partition, (next, last)));
        self.retries.lock().entry(endpoint.to_ascii_lowercase()).or_default().clone()
    }

    /// Lets all failing partitions make their next attempt now.
    pub(crate) fn end_pauses(&self, endpoint: &str) {
        if let Some(retry) = self.retries.lock().get(&endpoint.to_ascii_lowercase()) {
            retry.notify_waiters();
        }
    }

    /// Counts messages that were moved to the dead-letter endpoint.
    pub(super) fn count_dead_lettered(&self, endpoint: &str, count: u64) {
        meters::count_dead_lettered(endpoint, count);
        self.of(endpoint, |record| record.dead_lettered += count);
    }

    /// Counts messages that were discarded before their delivery.
    pub(super) fn count_dropped(&self, endpoint: &str, count: u64) {
        meters::count_dropped(endpoint, count);
        self.of(endpoint, |record| record.dropped += count);
    }

    /// Remembers what has happened to these messages. `detail` is the name of their blob, or the last error.
    pub(super) fn add_receipts(
        &self,
        endpoint: &str,
        messages: Vec<Summary>,
        outcome: DeliveryOutcome,
        detail: &str,
    ) {
        let endpoint = endpoint.to_ascii_lowercase();
        let receipt = Receipt {
            endpoint: endpoint.clone(),
            time: clock::now(),
            outcome,
            detail: detail.into(),
        };
        self.receipts.lock().entry(endpoint).or_default().add(messages, receipt);
    }

    /// The receipts of a message, at most one for each endpoint.
    pub(crate) fn find_receipts(&self, key: MessageKey) -> Vec<Receipt> {
        self.receipts.lock().values().filter_map(|receipts| receipts.find(key)).collect()
    }

    /// Finds messages whose delivery has ended on this node: for each endpoint, at least the newest `max` ones.
    pub(crate) fn find_delivered(
        &self,
        is_wanted: impl Fn(&Summary) -> bool,
        max: usize,
    ) -> Vec<Vec<Summary>> {
        self.receipts.lock().values().map(|receipts| receipts.search(&is_wanted, max)).collect()
    }

    /// Sets the number of waiting messages of a partition, or `None` when this node no longer delivers them.
    pub(super) fn waiting(&self, endpoint: &str, partition: PartitionId, count: Option<u64>) {
        let all = self.of(endpoint, |record| {
            if record.backlog.is_empty() {
                meters::init_counters(endpoint);
            }
            match count {
                Some(count) => drop(record.backlog.insert(partition, count)),
                None => {
                    record.backlog.remove(&partition);
                    record.failing.retain(|failing| *failing != partition);
                    record.attempts.remove(&partition);
                }
            }
            record.backlog.values().sum()
        });
        meters::backlog(endpoint, all);
    }

    /// Removes deleted endpoints. `is_there` gets the endpoint name in lower case.
    pub(super) fn keep(&self, is_there: impl Fn(&str) -> bool) {
        self.receipts.lock().retain(|endpoint, _| is_there(endpoint));
        self.retries.lock().retain(|endpoint, _| is_there(endpoint));
        self.records.lock().retain(|endpoint, _| {
            let stays = is_there(endpoint);
            if !stays {
                meters::backlog(endpoint, 0);
            }
            stays
        });
    }

    /// Removes all endpoints when the hub ends.
    pub(crate) fn clear(&self) {
        self.keep(|_| false);
    }

    /// Announces that the backlogs are current, and returns when a request needs them again.
    pub(super) async fn wait_for_request(&self) {
        self.updates.send_replace(());
        self.is_update_wanted.notified().await;
    }

    /// The counters of an endpoint with its current backlog, by which people decide whether to delete it.
    pub(crate) async fn measure(&self, endpoint: &str) -> EndpointHealth {
        let mut updates = self.updates.subscribe();
        self.is_update_wanted.notify_one();
        // Nothing updates the backlogs while the hub starts or ends.
        let _ = tokio::time::timeout(UPDATE_TIME_MAX, updates.changed()).await;
        self.get(endpoint)
    }

    fn get(&self, endpoint: &str) -> EndpointHealth {
        let record = self.records.lock().get(&endpoint.to_ascii_lowercase()).cloned();
        EndpointHealth { since: self.since, ..record.unwrap_or_default() }
    }

    /// The health of an endpoint from the counters of these nodes.
    pub fn report(endpoint: &str, nodes: &[EndpointHealth]) -> HealthReport {
        let succeeded = nodes.iter().filter_map(|node| node.succeeded).max();
        let failed = nodes.iter().filter_map(|node| node.failed.as_ref()).max();
        let last_attempt = succeeded.max(failed.map(|(at, _)| *at));
        // A partition whose messages were all given up makes no further attempt, so a later delivery of another one ends its failure.
        let failing = nodes.iter().filter(|node| {
            let mut partitions = node.failing.iter();
            partitions.any(|id| node.backlog.get(id) != Some(&0) || last_attempt != succeeded)
        });
        let status = match last_attempt {
            Some(_) if failing.clone().next().is_some() => HealthStatus::Unhealthy,
            Some(_) if last_attempt == succeeded => HealthStatus::Healthy,
            // A change of the endpoint ends its failures, but only a delivery shows that it works.
            _ => HealthStatus::Unknown,
        };
        let attempts = nodes.iter().flat_map(|node| {
            let waiting = node.backlog.iter().filter(|(_, count)| **count > 0);
            waiting.filter_map(|(partition, _)| node.attempts.get(partition))
        });
        let responses = nodes.iter().filter_map(|node| Some(node.response.clone()?.0));
        let expiries = nodes.iter().filter_map(|node| node.expiry);
        HealthReport {
            endpoint_id: endpoint.into(),
            unhealthy_since: failing.filter_map(|node| node.failing_since).min(),
            health_status: status,
            last_known_error: failed.map(|(_, why)| why.clone()),
            last_known_error_time: failed.map(|(at, _)| *at),
            last_successful_send_attempt_time: succeeded,
            last_send_attempt_time: last_attempt,
            backlog: nodes.iter().flat_map(|node| node.backlog.values()).sum(),
            delivered: nodes.iter().map(|node| node.delivered).sum(),
            failed_attempts: nodes.iter().map(|node| node.retried).sum(),
            dead_lettered: nodes.iter().map(|node| node.dead_lettered).sum(),
            dropped: nodes.iter().map(|node| node.dropped).sum(),
            counting_since: nodes.iter().map(|node| node.since).max(),
            is_paused: false,
            last_response: responses.max_by_key(|response| response.time),
            next_attempt_time: attempts.clone().map(|(next, _)| *next).min(),
            oldest_message_time: nodes.iter().filter_map(|node| node.oldest).min(),
            give_up_time: attempts.filter_map(|(_, last)| *last).chain(expiries).min(),
            waiting_dead_letters: nodes.iter().map(|node| node.dead_letters).sum(),
            oldest_dead_letter_time: nodes.iter().filter_map(|node| node.oldest_dead_letter).min(),
            missing_nodes: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_unhealthy_while_the_last_attempt_of_a_partition_failed() {
        let health = Health::default();
        let check = |status| {
            assert_eq!(Health::report("Hook", &[health.get("Hook")]).health_status, status);
        };
        check(HealthStatus::Unknown);
        health.count_failure("hook", PartitionId::Device(0), "503", UnixMs(1));
        check(HealthStatus::Unhealthy);
        health.count_delivered("HOOK", PartitionId::Device(1), 3, UnixMs(2));
        check(HealthStatus::Unhealthy);
        health.waiting("hook", PartitionId::Device(0), Some(0));
        check(HealthStatus::Healthy);
        health.count_delivered("hook", PartitionId::Device(0), 2, UnixMs(3));
        check(HealthStatus::Healthy);
        health.waiting("hook", PartitionId::Device(0), Some(7));
        health.waiting("hook", PartitionId::Device(1), Some(1));
        health.waiting("hook", PartitionId::Device(0), Some(4));
        let report = Health::report("hook", &[health.get("hook")]);
        assert_eq!(report.delivered, 5);
        assert_eq!(report.failed_attempts, 1);
        assert_eq!(report.backlog, 5);
        assert_eq!(report.last_known_error, Some("503".into()));
        assert_eq!(report.last_send_attempt_time, Some(UnixMs(3)));
        health.keep(|name| name != "hook");
        check(HealthStatus::Unknown);
    }
}
