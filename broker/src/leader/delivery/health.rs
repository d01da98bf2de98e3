//! The health of endpoints, for the REST API and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::clock;
use crate::metrics::delivery as meters;

/// Delivery counters of all endpoints since the start of this node. They are not stored. Cheap to clone.
#[derive(Clone)]
pub struct Health {
    records: Arc<Mutex<BTreeMap<String, Record>>>,
    since: UnixMs,
}

/// Starts counting now.
impl Default for Health {
    fn default() -> Self {
        Self { records: Arc::default(), since: clock::now() }
    }
}

/// The counters of one endpoint. There are at most as many as endpoints in the routing document.
#[derive(Default)]
struct Record {
    delivered: u64,
    retried: u64,
    dead_lettered: u64,
    dropped: u64,
    succeeded: Option<UnixMs>,
    failed: Option<(UnixMs, String)>,
    /// Number of waiting messages, by partition.
    backlog: BTreeMap<u32, u64>,
    /// Partitions whose last attempt failed.
    failing: std::collections::BTreeSet<u32>,
}

impl Health {
    fn of<T>(&self, endpoint: &str, change: impl FnOnce(&mut Record) -> T) -> T {
        change(self.records.lock().entry(endpoint.to_ascii_lowercase()).or_default())
    }

    /// Counts delivered messages.
    pub(super) fn count_delivered(&self, endpoint: &str, partition: u32, count: u64, now: UnixMs) {
        meters::count_delivered(endpoint, count);
        self.of(endpoint, |record| {
            record.delivered += count;
            record.succeeded = Some(now);
            record.failing.remove(&partition);
        });
    }

    /// Counts a failed attempt, with its error.
    pub(super) fn count_failure(&self, endpoint: &str, partition: u32, why: &str, now: UnixMs) {
        meters::count_retried(endpoint);
        self.of(endpoint, |record| {
            record.retried += 1;
            record.failed = Some((now, why.to_owned()));
            record.failing.insert(partition);
        });
    }

    /// Counts messages that were moved to the dead-letter endpoint.
    pub(super) fn count_dead_lettered(&self, endpoint: &str, count: u64) {
        meters::count_dead_lettered(endpoint, count);
        self.of(endpoint, |record| record.dead_lettered += count);
    }

    /// Counts messages that were discarded because all attempts failed or they expired.
    pub(super) fn count_dropped(&self, endpoint: &str, count: u64) {
        meters::count_dropped(endpoint, count);
        self.of(endpoint, |record| record.dropped += count);
    }

    /// Sets the number of waiting messages of a partition.
    pub(super) fn waiting(&self, endpoint: &str, partition: u32, count: u64) {
        let all = self.of(endpoint, |record| {
            if record.backlog.is_empty() {
                meters::init_counters(endpoint);
            }
            record.backlog.insert(partition, count);
            record.backlog.values().sum()
        });
        meters::backlog(endpoint, all);
    }

    /// Removes deleted endpoints. `is_there` gets the endpoint name in lower case.
    pub(super) fn keep(&self, is_there: impl Fn(&str) -> bool) {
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

    /// The health of an endpoint, with the member names of Azure Resource Manager and some additional ones.
    /// `healthStatus` is `healthy`, `unhealthy` (the last attempt of a partition failed) or `unknown` (there was no
    /// attempt yet, or the endpoint is an event log).
    pub fn report(&self, endpoint: &str) -> Value {
        self.of(endpoint, |record| {
            let last_attempt = record.succeeded.max(record.failed.as_ref().map(|(at, _)| *at));
            let status = match last_attempt {
                None => "unknown",
                Some(_) if record.failing.is_empty() => "healthy",
                Some(_) => "unhealthy",
            };
            json!({
                "endpointId": endpoint,
                "healthStatus": status,
                "lastKnownError": record.failed.as_ref().map(|(_, why)| why),
                "lastKnownErrorTime": record.failed.as_ref().map(|(at, _)| at.iso8601()),
                "lastSuccessfulSendAttemptTime": record.succeeded.map(UnixMs::iso8601),
                "lastSendAttemptTime": last_attempt.map(UnixMs::iso8601),
                "backlog": record.backlog.values().sum::<u64>(),
                "delivered": record.delivered,
                "failedAttempts": record.retried,
                "deadLettered": record.dead_lettered,
                "dropped": record.dropped,
                "countingSince": self.since.iso8601(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_unhealthy_while_the_last_attempt_of_a_partition_failed() {
        let health = Health::default();
        let check = |status: &str| {
            assert_eq!(health.report("Hook")["healthStatus"], status);
        };
        check("unknown");
        health.count_failure("hook", 0, "503", UnixMs(1));
        check("unhealthy");
        health.count_delivered("HOOK", 1, 3, UnixMs(2));
        check("unhealthy");
        health.count_delivered("hook", 0, 2, UnixMs(3));
        check("healthy");
        health.waiting("hook", 0, 7);
        health.waiting("hook", 1, 1);
        health.waiting("hook", 0, 4);
        let report = health.report("hook");
        assert_eq!(report["delivered"], 5);
        assert_eq!(report["failedAttempts"], 1);
        assert_eq!(report["backlog"], 5);
        assert_eq!(report["lastKnownError"], "503");
        assert_eq!(report["lastSendAttemptTime"], UnixMs(3).iso8601());
        health.keep(|name| name != "hook");
        check("unknown");
    }
}
