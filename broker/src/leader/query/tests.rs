//! Tests of the query engine with a hub in memory that has more devices than one step reads.

mod count_plan;
mod jobs;
pub(crate) mod scheduling;

use std::collections::BTreeSet;

use ironhub_api::requests::reads::SelectionText;
use ironhub_domain::HubError;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::partition::Command;
use ironhub_domain::registry::bulk;
use serde_json::{Value, json};

use super::policy_limits::QUERIES_MAX;
use super::{QueryPage, QueryRow};
pub(crate) use crate::hub::test_hub::run;
use crate::hub::test_hub::{Disks, TestHub, device, module};
use crate::leader::tests::{device_named, run_with_hub};

const DEVICES: usize = 1200;
/// The shared access policy of the caller.
const POLICY: &str = "service";

/// Creates the device `d` with its module `m`, and the devices `n0000`, `n0001`, … with tags. Every tenth of them has a
/// module.
async fn hub() -> TestHub {
    let hub = TestHub::with(HubSettings::default()).await;
    let mut items = Vec::new();
    for n in 0..DEVICES {
        let status = if n % 100 == 7 { "disabled" } else { "enabled" };
        let tags = json!({"n": n, "floor": n % 20, "deep": {"half": n as f64 / 2.0}});
        items.push(json!({"id": format!("n{n:04}"), "status": status, "tags": tags}));
        if n % 10 == 0 {
            let tags = json!({"floor": n % 20});
            items.push(json!({"id": format!("n{n:04}"), "moduleId": "cam", "tags": tags}));
        }
    }
    for items in items.chunks(100) {
        import(&hub, items).await;
    }
    hub
}

async fn import(hub: &TestHub, items: &[Value]) {
    let items = bulk::parse(Value::from(items).to_string().as_bytes()).unwrap();
    assert_eq!(hub.leader.registry().bulk(items).await.len(), 0);
}

async fn index_tags(hub: &TestHub, paths: &[&str]) {
    for directory in hub.state.directories() {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        directory.context().partition().change(&Command::SetIndexedTags(paths)).await.unwrap();
    }
}

async fn page(hub: &TestHub, text: &str, max: usize, token: Option<&str>) -> QueryPage {
    hub.leader
        .queries()
        .page(POLICY, text, max, token)
        .await
        .unwrap_or_else(|e| panic!("{text}: {e}"))
}

/// The names of all rows, read page by page.
async fn names(hub: &TestHub, text: &str, max: usize) -> Vec<String> {
    let (mut found, mut token): (Vec<String>, Option<String>) = (Vec::new(), None);
    loop {
        let next = page(hub, text, max, token.as_deref()).await;
        assert!(next.rows.len() <= max, "{text}");
        assert!(next.continuation.is_none() || next.rows.len() == max, "{text}: {max}");
        found.extend(next.rows.iter().map(name));
        token = next.continuation;
        if token.is_none() {
            return found;
        }
    }
}

fn name(row: &QueryRow) -> String {
    match row {
        QueryRow::Twin(view) => match &view.module {
            Some(module) => format!("{}/{}", view.device.identity.id, module.id),
            None => view.device.identity.id.to_string(),
        },
        QueryRow::Job(row) => format!("{} of {}", row.identity, row.job),
        QueryRow::Columns(columns) => Value::from(columns.clone()).to_string(),
    }
}

fn expected(is_met: impl Fn(usize) -> bool) -> BTreeSet<String> {
    (0..DEVICES).filter(|n| is_met(*n)).map(|n| format!("n{n:04}")).collect()
}

async fn check(hub: &TestHub, from: &str, condition: &str, expected: &BTreeSet<String>) {
    let text = format!("SELECT * FROM {from} WHERE {condition}");
    for max in [1000, 13] {
        let found = names(hub, &text, max).await;
        let set: BTreeSet<String> = found.iter().cloned().collect();
        assert_eq!(found.len(), set.len(), "{text}: no duplicates");
        assert_eq!(set, *expected, "{text}");
    }
}

#[test]
fn results_do_not_depend_on_indexes_or_page_sizes() {
    run(|| async {
        let hub = hub().await;
        for indexed in [&[][..], &["floor", "deep.half"]] {
            index_tags(&hub, indexed).await;
            check(&hub, "devices", "tags.floor = 3", &expected(|n| n % 20 == 3)).await;
            let some = expected(|n| n % 20 == 3 || n % 20 == 4);
            check(&hub, "devices", "tags.floor IN [3, 4.0, 'x', 99]", &some).await;
            let few = expected(|n| n % 20 == 3 && n < 100);
            check(&hub, "devices", "tags.n < 100 AND tags.floor = 3", &few).await;
            check(&hub, "devices", "tags.deep.half = 4.5", &expected(|n| n == 9)).await;
            check(&hub, "devices", "tags.floor = null", &BTreeSet::new()).await;
            let modules = expected(|n| n % 20 == 10).into_iter().map(|id| id + "/cam").collect();
            check(&hub, "devices.modules", "tags.floor = 10", &modules).await;
        }
        check(&hub, "devices", "tags.n >= 0", &expected(|_| true)).await;
        check(&hub, "devices", "status = 'disabled'", &expected(|n| n % 100 == 7)).await;
        let enabled = expected(|n| n % 100 != 7);
        check(&hub, "devices", "status = 'enabled' AND deviceId != 'd'", &enabled).await;
        let three = expected(|n| [1, 700, 1199].contains(&n));
        let ids = "deviceId IN ['n1199', 'n0001', 'n0700', 'n0001', 'nobody', 'no id']";
        check(&hub, "devices", ids, &three).await;
        let modules = expected(|n| n % 10 == 0).into_iter().map(|id| id + "/cam").collect();
        check(&hub, "devices.modules", "moduleId = 'cam'", &modules).await;
        let all: Vec<String> = (0..DEVICES).map(|n| format!("'n{n:04}'")).collect();
        check(&hub, "devices.modules", &format!("deviceId IN [{}]", all[..900].join(",")), &{
            expected(|n| n % 10 == 0 && n < 900).into_iter().map(|id| id + "/cam").collect()
        })
        .await;
    });
}

#[test]
fn connected_devices_are_found_by_index() {
    run_with_hub(async |hub| {
        let text =
            "SELECT deviceId, moduleId FROM devices.modules WHERE connectionState = 'Connected'";
        let other = text.replace("= 'Connected'", "= 'Disconnected'");
        assert_eq!(names(&hub, text, 5).await, Vec::<String>::new());
        let module_client = hub.connect(module()).await;
        let row = [r#"{"deviceId":"d","moduleId":"m"}"#];
        while names(&hub, text, 5).await != row {
            tokio::task::yield_now().await;
        }
        assert_eq!(names(&hub, &other, 5).await, Vec::<String>::new());
        let devices = "SELECT deviceId FROM devices WHERE connectionState = 'Connected'";
        assert_eq!(names(&hub, devices, 5).await, Vec::<String>::new());
        drop(module_client);
        while names(&hub, text, 5).await == row {
            tokio::task::yield_now().await;
        }
        assert_eq!(names(&hub, &other, 5).await, row);
    });
}

#[test]
fn top_applies_to_all_pages_and_groups_are_one_page() {
    run(|| async {
        let hub = hub().await;
        for max in [1, 10, 25, 26, 1000] {
            let found = names(&hub, "SELECT TOP 25 deviceId FROM devices", max).await;
            assert_eq!(found.len(), 25, "{max}");
        }
        let text =
            "SELECT tags.floor, COUNT() AS n FROM devices WHERE tags.n >= 0 GROUP BY tags.floor";
        let groups = page(&hub, text, 3, None).await;
        assert_eq!(
            (groups.rows.len(), groups.continuation, groups.item_type),
            (20, None, "Raw".into())
        );
        let sum = page(&hub, "SELECT SUM(tags.n) AS sum FROM devices", 1, None).await;
        let total = DEVICES * (DEVICES - 1) / 2;
        assert_eq!(name(&sum.rows[0]), format!(r#"{{"sum":{total}}}"#));
    });
}

#[test]
fn a_page_of_large_twins_has_fewer_rows() {
    run_with_hub(async |hub| {
        let items: Vec<Value> = (0..100)
            .map(|n| {
                let text = "x".repeat(3000);
                let desired: serde_json::Map<String, Value> =
                    (0..9).map(|key| (format!("k{key}"), text.clone().into())).collect();
                json!({"id": format!("n{n:04}"), "properties": {"desired": desired}})
            })
            .collect();
        for items in items.chunks(10) {
            import(&hub, items).await;
        }
        let first = page(&hub, "SELECT * FROM devices", 1000, None).await;
        assert!((10..100).contains(&first.rows.len()), "{}", first.rows.len());
        assert!(first.continuation.is_some());
        let ids = page(&hub, "SELECT deviceId FROM devices", 1000, None).await;
        assert_eq!((ids.rows.len(), ids.continuation), (101, None));
    });
}

#[test]
fn targets_can_be_listed_and_counted() {
    run(|| async {
        let hub = hub().await;
        let queries = hub.leader.queries();
        for (text, count) in [
            ("tags.floor = 3", 60),
            ("*", DEVICES + 1),
            ("deviceId = 'n0001'", 1),
            ("FROM devices.modules WHERE tags.floor = 10", 60),
            ("FROM devices.modules", DEVICES / 10 + 1),
        ] {
            let mut found = Vec::new();
            let mut after = None;
            loop {
                let (more, next) = queries.targets(text, after, 50).await.unwrap();
                assert!(more.len() <= 50);
                found.extend(more);
                after = next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found.len(), count, "{text}");
            assert_eq!(
                queries.count(SelectionText::Job(text.into())).await.unwrap(),
                count as u64,
                "{text}"
            );
        }
        assert_eq!(
            queries.targets("deviceId = 'no id'", None, 5).await.unwrap(),
            (Vec::new(), None)
        );
        for (text, rows) in [
            ("SELECT deviceId FROM devices WHERE tags.n < 7", 7),
            ("SELECT TOP 3 deviceId FROM devices", 3),
            (
                "SELECT tags.floor, COUNT() AS n FROM devices WHERE tags.n < 7 GROUP BY tags.floor",
                7,
            ),
        ] {
            assert_eq!(queries.count_rows(text).await.unwrap(), rows, "{text}");
        }
        let counts = queries.counts().await.unwrap();
        assert_eq!((counts.devices, counts.disabled), (DEVICES as u64 + 1, 12));
    });
}

#[test]
fn a_token_is_valid_after_a_restart_and_after_its_row_was_deleted() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, (0..6).map(|n| format!("n{n}"))).await;
        let text = "SELECT deviceId FROM devices";
        let first = page(&hub, text, 2, None).await;
        let last = &name(&first.rows[1])[13..15];
        let last = ironhub_domain::ids::DeviceId::new(last).unwrap();
        hub.leader.registry().delete_identity(&last, None).await.unwrap();
        let hub = hub.restart_from(&disks).await;
        let rest = page(&hub, text, 10, first.continuation.as_deref()).await;
        let found: BTreeSet<String> = first.rows.iter().chain(&rest.rows).map(name).collect();
        assert_eq!((found.len(), rest.rows.len()), (6, 4));
    });
}

#[test]
fn concurrent_queries_are_limited() {
    run_with_hub(async |hub| {
        let queries = hub.leader.queries();
        let text = "SELECT * FROM devices";
        let all: Vec<_> = (0..QUERIES_MAX)
            .map(|_| queries.limits.policies.acquire(POLICY).ok().unwrap())
            .collect();
        assert_eq!(queries.page(POLICY, text, 1, None).await.err(), Some(HubError::Busy));
        assert_eq!(queries.page("other", text, 1, None).await.unwrap().rows.len(), 1);
        drop(all);
        assert_eq!(page(&hub, text, 1, None).await.rows.len(), 1);
        let error = queries.page(POLICY, "SELECT", 1, None).await.err();
        assert!(matches!(error, Some(HubError::InvalidArgument(_))), "{error:?}");
    });
}
