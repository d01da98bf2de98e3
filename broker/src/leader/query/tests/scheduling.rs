//! Scans are executed in turns, and do not delay other queries.

use std::time::{Duration, Instant};

use ironhub_domain::time::UnixMs;

use super::*;
use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::hub::test_hub::{HOST, POLICY_KEY};
use crate::leader::query::policy_limits::SCANS_MAX;

/// Any query becomes a scan if the kernel suspends its thread for the time of a step, so such an attempt is given up.
/// A query that always needs a slot for scans never returns while the test holds all slots.
async fn count_rows_in_one_step(hub: &TestHub, text: &str) -> usize {
    loop {
        let attempt = tokio::time::timeout(Duration::from_millis(500), page(hub, text, 10, None));
        if let Ok(page) = attempt.await {
            return page.rows.len();
        }
    }
}

#[test]
fn queries_by_id_or_index_do_not_wait_for_scans() {
    run(|| async {
        let hub = hub().await;
        index_tags(&hub, &["floor"]).await;
        let queries = hub.leader.queries();
        let turns = queries.limits.steps.scan_slots.available_permits() as u32;
        let held = queries.limits.steps.scan_slots.clone().acquire_many_owned(turns).await.unwrap();
        let scan = |text: &'static str| {
            let router = hub.leader.clone();
            tokio::spawn(async move { router.queries().page(POLICY, text, 1000, None).await })
        };
        let rows = scan("SELECT deviceId FROM devices WHERE tags.n = 1199");
        let groups = scan("SELECT tags.n, COUNT() AS count FROM devices GROUP BY tags.n");
        for _ in 0..20 {
            let text = "SELECT * FROM devices WHERE deviceId = 'n0007'";
            assert_eq!(count_rows_in_one_step(&hub, text).await, 1);
            let text = "SELECT * FROM devices WHERE tags.floor = 3";
            assert_eq!(count_rows_in_one_step(&hub, text).await, 10);
        }
        assert!(!rows.is_finished() && !groups.is_finished());
        assert_eq!(queries.limits.policies.queries(), 2);
        // The caller of this query no longer waits, so its permit is released immediately.
        groups.abort();
        assert!(groups.await.unwrap_err().is_cancelled());
        while queries.limits.policies.queries() > 1 {
            tokio::task::yield_now().await;
        }
        drop(held);
        assert_eq!(rows.await.unwrap().unwrap().rows.len(), 1);
    });
}

#[test]
fn the_scans_of_one_policy_do_not_delay_other_policies() {
    run(|| async {
        let hub = hub().await;
        let scan = |policy: &'static str| {
            let router = hub.leader.clone();
            let text = "SELECT deviceId FROM devices WHERE tags.n = 1199";
            tokio::spawn(async move { router.queries().page(policy, text, 10, None).await })
        };
        let queries = hub.leader.queries();
        let mut running: Vec<_> =
            (0..QUERIES_MAX).map(|_| queries.limits.policies.acquire("busy").unwrap()).collect();
        assert_eq!(scan("busy").await.unwrap().err(), Some(HubError::Busy));
        // These scans of the policy last until the test ends them.
        running.truncate(SCANS_MAX);
        let mut turns = Vec::new();
        for query in &running {
            turns.push(query.scan(Instant::now() + Duration::from_secs(300)).await.unwrap());
        }
        let waiting = scan("busy");
        assert_eq!(scan("other").await.unwrap().unwrap().rows.len(), 1);
        assert!(!waiting.is_finished(), "the policy runs more scans than it may");
        drop((turns, running));
        assert_eq!(waiting.await.unwrap().unwrap().rows.len(), 1);
        assert_eq!(queries.limits.policies.queries(), 0);
    });
}

#[test]
fn a_slow_condition_is_evaluated_in_short_steps() {
    run(|| async {
        let hub = hub().await;
        let many = serde_json::Value::from((0..900).collect::<Vec<u32>>());
        let items: Vec<_> =
            (0..20).map(|n| json!({"id": format!("long{n}"), "tags": {"many": many}})).collect();
        import(&hub, &items).await;
        let missing = vec!["ARRAY_CONTAINS(tags.many, 'x')"; 200].join(" OR ");
        let text = format!("SELECT deviceId FROM devices WHERE {missing} OR tags.n = 1199");
        assert_eq!(names(&hub, &text, 10).await, [r#"{"deviceId":"n1199"}"#]);
    });
}

/// A hub with many devices whose scans are blocked.
pub(crate) struct Stalled {
    hub: TestHub,
    _turns: tokio::sync::OwnedSemaphorePermit,
}

impl Stalled {
    pub(crate) async fn new() -> Self {
        let hub = hub().await;
        let steps = &hub.leader.queries().limits.steps;
        let turns = steps.scan_slots.available_permits() as u32;
        let turns = steps.scan_slots.clone().acquire_many_owned(turns).await.unwrap();
        Self { _turns: turns, hub }
    }

    pub(crate) fn router(&self) -> crate::router::Router {
        self.hub.frontend_router()
    }

    /// The number of running and waiting queries.
    pub(crate) fn pages(&self) -> usize {
        self.hub.leader.queries().limits.policies.queries()
    }

    /// The host name, and a token of the policy `iothubowner`.
    pub(crate) fn login() -> (&'static str, String) {
        let policy = ironhub_domain::auth::Policy::OWNER;
        (HOST, token(HOST, policy, POLICY_KEY, KeyForm::Decoded, expiry_from_now()).unwrap())
    }
}

#[test]
fn queries_see_the_latest_activity_before_the_record_is_updated() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        let text = "SELECT lastActivityTime AS at FROM devices WHERE deviceId = 'd'";
        let connected = hub.device_view().await.last_activity;
        let mut last = connected;
        for _ in 0..3 {
            while crate::clock::now() <= last {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(client.send_empty().await, Ok(()));
            let now = hub.device_view().await.last_activity;
            assert!(now > last);
            last = now;
            let shown = format!(r#"{{"at":"{}"}}"#, last.registry_time());
            assert_eq!(names(&hub, text, 5).await, [shown]);
            let since = |at: UnixMs| {
                let at = at.registry_time();
                format!("SELECT deviceId FROM devices WHERE lastActivityTime >= '{at}'")
            };
            assert_eq!(names(&hub, &since(last), 5).await, [r#"{"deviceId":"d"}"#]);
            assert_eq!(names(&hub, &since(UnixMs(last.0 + 1)), 5).await, Vec::<String>::new());
        }
        let context = hub.state.context(&device().device);
        let record = || context.presence(device()).unwrap();
        assert!(record().last_activity < last, "messages do not update the record immediately");
        assert_eq!(context.recent_activity().last_activity(device()), Some(last));
        drop(client);
        while record().connected {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(record().last_activity, last);
        while context.recent_activity().last_activity(device()).is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let shown = format!(r#"{{"at":"{}"}}"#, last.registry_time());
        assert_eq!(names(&hub, text, 5).await, [shown]);
    });
}
